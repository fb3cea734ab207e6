//! The recipes of the manual that hold a lock, as ways.
//!
//! Each runs as written, but for the name of its lock and its lease: cells share their servers, and
//! cannot wait for half an hour.

use crate::ways::Ability::{self, Any, Once, Processes, Sigterm};
use crate::ways::{Kind, Layer, Way};

const PAGES: &str = concat!(
    include_str!("../../../docs/jobs.md"),
    include_str!("../../../docs/recipes.md")
);

/// The commands of the recipes that are the work under the lock.
pub(crate) const WORK: [&str; 6] = ["report", "backfill", "train", "deploy", "server", "worker"];

/// A command of the recipes that succeeds at once.
pub(crate) const STEP: &str = "migrate";

/// The names of locks in the recipes, and what replaces them.
const NAMES: [(&str, &str); 10] = [
    ("data/backfill", "$CONTRACT_NAMES"),
    ("reports/weekly", "$CONTRACT_NAMES"),
    ("reports/nightly", "$CONTRACT_NAMES"),
    ("reports/hourly", "$CONTRACT_NAMES"),
    ("reports/daily", "$CONTRACT_NAMES"),
    ("gpu/0 gpu/1 gpu/2", "$CONTRACT_NAMES"),
    ("deploy/prod", "$CONTRACT_NAMES"),
    ("jobs/worker", "$CONTRACT_NAMES"),
    ("groups/web", "$CONTRACT_NAMES"),
    ("pool/db", "$CONTRACT_NAMES"),
];

pub(crate) fn ways() -> Vec<Way> {
    let cron = runs("A cron job on several machines");
    let single = |heading| runs(heading).remove(0);
    let commands: [(&str, String, &[Ability]); 9] = [
        ("hourly", cron[0].clone(), &[Once]),
        ("daily", cron[1].clone(), &[Once]),
        ("devices", single("One of several devices"), &[Any]),
        ("systemd", single("A systemd unit"), &[]),
        ("membership", single("Group membership"), &[]),
        ("workers", single("At most five workers at once"), &[]),
        ("timer", single("A systemd timer"), &[Once]),
        ("cronjob", single("A Kubernetes CronJob"), &[Once]),
        ("once", single("A script that runs once"), &[Once]),
    ];
    let pipeline = block("A lock across the steps of a pipeline");
    let pipeline = replace(pipeline, "--lease 30m", "--lease $CONTRACT_LEASE");
    // The pipeline runs in two shells, because they handle traps differently. The other recipes are
    // one command each, so one shell is enough.
    let mut ways = vec![
        way("pipeline-bash", &["bash"], &pipeline, &[]).variant(Layer::Holding),
        way("pipeline-dash", &["dash"], &pipeline, &[]).variant(Layer::Holding),
    ];
    for (name, script, abilities) in commands {
        ways.push(way(name, &["sh"], &script, abilities).variant(Layer::Surface));
    }
    ways
}

fn way(name: &str, shell: &'static [&str; 1], script: &str, abilities: &[Ability]) -> Way {
    let name_of_lock = NAMES.iter().find(|it| script.contains(it.0));
    let (written, ours) = name_of_lock.expect(script);
    let kind = Kind::Script(shell[0], replace(script, written, ours));
    let name = format!("recipe-{name}");
    Way::new(&name, kind, &[&[Processes, Sigterm], abilities]).needing(shell)
}

/// Returns the first block of code below a heading.
fn block(heading: &str) -> &'static str {
    let below = PAGES.split_once(&format!("\n## {heading}\n"));
    let block = below.and_then(|(_, below)| below.split("```").nth(1));
    block.and_then(|it| it.split_once('\n')).expect(heading).1
}

/// Returns the commands `lockc run` of a recipe, without the syntax of a scheduler around them.
fn runs(heading: &str) -> Vec<String> {
    let unwrapped = block(heading).replace("\\\n", "").replace(",\n", ", ");
    let without_lists = unwrapped.replace(", ", " ").replace(']', "");
    let commands = without_lists.lines();
    let commands = commands.filter_map(|line| line.split_once("lockc run "));
    let script = |(_, rest): (_, &str)| format!("exec lockc run --lease $CONTRACT_LEASE {rest}");
    commands.map(script).collect()
}

fn replace(script: &str, written: &str, ours: &str) -> String {
    assert!(script.contains(written), "no `{written}` in:\n{script}");
    script.replace(written, ours)
}
