//! Policy files that are empty or large.

use std::fmt::Write as _;
use std::fs;

use lockservice_test_support::launch::Launch;

use crate::support::group::Group;

const ONE: &str = "[[identity]]\nname = 'a'\nsan = ['a']\n";

fn with_policy(text: &str) -> Group {
    let options = ["--access=access.toml", "--reload-socket=reload-{}"];
    let group = Group::cluster().with(&options.map(str::to_owned));
    fs::write(group.path().join("access.toml"), text).expect("it is written");
    group
}

#[tokio::test]
async fn an_empty_policy_fails_the_check_and_the_reload() {
    let mut group = with_policy(ONE);
    group.start_next().await;
    let reload = || Launch::lockd(["reload", "--reload-socket=reload-1"]).run(group.path());
    group.logs(0, "belongs to no cluster").await;
    assert_eq!(reload().await.0, Some(0));
    fs::write(group.path().join("access.toml"), "").expect("it is written");
    let check = "check member --data-dir new --listen unix:new --access access.toml";
    let check = Launch::lockd(check.split(' ')).run(group.path()).await;
    for ((code, said), expected) in [(check, 2), (reload().await, 1)] {
        assert_eq!(code, Some(expected), "{said}");
        assert!(said.contains("has no `[[identity]]`"), "{said}");
    }
}

#[tokio::test]
async fn a_rule_without_effect_is_named_by_each_check_and_by_the_server() {
    let policy =
        |pattern| format!("{ONE}roles = ['r']\n[role.r]\n'*' = ['lock']\n'{pattern}' = []");
    let warning = |pattern| format!("access.toml:7: \"{pattern}\" of role r has no effect");
    let mut group = with_policy(&policy("secret/*"));
    group.start_next().await;
    group.logs(0, &warning("secret/*")).await;
    let check = "check member --data-dir new --listen unix:new --access access.toml";
    for check in [
        Launch::lockd(check.split(' ')),
        Launch::lockc("access check --as a lock secret/x".split(' ')),
    ] {
        let (code, said) = check.run(group.path()).await;
        assert!(
            code == Some(0) && said.contains(&warning("secret/*")),
            "{said}"
        );
    }
    fs::write(group.path().join("access.toml"), policy("other")).expect("it is written");
    for _ in 0..2 {
        let reload = Launch::lockd(["reload", "--reload-socket=reload-1"]);
        assert_eq!(reload.run(group.path()).await.0, Some(0));
    }
    group.logs(0, &warning("other")).await;
    assert_eq!(group.log(0).matches("has no effect").count(), 2);
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_thousand_identities_share_the_memory_of_a_thousand_rules() {
    let mut text = String::from("[role.common]\n");
    for number in 0..1_000 {
        writeln!(text, "'team/{number}/*' = ['lock', 'break']").expect("a string takes it");
    }
    // With a role of its own, no identity has the same rights as another.
    for name in (0..1_000).map(|number| format!("app{number}")) {
        let identity = format!("name = '{name}'\nsan = ['{name}']\nroles = ['common', '{name}']");
        let role = format!("[role.{name}]\n'{name}' = ['look']");
        writeln!(text, "[[identity]]\n{identity}\n{role}").expect("a string takes it");
    }
    let mut group = with_policy(&text);
    group.start_next().await;
    let status = fs::read_to_string(format!("/proc/{}/status", group.process(0).id()));
    let status = status.expect("it runs");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kibibytes = peak.and_then(|it| it.trim_end_matches("kB").trim().parse::<u64>().ok());
    assert!(kibibytes.expect("a size") < 64 << 10, "{peak:?}");
}
