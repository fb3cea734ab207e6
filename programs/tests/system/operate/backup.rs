//! `lockc backup`, and who may save what.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

use super::site::{AS_APP, CLUSTER, PAIR, Site};
use crate::support::preload;

const STATE: &str = "lockc run --once v1 --remember forever app/job -- true
    lockc run --once v2 --remember 1d other/job -- true
    lockc run --at-least 1h spaced -- true
    lockc lock pause
    lockc acquire ticket";

const RECORDS: [&str; 2] = ["app/job/.once/v1", "other/job/.once/v2"];

/// An identity that may look at every name, and do nothing else.
const AS_SAVER: &str = "export LOCK_TLS_CERT=tls/saver.pem LOCK_TLS_KEY=tls/saver-key.pem";

fn records(file: &Value) -> Vec<&str> {
    let records = file["records"].as_array().expect("a list").iter();
    records.filter_map(|it| it["record"].as_str()).collect()
}

#[tokio::test]
async fn a_backup_is_silent_private_and_has_all_but_the_owned_locks() {
    let site = Site::start(&CLUSTER[..1]).await;
    site.sh(STATE);
    let token = site.json("lockc run fenced -- printenv LOCK_TOKEN");
    site.sh("umask 0; mkdir saves; echo earlier > saves/old");
    for file in ["saves/new", "saves/old"] {
        assert_eq!(site.sh(&format!("umask 0; lockc backup {file} 2>&1")), "");
        assert_eq!(site.sh(&format!("stat -c %a {file}")), "600");
    }
    assert_eq!(site.sh("ls -A saves"), "new\nold");

    let cluster = site.status()["servers"][0]["cluster"].take();
    let verified = site.sh("env -i $(command -v lockd) restore saves/new --dry-run");
    assert!(
        verified.contains(cluster.as_str().expect("an id")),
        "{verified}"
    );
    for script in ["cat saves/new", "cat saves/old", "lockc backup -"] {
        let backup = site.json(script);
        assert_eq!(backup["version"], 1);
        assert_eq!(backup["cluster"], cluster);
        assert_eq!(records(&backup), RECORDS);
        assert_eq!(backup["unowned"], json!(["pause"]));
        assert_eq!(backup["retained"].as_array().map(Vec::len), Some(1));
        assert!(backup["retained"].to_string().contains("spaced"));
        assert!(backup["highest_token"].as_u64() >= token.as_u64());
    }
    assert!(!site.path().join("-").exists());
}

#[tokio::test]
async fn a_backup_after_a_loss_keeps_the_last_good_one() {
    for hosts in [&CLUSTER[..1], PAIR] {
        let mut site = Site::start(hosts).await;
        let same = "mkdir saves; lockc backup saves/b.json; lockc lock pause";
        site.sh(same);
        assert_eq!(
            site.sh("lockc backup saves/b.json 2>&1; ls saves"),
            "b.json"
        );
        let good = site.json("cat saves/b.json");
        site.kill_all();
        site.sh("rm -rf data?");
        site.start_all().await;
        site.initialize().await;

        let kept = format!("b.{}.json", good["cluster"].as_str().expect("an id"));
        let overlapping = "for it in 1 2 3 4; do lockc backup saves/b.json & done; wait";
        site.exits(overlapping, 0, &[&kept]).await;
        assert_eq!(site.sh("lockc backup saves/b.json 2>&1"), "");
        assert_eq!(site.sh("ls -A saves | wc -l"), "2");
        assert_eq!(site.json(&format!("cat saves/{kept}")), good);
        assert_eq!(site.json("cat saves/b.json")["unowned"], json!([]));
    }
}

#[tokio::test]
async fn a_restore_counts_the_records_that_its_clock_drops() {
    let site = Site::start(&CLUSTER[..1]).await;
    site.sh(STATE);
    let dry_run = |hours: u64| {
        let mut export = site.json("lockc jobs export");
        let date = export["exported_at"].as_u64().expect("a date");
        export["exported_at"] = json!(date - hours * 3_600);
        std::fs::write(site.path().join("export"), export.to_string()).expect("a file");
        site.sh("lockd restore export --dry-run")
    };
    let said = dry_run(25);
    assert!(said.contains("It has 2 records"), "{said}");
    let expired = "1 record and 0 retained locks will have expired by this machine's clock";
    assert!(said.contains(expired), "{said}");
    assert!(!dry_run(23).contains("expired"));
    site.exits("lockc members init", 0, &["keeps its locks"])
        .await;
}

#[tokio::test]
async fn a_backup_that_fails_keeps_the_old_file_and_leaves_no_other() {
    let mut site = Site::start(&CLUSTER[..1]).await;
    site.sh("mkdir saves; lockc backup saves/last; lockc lock newer");
    let files = |site: &Site| (site.checksum("saves/last"), site.sh("ls -A saves"));
    let before = files(&site);

    let full = "trap '' XFSZ; ulimit -f 0; lockc backup saves/last";
    site.exits(full, 74, &["saves/last"]).await;
    site.exits("lockc backup saves", 74, &["saves"]).await;
    site.exits("lockc backup no/file", 74, &["no/file"]).await;
    site.exits("lockc backup - > /dev/full", 74, &[]).await;
    site.sh("ln -s /dev/stdout link");
    for path in ["/dev/stdout", "/dev/fd/1", "link"] {
        let script = format!("lockc backup {path} >> saves/last");
        site.exits(&script, 74, &["`-`"]).await;
    }
    site.kill(0);
    for file in ["saves/last", "saves/new", "-"] {
        let script = format!("lockc --timeout 100ms backup {file}");
        assert_eq!(site.exits(&script, 69, &[]).await.stdout, "");
    }
    assert_eq!(files(&site), before);
}

#[tokio::test]
async fn a_backup_and_an_export_need_the_right_to_look_at_all_that_they_cover() {
    for hosts in [&CLUSTER[..1], PAIR] {
        let site = Site::start_secure(hosts).await;
        site.sh(STATE);
        site.sh(&format!("{AS_SAVER}; lockc backup saved.json"));
        for script in ["cat saved.json", &format!("{AS_SAVER}; lockc jobs export")] {
            assert_eq!(records(&site.json(script)), RECORDS);
        }

        let before = site.checksum("saved.json");
        for denied in [
            "backup saved.json",
            "backup -",
            "jobs export",
            "jobs export --prefix other/",
            "jobs export --prefix app",
        ] {
            let script = format!("{AS_APP}; lockc {denied}");
            assert_eq!(site.exits(&script, 77, &["look"]).await.stdout, "");
        }
        assert_eq!(site.checksum("saved.json"), before);

        for (who, prefix) in [(AS_APP, "app/"), (AS_APP, "app/job"), (AS_SAVER, "app")] {
            let export = site.json(&format!("{who}; lockc jobs export --prefix {prefix}"));
            assert_eq!(records(&export), RECORDS[..1]);
        }
    }
}

/// Forwards connections to `server`. Before it passes on a reply that has `marker`, it sends a
/// sender, and waits until that is dropped.
async fn hold_replies(
    listener: TcpListener,
    server: String,
    marker: &'static str,
    held: mpsc::Sender<oneshot::Sender<()>>,
) {
    while let Ok((client, _)) = listener.accept().await {
        let Ok(server) = TcpStream::connect(&server).await else {
            continue;
        };
        let (mut requests, mut to_client) = client.into_split();
        let (mut replies, mut to_server) = server.into_split();
        let held = held.clone();
        tokio::spawn(async move { copy(&mut requests, &mut to_server).await });
        tokio::spawn(async move {
            let mut bytes = vec![0; 1 << 16];
            while let Ok(length @ 1..) = replies.read(&mut bytes).await {
                if String::from_utf8_lossy(&bytes[..length]).contains(marker) {
                    let (release, released) = oneshot::channel();
                    let _ = held.send(release).await;
                    let _ = released.await;
                }
                let _ = to_client.write_all(&bytes[..length]).await;
            }
        });
    }
}

#[tokio::test]
async fn a_backup_and_an_export_fail_if_the_state_is_lost_while_they_read_it() {
    for hosts in [PAIR, &CLUSTER[..1]] {
        let mut site = Site::start(hosts).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy = listener.local_addr().expect("an address");
        let (tell, mut held) = mpsc::channel(1);
        let server = site.addresses[0].clone();
        tokio::spawn(hold_replies(listener, server, RECORDS[0], tell));
        for command in ["backup -", "jobs export"] {
            site.sh(STATE);
            let line = format!("exec lockc --servers {proxy} --no-discovery {command}");
            let saving = site.background(&line);
            let listing = held.recv().await;
            site.kill_all();
            site.sh("rm -rf data0");
            site.start_all().await;
            site.initialize().await;
            drop(listing);
            let ended = saving.ended().await;
            let says_why = ended.stderr.contains("lost their state");
            assert!(ended.code == Some(69) && says_why, "{ended:?}");
            assert_eq!(ended.stdout, "");
        }
    }
}

/// A library that moves the wall clock by the seconds in `SHIFT`.
const SHIFTED_CLOCK: &str = "#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME) time->tv_sec += atol(getenv(\"SHIFT\"));
    return result;
}";

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn a_wrong_clock_at_a_backup_an_export_or_an_import_ends_no_record_early() {
    let site = Site::start(PAIR).await;
    let library = preload::compile(&site, SHIFTED_CLOCK);
    let lockc = |hours: i32| format!("SHIFT={} LD_PRELOAD={library} lockc", hours * 3_600);
    site.sh("lockc run --once k --remember 2h job -- true");
    let before = site.json("date +%s").as_u64().expect("a time");
    for command in ["backup -", "jobs export"] {
        let date = |hours| site.json(&format!("{} {command}", lockc(hours)))["exported_at"].take();
        assert!(date(-3).as_u64() >= Some(before));
        assert!(date(3).as_u64() >= Some(before + 3 * 3_600));
    }
    let import = format!(
        "lockc jobs export | sed s/job/new/ | {} jobs import -",
        lockc(3)
    );
    assert!(site.sh(&import).contains("1 imported"));
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn a_restore_counts_the_tokens_since_the_earlier_clock_of_a_backup() {
    let mut site = Site::start(&CLUSTER[..1]).await;
    let library = preload::compile(&site, SHIFTED_CLOCK);
    let token = |site: &Site| site.json("lockc run a -- printenv LOCK_TOKEN").as_u64();
    let before = token(&site).expect("a token");
    site.sh(&format!("SHIFT=-3600 LD_PRELOAD={library} lockc backup b"));
    site.kill(0);
    site.sh("rm -r data0");
    site.sh(&site.restore_line(0, "b --wait 100ms"));
    site.start_one(0).await;
    assert!(token(&site) >= Some(before + 3_599_000_000));
}

#[tokio::test]
async fn an_export_needs_only_one_connection_of_its_identity() {
    let mut site = Site::start_secure(&CLUSTER[..1]).await;
    site.sh(STATE);
    site.terminate(0).await;
    site.sh("printf '[quota.app]\\nconnections = 1\\n' >> access.toml");
    site.start_one(0).await;
    let export = site.json(&format!("{AS_APP}; lockc jobs export --prefix app/"));
    assert_eq!(records(&export), RECORDS[..1]);
}

/// Returns the examples in the help of this command of `lockc`, and of those below it.
fn examples(site: &Site, command: &str) -> Vec<String> {
    let help = site.sh(&format!("lockc {command} --help"));
    let section = |title: &str| {
        let lines = help.lines().skip_while(move |it| *it != title).skip(1);
        let lines = lines.take_while(|it| !it.is_empty());
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let mut found = section("Examples:");
    for line in section("Commands:") {
        let name = line.strip_prefix("  ").and_then(|it| it.split(' ').next());
        if let Some(name) = name.filter(|it| !["", "help"].contains(it)) {
            found.extend(examples(site, &format!("{command} {name}")));
        }
    }
    found
}

#[tokio::test]
async fn no_example_that_saves_the_state_harms_an_earlier_file_or_succeeds_in_an_outage() {
    let mut site = Site::start(&CLUSTER[..1]).await;
    let mut saving = examples(&site, "");
    saving.retain(|it| it.contains("lockc backup") || it.contains("lockc jobs export"));
    assert!(saving.len() >= 3, "{saving:?}");
    site.sh("mkdir saves");
    for example in &saving {
        site.sh(&format!("cd saves; {example}"));
    }
    let kept = site.sh("echo saves/*");
    let before = site.checksum(&kept);
    site.kill(0);
    for example in &saving {
        let script = format!("cd saves; export LOCK_TIMEOUT=100ms; {example}");
        site.exits(&script, 69, &[]).await;
    }
    assert_eq!(site.checksum(&kept), before);
}
