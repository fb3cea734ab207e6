//! Makes a test of each cell, and runs the chosen ones side by side.

use std::collections::BTreeMap;
use std::env::split_paths;
use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::rc::Rc;
use std::thread;

use futures::FutureExt as _;
use futures::future::{join_all, ready};
use futures::stream::{FuturesUnordered, StreamExt as _};
use libtest_mimic::{Arguments, Completion, Trial};
use lockservice::internals::descriptors::raise_limit;
use lockservice_test_support::deployment::Engine;
use lockservice_test_support::skip::skipped;
use lockservice_test_support::wait::Verdict;
use tokio::runtime::Builder;
use tokio::sync::{Semaphore, oneshot};

use crate::control::is_inconclusive;
use crate::manual::Page;
use crate::scene::Scene;
use crate::servers::{Fault, Servers};
use crate::situations::{self, Situation};
use crate::variable;
use crate::ways::{Layer, Way, Ways};

/// How many cells start their drivers at a time. More would starve those that hold a lease.
const STARTING: usize = 6;

/// How often a cell is played while the machine is too busy for a verdict. Then it fails.
const ROUNDS: u32 = 4;

/// A cell that runs.
struct Cell<'a> {
    name: String,
    situation: &'a Situation,
    way: &'a Way,
    engine: Engine,
    verdict: oneshot::Sender<Verdict>,
}

/// The cells that share their servers.
type Groups<'a> = BTreeMap<(Fault, Engine), Vec<Cell<'a>>>;

pub(crate) fn run() -> ExitCode {
    let arguments = Arguments::from_args();
    let file = variable("CONTRACT_WAYS");
    let Ways { ways, page } = file.as_ref().map_or_else(Ways::built_in, |file| {
        Ways::of_file(file.as_ref()).unwrap_or_else(|error| panic!("cannot use {file}: {error}"))
    });
    let situations = situations::all();
    let page = Page::read(&page);
    let mut trials = Vec::new();
    let mut chosen = Vec::new();
    let mut cells = Vec::new();
    for (row, situation) in situations.iter().enumerate() {
        for (column, way) in ways.iter().enumerate().filter(|it| situation.meets(it.1)) {
            cells.push((situation, way));
            for (engine, is_default) in engines(situation, way, row + column) {
                let (trial, cell) = test_of(situation, way, engine, &page);
                let trial = trial.with_ignored_flag(!is_default);
                let is_chosen = !arguments.is_filtered_out(&trial) && !arguments.is_ignored(&trial);
                chosen.extend(cell.filter(|_| is_chosen && !arguments.list));
                trials.push(trial);
            }
        }
    }
    let checked = page.check_exceptions(&cells);
    trials.push(Trial::test("each_exception_names_its_cells", || checked));
    if file.is_none() {
        let checked = page.check_lists(&situations, &ways);
        trials.push(Trial::test("the_readme_lists_the_table", || checked));
    }
    let harness = thread::spawn(move || libtest_mimic::run(&arguments, trials).exit_code());
    // The pipes and proxies of all cells exceed the usual soft limit of 1,024.
    raise_limit();
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    for round in 1..=ROUNDS {
        chosen = runtime.block_on(play_all(chosen, round == ROUNDS));
    }
    harness.join().expect("the harness does not panic")
}

/// Returns the engines of a cell, and whether each runs without `--ignored`.
///
/// The engines take turns, so that each meets every situation and every way. They differ to a
/// client only in faults of the servers, so a thorough way meets those on both.
fn engines(situation: &Situation, way: &Way, turn: usize) -> Vec<(Engine, bool)> {
    let is_default = way.is_thorough || situation.layer == Layer::Surface;
    let mut engines = vec![(Engine::BOTH[turn % 2], is_default)];
    if way.is_thorough && situation.fault != Fault::None {
        engines.push((Engine::BOTH[(turn + 1) % 2], false));
    }
    engines
}

/// Returns a test that waits for the verdict of a cell, or says why there is no cell to run.
fn test_of<'a>(
    situation: &'a Situation,
    way: &'a Way,
    engine: Engine,
    page: &Page,
) -> (Trial, Option<Cell<'a>>) {
    let name = format!("{}::{}::{engine}", situation.name, way.name);
    let exception = page.exception(situation, way);
    let exception = exception.map(|reason| format!("exception: {reason}"));
    if let Some(why) = exception {
        let ignored = || Ok(Completion::ignored_with(why));
        return (Trial::ignorable_test(name, ignored), None);
    }
    if let Some(why) = missing_program(way) {
        return (Trial::ignorable_test(name, move || Ok(skipped(&why))), None);
    }
    let (verdict, judged) = oneshot::channel();
    let trial = Trial::test(&name, || judged.blocking_recv()?);
    let cell = Cell {
        name,
        situation,
        way,
        engine,
        verdict,
    };
    (trial, Some(cell))
}

fn missing_program(way: &Way) -> Option<String> {
    let path = variable("PATH").unwrap_or_default();
    let is_installed = |program| split_paths(&path).any(|it| it.join(program).exists());
    let missing = way.needs.iter().find(|program| !is_installed(**program))?;
    Some(format!("{missing} is not installed"))
}

/// Plays cells on new servers, and returns those that have to be played again.
async fn play_all<'a>(cells: Vec<Cell<'a>>, is_last_round: bool) -> Vec<Cell<'a>> {
    let mut groups = Groups::new();
    for cell in cells {
        groups
            .entry((cell.situation.fault, cell.engine))
            .or_default()
            .push(cell);
    }
    let start = groups.iter();
    let start = start.map(|(&(fault, engine), cells)| Servers::start(engine, fault, cells.len()));
    // The cells of a group share their servers, which stop when the last cell is dropped.
    let started = join_all(start).await.into_iter().map(Rc::new);
    let starting = Semaphore::new(STARTING);
    let mut cells: Vec<_> = (groups.into_values().zip(started))
        .flat_map(|(cells, servers)| cells.into_iter().map(move |cell| (cell, servers.clone())))
        .collect();
    cells.sort_by_key(|(cell, _)| (cell.situation.fault, cell.situation.is_quick));
    let play = async |(cell, servers): (Cell<'a>, Rc<Verdict<Servers>>)| {
        let played = async {
            let servers = (*servers).as_ref().map_err(Clone::clone)?;
            Scene::play(&cell.name, cell.situation, cell.way, servers, &starting).await
        };
        let verdict = AssertUnwindSafe(played).catch_unwind().await;
        match verdict.unwrap_or_else(|_| Err("it panicked".into())) {
            Err(failed) if is_inconclusive(&failed) && !is_last_round => {
                let why = failed.message().and_then(|it| it.lines().next());
                eprintln!("{} runs again: {}", cell.name, why.unwrap_or_default());
                Some(cell)
            }
            verdict => {
                let _ = cell.verdict.send(verdict);
                None
            }
        }
    };
    let playing: FuturesUnordered<_> = cells.into_iter().map(play).collect();
    playing.filter_map(ready).collect().await
}
