//! A job has one form on all pages. Two forms share no record, so a reader who pastes from two
//! pages would run the job twice.

use std::fs;
use std::path::Path;

/// Each job of the manual, with the spellings of its period. The libraries have no schedules, and
/// use the scheduled time as a key.
const JOBS: [(&str, &[&str]); 5] = [
    (
        "reports/hourly",
        &[
            "--once-per 1h ",
            "once_per=1h&",
            "from_hours(1)",
            ", 3600,",
            ", 3_600_000,",
        ],
    ),
    (
        "reports/daily",
        &[
            "'0 3 * * *' --time-zone Europe/Berlin",
            "toISOString()",
            ", key,",
            ":00.000Z",
        ],
    ),
    (
        "reports/nightly",
        &["\"0 3 * * *\", --time-zone, Europe/Berlin"],
    ),
    (
        "reports/weekdays",
        &["'0 3 * * MON-FRI' --time-zone Europe/Berlin"],
    ),
    (
        "reports/weekly",
        &["'0 3 * * MON' --time-zone Europe/Berlin"],
    ),
];

/// The lines of all pages, each with its continuation lines.
fn statements() -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let docs = fs::read_dir(root.join("docs")).expect("a directory");
    let docs = docs.map(|entry| entry.expect("an entry").path());
    let pages = docs.filter(|path| path.extension().is_some_and(|it| it == "md"));
    let pages = pages.chain([root.join("README.md")]);
    let text: String = pages
        .map(|it| fs::read_to_string(it).expect("a page"))
        .collect();
    let text = text.replace("\\\n", "").replace(",\n    ", ", ");
    text.lines().map(str::to_owned).collect()
}

#[test]
fn a_job_has_the_same_period_and_zone_on_all_pages() {
    let statements = statements();
    for (job, spellings) in JOBS {
        let is_use = |line: &&String| line.contains(job) && line.contains("once");
        let uses: Vec<_> = statements.iter().filter(is_use).collect();
        assert!(!uses.is_empty(), "no page has {job}");
        for line in uses {
            assert!(spellings.iter().any(|it| line.contains(it)), "{line}");
        }
    }
}
