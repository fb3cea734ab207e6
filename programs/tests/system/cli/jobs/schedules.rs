//! `lockc run --once-per` with a schedule.

use std::time::UNIX_EPOCH;

use super::on_both_engines;
use crate::support::group::Group;

const PRINT_PERIOD: &str = "job -- printenv LOCK_PERIOD";

#[tokio::test]
async fn a_scheduled_time_is_a_key_that_outlasts_the_next_two() {
    on_both_engines(async |group| {
        let run = async |words: &str| {
            let run = "TZ=America/Chicago lockc run --once-per '0 3 * * MON-FRI'";
            group.script(&format!("{run} {words} {PRINT_PERIOD}")).await
        };
        let in_berlin = async |at| run(&format!("--time-zone Europe/Berlin --at {at}")).await;
        let friday = in_berlin("2021-04-09T03:00:00+02:00").await;
        assert_eq!(friday.expect(0, "for 97 hours"), "1617930000\n");
        let weekend = in_berlin("2021-04-12T02:59:59+02:00").await;
        assert_eq!(weekend.expect(0, "began at 2021-04-09T01:00:00Z"), "");
        let by_key =
            group.script("lockc run --once 2021-04-09T01:00:00.000Z --remember 1d job -- false");
        by_key.await.expect(0, "succeeded already");

        let in_chicago = run("--at 2021-04-09 --remember 2d").await;
        assert_eq!(in_chicago.expect(0, "for 73 hours"), "1617955200\n");
        let longer = run("--at 2021-04-20 --remember 2d").await;
        longer.expect(0, "for 2 days");
    })
    .await;
}

#[tokio::test]
async fn an_early_start_counts_for_the_coming_time() {
    on_both_engines(async |group| {
        let now = UNIX_EPOCH.elapsed().expect("a later time").as_secs();
        let midnight = now - now % 86_400;
        let offset = now - (midnight - 59);
        let run = format!("TZ=UTC lockc run -q --once-per @daily --at -{offset} {PRINT_PERIOD}");
        let period = group.script(&run).await.expect(0, "");
        assert_eq!(period, format!("{midnight}\n"));
    })
    .await;
}

#[tokio::test]
async fn a_bad_schedule_or_zone_is_a_usage_error_that_names_the_cause() {
    let group = Group::pair();
    for (words, said) in [
        ("'0 3 * *'", "five fields"),
        ("'0 0 3 * * *'", "but found 6"),
        ("'0 24 1 1 1'", "hour (0-23)"),
        ("'*/0 * * * *'", "zero"),
        ("'0 3 30 2 *'", "never fires"),
        ("'0 3 1-7 * */7'", "--once-per '0 3 1-7 * +*/7' if both"),
        ("@reboot", "expected @hourly"),
        ("1month", "@monthly"),
        ("@daily --time-zone Europe/Bärlin", "unknown time zone"),
        ("@daily --time-zone Etc/Unknown", "unknown time zone"),
        ("@daily", "this machine's time zone"),
        ("1d --time-zone UTC", "requires a schedule"),
        ("@daily --time-zone UTC --at 9999-12-31", "1970 and 5000"),
        ("@weekly --time-zone UTC --at @0", "1970 and 5000"),
    ] {
        let run = format!("TZ=Nowhere/Town lockc run --once-per {words} {PRINT_PERIOD}");
        assert_eq!(group.script(&run).await.expect(2, said), "");
    }
}

#[tokio::test]
async fn a_start_that_is_skipped_for_the_zone_of_cron_warns_even_if_quiet() {
    let mut group = Group::pair();
    group.start_all().await;
    let now = UNIX_EPOCH.elapsed().expect("a later time").as_secs();
    // The times are minutes of yesterday in UTC. Bogota is five hours behind all year.
    let run = async |minute: u64, words: &str| {
        let offset = now % 86_400 + 86_400 - minute * 60;
        let run = "TZ=UTC CRON_TZ=America/Bogota lockc run -q";
        group
            .script(&format!("{run} --at -{offset} {words} -- echo ran"))
            .await
    };
    let office = "--once-per '0 9-17 * * *' office";
    assert_eq!(run(17 * 60, office).await.expect(0, ""), "ran\n");
    assert_eq!(run(17 * 60, office).await.expect(0, ""), "");
    assert_eq!(run(18 * 60 + 2, office).await.expect(0, "of CRON_TZ"), "");
    assert_eq!(run(18 * 60 + 6, office).await.expect(0, ""), "");
    let in_zone = async |zone| run(18 * 60, &format!("--time-zone {zone} {office}")).await;
    assert_eq!(in_zone("UTC").await.expect(0, "of CRON_TZ"), "");
    assert_eq!(in_zone("America/Bogota").await.expect(0, ""), "ran\n");

    for daily in ["--time-zone UTC named", "unnamed"] {
        let daily = format!("--once-per '0 3 * * *' {daily}");
        assert_eq!(run(3 * 60, &daily).await.expect(0, ""), "ran\n");
        assert_eq!(run(8 * 60, &daily).await.expect(0, ""), "");
    }

    // The machine's zone has this start and one an hour earlier. Ours is at least five hours away
    // from it, so there they share a period.
    let twice = r#"set -- $(date '+%M %H %z')
        case $3 in [+-]0[0-5]*) zone=Etc/GMT+12 ;; *) zone=UTC ;; esac
        schedule="$1 $2,$(( (${2#0} + 23) % 24 )) * * *"
        for _ in 1 2; do TZ=$zone lockc run -q --once-per "$schedule" local -- true; done"#;
    group.script(twice).await.expect(0, "of /etc/localtime");
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the `date` of GNU")]
async fn the_last_day_and_the_last_or_first_weekday_of_a_month_begin_periods() {
    on_both_engines(async |group| {
        for (schedule, at, start) in [
            ("0 3 L * *", "2024-03-30", "2024-02-29"),
            ("0 3 * * 5L", "2024-03-28", "2024-02-23"),
            ("0 3 * * MON#1", "2024-03-31", "2024-03-04"),
        ] {
            let run = format!("lockc run -q --once-per '{schedule}' --time-zone UTC --at {at}");
            let print = "job -- sh -c 'date -u -d @$LOCK_PERIOD +%FT%R'";
            let ran = group.script(&format!("{run} {print}")).await;
            assert_eq!(ran.expect(0, ""), format!("{start}T03:00\n"));
        }
    })
    .await;
}

#[tokio::test]
async fn the_record_of_a_daily_job_lasts_two_days() {
    on_both_engines(async |group| {
        let ran = group.script("lockc run --once-per 1d job -- true").await;
        ran.expect(0, "remembered for 2 days");
    })
    .await;
}
