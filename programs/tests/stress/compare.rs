//! Runs the bystanders of a seed with the clients of a release and with today's, in turn.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use lockservice_test_support::deployment::Engine;
use lockservice_test_support::wait::Verdict;

use crate::history::Program;
use crate::judge::Ruling;
use crate::judge::bystanders::{Score, score};
use crate::judge::regressions::{combine, compare};
use crate::run::{Course, run};
use crate::settings::Settings;

/// Both runs are repeated while a bystander seems worse, as they do not share their seconds.
const REPETITIONS: usize = 3;

pub(crate) fn judge_seed(
    engine: Engine,
    seed: u64,
    settings: &Settings,
    dir: &Path,
) -> Verdict<(Ruling, String)> {
    let old = settings.with_clients_of_release()?;
    let mut rulings: BTreeMap<String, Vec<Ruling>> = BTreeMap::new();
    let mut table = Vec::new();
    for _ in 0..REPETITIONS {
        let release = scores(engine, seed, &old, dir)?;
        for (name, (program, today)) in scores(engine, seed, settings, dir)? {
            let (_, release) = &release[&name];
            let rulings = rulings.entry(name.clone()).or_default();
            if combine(rulings) != Ruling::Passed {
                rulings.push(compare(program, release, &today));
                table.push((name, format!("{release} -> {today}")));
            }
        }
        if rulings.values().all(|it| combine(it) == Ruling::Passed) {
            break;
        }
    }
    table.sort_by(|a, b| a.0.cmp(&b.0));
    let mut lines = vec!["the release -> today".to_owned()];
    for (name, scores) in table {
        let mark = match combine(&rulings[&name]) {
            Ruling::Passed => "",
            Ruling::NoVerdict => "NO VERDICT: ",
            Ruling::Failed => "WORSE: ",
        };
        lines.push(format!("{mark}{name}: {scores}"));
    }
    let worst = rulings.values().map(|it| combine(it)).max();
    Ok((worst.unwrap_or(Ruling::NoVerdict), lines.join("\n  ")))
}

fn scores(
    engine: Engine,
    seed: u64,
    settings: &Settings,
    dir: &Path,
) -> Verdict<BTreeMap<String, (Program, Score)>> {
    // The servers must not find the data of the previous run.
    fs::remove_dir_all(dir)?;
    fs::create_dir(dir)?;
    let (history, _) = run(Course::Bystanders, engine, seed, settings, dir)?;
    crate::seeds::write_logs(&history, dir)?;
    let bystanders = history.bystanders.iter();
    let scores = bystanders.map(|it| (it.to_string(), (it.program, score(&history, it))));
    Ok(scores.collect())
}
