//! `--value` and `--weight`.

use crate::support::group::Group;
use crate::support::lockc::{LOCKC, Lockc};

const VALUE: &str = "db-1:7000\n\x1b[2J\u{202e}";
const ESCAPED: &str = r"db-1:7000\n\u{1b}[2J\u{202e}";

#[tokio::test]
async fn every_view_shows_a_value_escaped_and_json_has_it_unchanged() {
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let start = |args: &[&str]| Lockc::at(group.servers()).args(args).start();
        let mut leader = start(&["elect", "boss", "--value", VALUE]);
        leader.line().await;
        for command in [
            "ls",
            "show boss",
            "why boss",
            "top",
            "watch",
            "observe boss",
        ] {
            let mut view = start(&command.split(' ').collect::<Vec<_>>());
            let mut line = view.line().await;
            while !line.starts_with("boss") {
                line = view.line().await;
            }
            assert!(line.contains(ESCAPED), "{command}: {line:?}");
        }
        let listed = start(&["ls", "--json"]).ended().await.json();
        assert_eq!(listed["locks"][0]["holders"][0]["value"], VALUE);
        for server in 0..group.size() {
            let api = group.json(server, "/api/v1/locks").await;
            assert_eq!(api["locks"], listed["locks"]);
        }
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn run_takes_its_weight_and_does_not_wait_for_permits_that_it_holds_itself() {
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let inside = async |line: &str| {
            let mut args = vec![
                "run",
                "pool",
                "--permits=5",
                "--weight=3",
                "--value=v",
                "--",
            ];
            args.push(LOCKC);
            args.extend(line.split(' '));
            Lockc::at(group.servers()).args(args).output().await
        };
        let shown = inside("show pool").await.stdout;
        assert!(
            shown.contains(r#"value "v"; 3 of 5 permits in use"#),
            "{shown}"
        );
        for (options, code) in [("--weight=2", 0), ("-n --weight=3", 1), ("--weight=3", 2)] {
            let ended = inside(&format!("run pool --permits=5 {options} -- true")).await;
            assert_eq!(ended.code, Some(code), "{options}: {ended:?}");
        }
    }
}

#[tokio::test]
async fn an_invalid_value_or_weight_is_a_usage_error_without_a_server() {
    let group = Group::pair();
    let long = "x".repeat(1_025);
    for (line, cause) in [
        (format!("elect a --value {long}").as_str(), "1025"),
        (&format!("run a --value {long} -- true"), "1025"),
        ("run a --weight 2 -- true", "--permits"),
        ("run a -s --weight 2 -- true", "--shared"),
        ("run a --permits 2 --weight 0 -- true", "--weight"),
        ("run a -n --permits 2 --weight 3 -- true", "must not exceed"),
    ] {
        let args: Vec<_> = line.split(' ').collect();
        let ended = Lockc::at(group.servers()).args(args).output().await;
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.stderr.contains(cause), "{ended:?}");
    }
}

#[tokio::test]
async fn a_shell_takes_options_and_changes_a_value() {
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let clerk = group.clerk().await;
        let holder = async |name: &str| clerk.show(name).await.expect(name).entries.remove(0);
        let value = async |name| holder(name).await.value.expect(name).as_str().to_owned();
        let mut shell = Lockc::at(group.servers()).args(["shell"]).start();
        let token = shell.answer("\u{feff}elect y --value db-1 7000").await;
        assert!(token.parse::<u64>().is_ok(), "{token}");
        assert_eq!(value("y").await, "db-1 7000");
        assert_eq!(shell.answer("update y --value db-2").await, "true");
        assert_eq!(value("y").await, "db-2");
        let refused = shell.answer("update z --value v").await;
        assert!(refused.contains("does not own"), "{refused}");
        for (line, is_granted) in [
            ("acquire s --shared", true),
            ("try s --shared", true),
            ("permit 3 p --weight 2", true),
            ("try-permit 3 p --weight 2", false),
        ] {
            let answer = shell.answer(line).await;
            assert_eq!(
                answer.parse::<u64>().is_ok(),
                is_granted,
                "{line}: {answer}"
            );
        }
    }
}
