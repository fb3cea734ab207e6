//! The table of loads. `../README.md` explains it.

mod grid;
mod outcome;
mod programs;
mod route;
mod scene;

use std::collections::BTreeMap;
use std::error::Error;
use std::process::ExitCode;
use std::sync::Mutex;
use std::{env, fs, thread};

// The script `run` replaces this line to measure the clerk of a release.
use lockservice as client;

use self::grid::Cell;
use self::outcome::{DONE, Outcome};

type Table<'a> = BTreeMap<&'a str, Outcome>;

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let result = match &arguments[..] {
        ["print", labels @ ..] => print(labels),
        ["compare", before, now] => compare(before, now),
        ["bad", table] => print_bad(table),
        _ => Err("expected `print [LABEL...]`, `bad TABLE` or `compare BEFORE NOW`".into()),
    };
    if let Err(error) = result {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Runs the cells that have all `labels`, and prints their lines.
fn print(labels: &[&str]) -> Result<(), Box<dyn Error>> {
    let mut cells = Cell::grid();
    cells.retain(|cell| cell.has(labels));
    if cells.is_empty() {
        return Err(format!("no cell has the labels {labels:?}").into());
    }
    let mut outcomes = vec![Outcome::default(); cells.len()];
    let queue = Mutex::new(cells.iter().zip(&mut outcomes));
    let next = || queue.lock().expect("no panic").next();
    let threads = thread::available_parallelism()?.get();
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some((cell, outcome)) = next() {
                    *outcome = scene::run(*cell);
                }
            });
        }
    });
    for (cell, outcome) in cells.iter().zip(outcomes) {
        println!("{cell}: {outcome}");
    }
    Ok(())
}

/// Prints the cells of the file `now` that are worse than in the file `before`.
fn compare(before: &str, now: &str) -> Result<(), Box<dyn Error>> {
    let recorded = read(before)?;
    let recorded = parse(&recorded)?;
    let mut worse = 0;
    for (cell, outcome) in parse(&read(now)?)? {
        let earlier = recorded
            .get(cell)
            .ok_or_else(|| format!("{before} lacks `{cell}`"))?;
        if outcome.is_worse_than(earlier) {
            println!("{cell}\n    was {earlier}\n    is  {outcome}");
            worse += 1;
        }
    }
    match worse {
        0 => Ok(()),
        _ => Err(format!("{worse} cells are worse than in {before}").into()),
    }
}

/// Prints the names of the bad cells of a table.
fn print_bad(path: &str) -> Result<(), Box<dyn Error>> {
    let text = read(path)?;
    let table = parse(&text)?;
    let outcome = |cell: Cell| {
        let found = table.get(cell.to_string().as_str());
        found.ok_or_else(|| format!("{path} lacks `{cell}`"))
    };
    for cell in Cell::grid() {
        let patient = match cell.patient_twin() {
            Some(twin) => outcome(twin)?.count(DONE),
            None => cell.callers.count(),
        };
        if outcome(cell)?.is_bad(patient) {
            println!("{cell}");
        }
    }
    Ok(())
}

fn read(path: &str) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))
}

fn parse(text: &str) -> Result<Table<'_>, String> {
    let mut table = Table::new();
    for line in text.lines() {
        let malformed = || format!("expected `LABELS: NAME=COUNT...`, found `{line}`");
        let (cell, counts) = line.split_once(':').ok_or_else(malformed)?;
        table.insert(cell, Outcome::parse(counts).ok_or_else(malformed)?);
    }
    if table.is_empty() {
        return Err("a table has no cell".to_owned());
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(name: &str) -> Outcome {
        let cell = (0..).map_while(Cell::nth).find(|it| it.to_string() == name);
        scene::run(cell.unwrap())
    }

    #[test]
    fn holders_with_the_default_lease_outlast_a_hung_primary_behind_a_balancer() {
        let outcome = run("150ms 200-clerks own-names hold-10s patient balancer hang").to_string();
        assert!(outcome.starts_with("done=200 "), "{outcome}");
    }

    /// In each of them, 0.6.0 is the control.
    #[test]
    fn a_few_cells_are_no_worse_than_recorded() {
        let recorded = parse(include_str!("../tables/current.txt")).unwrap();
        let control = parse(include_str!("../tables/control.txt")).unwrap();
        for name in [
            "150ms 50-clerks own-names hold-3s 7-trips all cold",
            "150ms 200-clerks own-names hold-3s 7-trips one hang",
            "150ms 16-clerks 1-name writers 7-trips all none",
        ] {
            let outcome = run(name);
            assert!(!outcome.is_worse_than(&recorded[name]), "{name}: {outcome}");
            assert!(control[name].is_worse_than(&outcome), "{name}: {outcome}");
        }
    }
}
