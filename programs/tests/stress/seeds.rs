//! Runs seeds one after the other, prints what the judge finds, and counts the rulings.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use libtest_mimic::Trial;
use lockservice::internals::descriptors::raise_limit;
use lockservice_test_support::deployment::Engine;
use lockservice_test_support::wait::{Verdict, ensure};

use crate::history::{Attempt, History};
use crate::judge::{self, Finding, Ruling};
use crate::run::Course;
use crate::settings::Settings;

/// By how many the runs without a verdict may outnumber those with one, before the test gives up.
const SPARE_RUNS: usize = 3;

/// How many findings on one promise are printed.
const SHOWN: usize = 5;

/// Runs a seed in a directory, and returns the ruling and its reasons.
type Judge = fn(Engine, u64, &Settings, &Path) -> Verdict<(Ruling, String)>;

pub(crate) fn run(engine: Engine, settings: &Settings, judge: Judge) -> Verdict {
    raise_limit();

    let start = Instant::now();
    let wanted = settings.seeds.clone().count();
    let has_time = || start.elapsed() < settings.duration;
    let tally = draw(settings.seeds.start, wanted, has_time, |seed| {
        run_seed(engine, seed, settings, judge)
    });
    let summary = format!(
        "{engine}: {} seeds passed; failed: {:?}; without a verdict: {:?}",
        tally.passed, tally.failed, tally.undecided
    );
    println!("{summary}");
    ensure!(tally.is_pass(), "{summary}");
    Ok(())
}

#[derive(Debug, Default)]
struct Tally {
    passed: usize,
    failed: Vec<u64>,
    undecided: Vec<u64>,
}

impl Tally {
    const fn verdicts(&self) -> usize {
        self.passed + self.failed.len()
    }

    const fn is_hopeless(&self) -> bool {
        self.undecided.len() > self.verdicts() + SPARE_RUNS
            || self.failed.len() > self.passed + SPARE_RUNS
    }

    const fn is_pass(&self) -> bool {
        self.failed.is_empty() && !self.is_hopeless()
    }
}

/// Runs seeds until `wanted` of them have a verdict, and the time is up.
fn draw(
    mut seed: u64,
    wanted: usize,
    has_time: impl Fn() -> bool,
    run: impl Fn(u64) -> Ruling,
) -> Tally {
    let mut tally = Tally::default();
    while (tally.verdicts() < wanted || has_time()) && !tally.is_hopeless() {
        match run(seed) {
            Ruling::Passed => tally.passed += 1,
            Ruling::Failed => tally.failed.push(seed),
            Ruling::NoVerdict => tally.undecided.push(seed),
        }
        seed += 1;
    }
    tally
}

fn run_seed(engine: Engine, seed: u64, settings: &Settings, judge: Judge) -> Ruling {
    // The data is kept in memory if possible, because a sync on a busy disk can stall a cluster for
    // a whole lease.
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let dir = dir.expect("a temporary directory");
    let (ruling, mut text) = judge(engine, seed, settings, dir.path()).unwrap_or_else(|error| {
        (
            Ruling::Failed,
            error.message().unwrap_or_default().to_owned(),
        )
    });
    if ruling != Ruling::Passed {
        let logs = keep_logs(dir.path(), &format!("{engine}-{seed}")).expect("the logs are copied");
        text = format!("{text}\n  the logs are in {}", logs.display());
    }
    let tls = if settings.has_tls(seed) { ", TLS" } else { "" };
    let nginx = if settings.has_nginx(seed) {
        ", nginx"
    } else {
        ""
    };
    let old = settings
        .old_servers(seed)
        .map_or("", |_| ", servers of the release");
    println!("{engine}, seed {seed}{tls}{nginx}{old}: {ruling:?}: {text}");
    ruling
}

pub(crate) fn judge_seed(
    engine: Engine,
    seed: u64,
    settings: &Settings,
    dir: &Path,
) -> Verdict<(Ruling, String)> {
    let (history, journal) = crate::run::run(Course::Whole, engine, seed, settings, dir)?;
    let findings = judge::examine(&history);
    let mut lines = vec![summarize(&history, journal.len())];
    if !findings.is_empty() {
        lines.extend(excerpt(&findings));
        lines.extend(journal);
        write_logs(&history, dir)?;
    }
    Ok((judge::rule(&findings), lines.join("\n  ")))
}

pub(crate) fn write_logs(history: &History, dir: &Path) -> Verdict {
    let attempts: Vec<_> = history.attempts.iter().map(Attempt::to_string).collect();
    fs::write(dir.join("attempts.log"), attempts.join("\n"))?;
    fs::write(dir.join("controls.log"), format!("{:#?}", history.controls))?;
    Ok(())
}

fn summarize(history: &History, faults: usize) -> String {
    let count =
        |counts: fn(&Attempt) -> bool| history.attempts.iter().filter(|it| counts(it)).count();
    format!(
        "{} requests, {} granted, {} lost, {faults} faults, {} bystanders ({} repeated), {:.0?}",
        history.attempts.len(),
        count(|it| it.began.is_some()),
        count(Attempt::is_lost),
        history.bystanders.len(),
        history
            .bystanders
            .iter()
            .filter(|it| it.samples.len() > 1)
            .count(),
        history.end
    )
}

fn excerpt(findings: &[Finding]) -> Vec<String> {
    let mut kinds: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for finding in findings {
        kinds
            .entry((!finding.is_conclusive, finding.promise))
            .or_default()
            .push(finding);
    }
    let mut lines = Vec::new();
    for findings in kinds.values() {
        lines.extend(findings.iter().take(SHOWN).map(ToString::to_string));
        if findings.len() > SHOWN {
            lines.push(format!(
                "and {} more on this promise",
                findings.len() - SHOWN
            ));
        }
    }
    lines
}

fn keep_logs(dir: &Path, name: &str) -> Verdict<PathBuf> {
    let kept = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join("stress")
        .join(name);
    if kept.exists() {
        fs::remove_dir_all(&kept)?;
    }
    fs::create_dir_all(&kept)?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|it| it == "log") {
            fs::copy(entry.path(), kept.join(entry.file_name()))?;
        }
    }
    Ok(kept)
}

pub(crate) fn tests() -> Vec<Trial> {
    let first_is = |ruling| {
        draw(
            0,
            2,
            || false,
            |it| if it == 0 { ruling } else { Ruling::Passed },
        )
    };
    vec![
        Trial::test(
            "tally::a_run_without_a_verdict_is_counted_and_replaced",
            move || {
                let tally = first_is(Ruling::NoVerdict);
                assert_eq!(tally.passed, 2);
                assert_eq!(tally.undecided, [0]);
                assert!(tally.is_pass());
                Ok(())
            },
        ),
        Trial::test("tally::no_later_seed_makes_up_for_a_failure", move || {
            assert!(!first_is(Ruling::Failed).is_pass());
            Ok(())
        }),
        Trial::test(
            "tally::runs_without_a_verdict_are_bounded_and_do_not_pass",
            || {
                let tally = draw(0, 2, || true, |_| Ruling::NoVerdict);
                assert_eq!(tally.undecided, [0, 1, 2, 3]);
                assert!(!tally.is_pass());
                Ok(())
            },
        ),
    ]
}
