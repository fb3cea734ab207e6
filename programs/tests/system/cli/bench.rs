//! What `lockc bench` reports.

use serde_json::Value;

use super::test_dir::TestDir;

#[tokio::test]
async fn bench_tells_what_it_measured_and_leaves_no_lock() {
    bench(&[]).await;
}

#[tokio::test]
async fn bench_measures_owned_locks_as_well() {
    let told = bench(&["--owned"]).await;
    assert_eq!(told["owned"], true, "{told}");
}

#[tokio::test]
async fn bench_measures_the_handovers_of_one_lock() {
    let told = bench(&["--contended"]).await;
    assert_eq!(told["contended"], true, "{told}");
}

async fn bench(options: &[&str]) -> Value {
    let place = TestDir::new();
    let _pair = place.listening(&["dev"]).await;
    place.wait_until_whole();
    // A busy machine may answer few calls in a short time, so the test repeats the measurement with
    // longer durations.
    let durations = ["50ms", "500ms", "5s", "50s"];
    let mut measured = durations
        .into_iter()
        .map(|duration| measure(&place, duration, options));
    let told = measured.find(|told| told["calls"].as_u64() >= Some(6));
    let told = told.expect("an answer to each call in flight");
    assert_eq!(
        (&told["clerks"], &told["in_flight"]),
        (&2.into(), &3.into())
    );
    assert_eq!(told["failed"], 0);
    let figure = |name: &str| {
        told.pointer(name)
            .and_then(Value::as_f64)
            .expect("a figure")
    };
    assert!(figure("/calls_per_second") > 0.0, "{told}");
    assert!(
        figure("/latency_us/p50") <= figure("/latency_us/p99"),
        "{told}"
    );
    assert!(figure("/server_cpu_us_per_call") > 0.0, "{told}");
    let status = place.status();
    assert_eq!(
        status.pointer("/servers/0/locks"),
        Some(&0.into()),
        "{status}"
    );
    assert_eq!(
        status.pointer("/servers/0/clients"),
        Some(&0.into()),
        "{status}"
    );
    told
}

/// Runs `lockc bench` for `duration`, with six calls in flight. Returns what it prints.
fn measure(place: &TestDir, duration: &str, options: &[&str]) -> Value {
    let load = ["--clerks", "2", "--in-flight", "3"];
    let mut bench = place.lockc(&["bench", "--json", "--warm-up", "10ms"]);
    let bench = bench
        .args(load)
        .args(["--duration", duration])
        .args(options);
    let output = bench.output().expect("lockc runs");
    let is_warned = String::from_utf8_lossy(&output.stderr).contains("a debug build");
    assert_eq!(is_warned, cfg!(debug_assertions), "{output:?}");
    let told: Value = serde_json::from_slice(&output.stdout).expect("it prints JSON");
    assert_eq!(output.status.success(), told["calls"] != 0, "{output:?}");
    told
}

#[test]
fn bench_without_a_pair_says_so() {
    let place = TestDir::new();
    let bench = place.lockc(&["--timeout", "50ms", "bench"]).output();
    let output = bench.expect("lockc runs");
    assert_eq!(output.status.code(), Some(69));
    assert!(output.stdout.is_empty(), "{output:?}");
}
