//! Measures the commands of `lockc jobs` with many records, each as a whole process.

use std::fs;
use std::path::Path;
use std::time::{Instant, SystemTime};

use lockservice::types::UnixTime;
use serde_json::json;

use crate::deployment::{Engine, Plan};
use crate::{Common, name, process};

const RECORDS_OF_A_JOB: u64 = 10;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The numbers of records, of which each job has ten [default: 10000,100000]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1..))]
    records: Option<Vec<u64>>,
}

pub(crate) async fn measure(common: &Common, options: &Options) {
    let default = common.scale::<&[u64]>(&[10_000, 100_000], &[100]);
    let directory = process::directory();
    for &records in options.records.as_deref().unwrap_or(default) {
        fs::write(directory.path().join("records.json"), export(records)).expect("a file");
        for &engine in &common.engine {
            commands(engine, records, directory.path()).await;
        }
    }
}

async fn commands(engine: Engine, records: u64, directory: &Path) {
    let deployment = Plan::new(engine).start().await;
    let servers = deployment.leader_first().await;
    let time = |line: &str, lines: u64| {
        let mut lockc = deployment.lockc(&servers);
        lockc.current_dir(directory).args(line.split(' '));
        let begun = Instant::now();
        let output = process::output(&mut lockc).expect(line);
        let time = begun.elapsed();
        // Notes follow the table of jobs after an empty line.
        let rows = output.lines().take_while(|it| !it.is_empty());
        assert_eq!(rows.count() as u64, lines, "{line}");
        time
    };
    println!(
        "{}, {records} records: import {:.2?}, repeated {:.2?}; list {:.2?}; check {:.2?}; export \
         {:.2?}",
        name(&engine),
        time("jobs import records.json", 1),
        time("jobs import records.json", 1),
        time("jobs", records.div_ceil(RECORDS_OF_A_JOB) + 1),
        time("jobs check reports/0 --within 1d", 1),
        time("jobs export", records + 2),
    );
}

fn export(records: u64) -> String {
    let now = UnixTime::from(SystemTime::now()).0;
    let record = |number: u64| {
        json!({
            "record": format!("reports/{}/.once/{number:024}", number / RECORDS_OF_A_JOB),
            "at": now - number,
            "session_name": format!("cron@web-3, pid {number}, `./report`"),
            "retained_seconds": 172_800,
        })
    };
    let records: Vec<_> = (0..records).map(record).collect();
    json!({"exported_at": now, "records": records}).to_string()
}
