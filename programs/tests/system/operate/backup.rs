//! `lockc backup`, and who may save what.

use serde_json::{Value, json};

use super::site::{AS_APP, CLUSTER, PAIR, Site};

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

    for script in ["cat saves/new", "cat saves/old", "lockc backup -"] {
        let backup = site.json(script);
        assert_eq!(backup["version"], 1);
        assert_eq!(records(&backup), RECORDS);
        assert_eq!(backup["unowned"], json!(["pause"]));
        assert_eq!(backup["retained"].as_array().map(Vec::len), Some(1));
        assert!(backup["retained"].to_string().contains("spaced"));
        assert!(backup["highest_token"].as_u64() >= token.as_u64());
    }
    assert!(!site.path().join("-").exists());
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
