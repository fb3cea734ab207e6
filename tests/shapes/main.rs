//! Programs of many shapes hold their locks while they work, and leave none behind.
//!
//! Each test starts this binary again as one program, on one flavour of runtime, against real
//! servers of one engine. The program checks its locks through a rival clerk. When its process has
//! exited, the test checks that the servers have nothing left of it.

mod blocked;
mod exit;
mod logging;
mod polling;
mod program;
mod runtimes;
mod tickets;

use std::env;
use std::process::{ExitCode, Stdio};
use std::sync::{Arc, LazyLock};

use libtest_mimic::{Arguments, Failed, Trial};
use lockservice::testkit::{Cluster, Pair, PairOptions};
use lockservice::{Clerk, Servers};
use tokio::process::Command;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use self::program::{Flavour, PATIENCE, Program};

/// The first argument of a process that is a program under test.
const AS_PROGRAM: &str = "--as-program";

type Shape = (&'static str, fn(&Program));

/// Lists functions with their names.
macro_rules! shapes {
    ($($(#[$only:meta])* $shape:ident,)*) => {
        pub(crate) const SHAPES: &[crate::Shape] =
            &[$($(#[$only])* (stringify!($shape), $shape)),*];
    };
}
use shapes;

fn all_shapes() -> impl Iterator<Item = &'static Shape> {
    [
        blocked::SHAPES,
        exit::SHAPES,
        logging::SHAPES,
        polling::SHAPES,
        runtimes::SHAPES,
        tickets::SHAPES,
    ]
    .into_iter()
    .flatten()
}

/// The servers of all tests.
struct Engines {
    pair: Pair,
    cluster: Cluster,
    runtime: Runtime,
}

impl Engines {
    fn start() -> Self {
        let runtime = Runtime::new().expect("a runtime");
        Self {
            pair: runtime.block_on(Pair::start(PairOptions::threads())),
            cluster: runtime.block_on(Cluster::start(3)),
            runtime,
        }
    }

    fn servers(&self, engine: &str) -> &Servers {
        match engine {
            "pair" => self.pair.servers(),
            _ => self.cluster.servers(),
        }
    }
}

/// Runs the program `test`, whose locks begin with that name.
async fn check(test: &str, servers: &Servers) -> Result<(), Failed> {
    let mut command = Command::new(env::current_exe()?);
    command.args([AS_PROGRAM, test, &servers.to_string()]);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = timeout(3 * PATIENCE, output).await??;
    if !output.status.success() || !output.stderr.is_empty() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{}: {stderr}", output.status).into());
    }
    let clerk = Clerk::connect(servers.clone()).await?;
    Program::expect_no_locks(&clerk, test).await;
    Ok(())
}

fn run_program(test: &str, servers: &str) {
    let named = |part: &str| test.split("::").any(|it| it == part);
    let (_, shape) = all_shapes().find(|it| named(it.0)).expect("a shape");
    let flavour = Flavour::BOTH.into_iter().find(|it| named(it.name()));
    let servers = servers.parse().expect("addresses");
    shape(&Program::new(test, flavour.expect("a flavour"), servers));
}

fn main() -> ExitCode {
    if let [_, first, test, servers] = &env::args().collect::<Vec<_>>()[..]
        && first == AS_PROGRAM
    {
        run_program(test, servers);
        return ExitCode::SUCCESS;
    }
    let engines = Arc::new(LazyLock::new(Engines::start));
    let mut trials = Vec::new();
    for (row, (shape, _)) in all_shapes().enumerate() {
        for (column, flavour) in Flavour::BOTH.into_iter().enumerate() {
            for (turn, engine) in ["pair", "cluster"].into_iter().enumerate() {
                let test = format!("{shape}::{}::{engine}", flavour.name());
                let engines = engines.clone();
                let trial = Trial::test(test.clone(), move || {
                    let checked = check(&test, engines.servers(engine));
                    engines.runtime.block_on(checked)
                });
                // Without `--ignored`, one flavour of each shape runs on the pair, and the other on
                // the cluster.
                trials.push(trial.with_ignored_flag((row + column) % 2 != turn));
            }
        }
    }
    let mut arguments = Arguments::from_args();
    // Many tests run at once, because most programs mostly wait.
    arguments.test_threads.get_or_insert(12);
    libtest_mimic::run(&arguments, trials).exit_code()
}
