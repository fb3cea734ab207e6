//! `lockc jobs import` of a backup that has locks.

use serde_json::{Value, json};

use super::site::{AS_APP, CLUSTER, PAIR, Site};

const IMPORT: &str = "lockc jobs import saved.json --locks";

const STATE: &str = "export LOCK_SESSION_NAME=ann
    lockc run --once v1 --remember 1d app/job -- true
    lockc lock app/job
    lockc lock -- '-$(false)\n\x1b[31mü'
    lockc run --at-least 1d --value 'kept ü' app/spaced -- true
    for twice in 1 2; do
        lockc run --at-least 1h --permits 7 --weight 2 permits -- true
        lockc run --at-least 1h --shared shared -- true
    done";

/// Saves `state`, and frees all its locks and records.
fn save_and_clear(site: &Site, state: &str) {
    site.sh(&format!("{state}\nlockc backup saved.json"));
    for lock in locks(site) {
        let name = lock["name"].as_str().expect("a name");
        let holders = lock["holders"].as_array().into_iter().flatten();
        let tokens: Vec<_> = holders.filter_map(|it| it["token"].as_u64()).collect();
        if tokens.is_empty() {
            site.sh(&format!("lockc unlock -- '{name}'"));
        }
        for token in tokens {
            let options = format!("--record --token {token} --reason test");
            site.sh(&format!("lockc break {options} -- '{name}'"));
        }
    }
    assert_eq!(names(site), [""; 0]);
}

fn locks(site: &Site) -> Vec<Value> {
    let listing = site.json("lockc ls --json");
    listing["locks"].as_array().expect("a list").clone()
}

fn names(site: &Site) -> Vec<String> {
    let name = |lock: &Value| lock["name"].as_str().expect("a name").to_owned();
    locks(site).iter().map(name).collect()
}

/// Returns what an import keeps of the locks of a backup, and the time that each holder has left.
fn kept(mut backup: Value) -> (Value, Vec<u64>) {
    let mut left = Vec::new();
    for holder in backup["retained"].as_array_mut().expect("a list") {
        left.extend(holder["retained_seconds"].take().as_u64());
        holder["since"].take();
        holder["address"].take();
    }
    (json!([backup["unowned"], backup["retained"]]), left)
}

#[tokio::test]
async fn a_backup_with_locks_is_refused_until_an_option_says_what_to_do_with_them() {
    let site = Site::start(PAIR).await;
    let plain = "lockc jobs import saved.json";
    for (lock, found) in [
        ("lockc lock pause", "1 unowned lock"),
        ("lockc run --at-least 1h spaced -- true", "1 retained lock"),
    ] {
        let job = "lockc run --once v1 --remember 1d job -- true";
        save_and_clear(&site, &format!("{job}; {lock}"));
        let advice = [
            found,
            "`--locks`",
            "`--records-only`",
            "nothing was changed",
        ];
        assert_eq!(site.exits(plain, 2, &advice).await.stdout, "");
        site.exits(&format!("{IMPORT} --records-only"), 2, &[])
            .await;
        assert_eq!(names(&site), [""; 0]);

        let said = site.sh(&format!("{plain} --records-only 2>&1"));
        assert_eq!(said, "1 record: 1 imported, 0 already present, 0 expired");
        assert_eq!(names(&site), ["job/.once/v1"]);
    }

    for (source, option) in [
        ("backup -", ""),
        ("backup -", "--locks"),
        ("jobs export", ""),
        ("jobs export", "--records-only"),
    ] {
        let said = site.sh(&format!(
            "lockc {source} | lockc jobs import - {option} 2>&1"
        ));
        assert_eq!(said, "1 record: 0 imported, 1 already present, 0 expired");
    }
    // The user expects pauses, and the import would take none.
    for source in ["ls --json", "jobs export"] {
        let import = format!("lockc {source} | lockc jobs import - --locks");
        site.exits(&import, 2, &["`lockc backup`"]).await;
    }
}

#[tokio::test]
async fn an_import_takes_each_lock_as_it_was_and_only_once() {
    let said = "unowned lock OUTCOME: -$(false)\\n\\u{1b}[31mü\n\
                unowned lock OUTCOME: app/job\n\
                retained lock OUTCOME: app/spaced\n\
                retained lock OUTCOME: permits\n\
                retained lock OUTCOME: shared\n";
    let first = said.replace("OUTCOME", "imported")
        + "5 locks: 5 imported, 0 already present, 0 expired\n\
           1 record: 1 imported, 0 already present, 0 expired";
    let again = said.replace("OUTCOME", "already present")
        + "5 locks: 0 imported, 5 already present, 0 expired\n\
           1 record: 0 imported, 1 already present, 0 expired";
    for hosts in [PAIR, &CLUSTER[..1]] {
        let site = Site::start(hosts).await;
        let unharmed = format!("{STATE}\nlockc backup - | lockc jobs import - --locks 2>&1");
        assert!(site.sh(&unharmed).ends_with(&again));
        save_and_clear(&site, "");
        assert_eq!(site.sh(&format!("{IMPORT} 2>&1")), first);
        assert_eq!(site.sh(&format!("{IMPORT} 2>&1")), again);

        let (saved, before) = kept(site.json("cat saved.json"));
        let (imported, after) = kept(site.json("lockc backup -"));
        assert_eq!(imported, saved);
        for (had, has) in before.into_iter().zip(after) {
            assert!(had.abs_diff(has) < 120, "{had} s, then {has} s");
        }
        site.sh("lockc run -n -E 0 --once v2 --remember 1d app/job -- false");
    }
}

#[tokio::test]
async fn an_import_reports_the_locks_in_use_and_a_later_one_completes_it() {
    let site = Site::start(PAIR).await;
    save_and_clear(&site, STATE);
    // The second is what a killed import leaves: a grant that is not retained. The third ends too
    // soon, and the fourth is one of two holders. A grant in the same second would pass for the
    // saved one.
    site.sh("export LOCK_SESSION_NAME=ann
        sleep 1
        lockc acquire --lease 1h app/job > job
        lockc acquire --lease 1h --value 'kept ü' app/spaced > spaced
        lockc run --at-least 10m --shared shared -- true
        lockc run --at-least 1h --permits 7 --weight 2 permits -- true");
    let ended = site.exits(IMPORT, 1, &["2 locks", "in use"]).await;
    for line in [
        "unowned lock in use: app/job\n",
        "retained lock in use: app/spaced\n",
        "5 locks: 3 imported",
        "1 record: 1 imported",
    ] {
        assert!(ended.stdout.contains(line), "{ended:?}");
    }
    site.sh("for file in job spaced; do LOCK_TICKET=$(cat $file) lockc release; done");
    let said = site.sh(IMPORT);
    assert!(said.contains("2 imported, 3 already present"), "{said}");
    for (name, count) in [("permits", 2), ("shared", 3)] {
        let lock = site.json(&format!("lockc show --json {name}"));
        assert_eq!(lock["holders"].as_array().map(Vec::len), Some(count));
    }
}

#[tokio::test]
async fn an_import_adds_no_record_until_the_locks_are_back() {
    let mut site = Site::start(PAIR).await;
    site.sh("lockc run --once v1 --remember 1d job -- true
        seq -f 'lock pause/%g' 200 | lockc shell
        lockc backup saved.json");
    site.kill_all();
    site.options = "--max-locks 100".into();
    site.start_all().await;
    let advice = "locks and 1 record may be missing: repeat the import";
    site.exits(IMPORT, 69, &[advice]).await;
    let names = names(&site);
    assert!(!names.is_empty() && names.iter().all(|it| it.starts_with("pause/")));
}

#[tokio::test]
async fn an_import_takes_the_locks_that_the_policy_allows_and_reports_the_rest() {
    let site = Site::start_secure(PAIR).await;
    save_and_clear(&site, STATE);
    let import = format!("{AS_APP}; {IMPORT}");
    let ended = site.exits(&import, 77, &["3 locks", "`lock`"]).await;
    assert!(ended.stdout.contains("retained lock denied: shared\n"));
    assert_eq!(names(&site), ["app/job", "app/job/.once/v1", "app/spaced"]);
}
