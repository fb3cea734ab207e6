//! What a clerk logs about its locks and its servers.

use std::fmt::Write as _;
use std::sync::OnceLock;

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, set_default};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

use super::fake::Kind;
use super::*;
use crate::config::LEASE;
use crate::service::Acquired;

/// Keeps a line for each event of the clerk, for each span, and for what is added to a span.
#[derive(Debug, Clone)]
pub(super) struct Log(Level, Arc<Mutex<Vec<Line>>>);

type Line = (Option<&'static Metadata<'static>>, String);

impl Log {
    pub(super) fn keep(level: Level) -> (Self, DefaultGuard) {
        // While there is only one subscriber, `tracing` lets the default subscriber of the first
        // thread that reaches an event disable the event for all threads. That thread may belong to
        // another test, so a second subscriber is kept alive.
        static SECOND: OnceLock<Dispatch> = OnceLock::new();
        SECOND.get_or_init(|| Dispatch::new(Self(Level::TRACE, Arc::default())));
        let log = Self(level, Arc::default());
        (log.clone(), set_default(log))
    }

    pub(super) fn take(&self) -> Vec<String> {
        self.take_lines().into_iter().map(|it| it.1).collect()
    }

    pub(super) fn take_lines(&self) -> Vec<Line> {
        std::mem::take(&mut self.1.lock().expect("no test panics meanwhile"))
    }

    fn push(
        &self,
        (metadata, mut line): Line,
        record: impl FnOnce(&mut dyn tracing::field::Visit),
    ) {
        record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let _ = match field.name() {
                "message" => write!(line, "{value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        self.1
            .lock()
            .expect("no test panics meanwhile")
            .push((metadata, line));
    }
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= self.0 && metadata.target().starts_with("lockservice::clerk")
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let line = (Some(span.metadata()), span.metadata().name().to_owned());
        self.push(line, |it| span.record(it));
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, values: &Record<'_>) {
        self.push((None, "...".to_owned()), |it| values.record(it));
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        self.push((Some(event.metadata()), String::new()), |it| {
            event.record(it);
        });
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[tokio::test(start_paused = true)]
async fn an_acquisition_has_a_span_with_its_name_token_and_wait() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (log, _keeps) = Log::keep(Level::INFO);
    pair.a.on_acquires([Acquired::Queued]);
    let grant = sleep(Duration::from_secs(1)).map(|()| pair.a.tell(0, 7, false));
    let (guard, ()) = tokio::join!(clerk.acquire("two\nlines"), grant);
    guard.expect("granted").release().await.expect("held");
    let expected = [
        r#"acquire lock="two\nlines""#,
        r#"... token=7 wait=1s wait_seconds=1.0 outcome="granted""#,
    ];
    assert_eq!(log.take(), expected);
    let _tried = clerk.try_acquire("x").await.expect("granted");
    assert_eq!(
        log.take(),
        [
            r#"acquire lock="x""#,
            r#"... token=3 wait=0ns wait_seconds=0.0 outcome="granted""#
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_grant_has_its_wait_and_outcome_and_logs_nothing_else() {
    use Acquired::{Ended, Held, Queued};
    const LIMIT: Duration = Duration::from_secs(1);
    const TIMED_OUT: &str = r#"... wait=1s wait_seconds=1.0 outcome="timed_out""#;
    const CANCELLED: &str = r#"... wait=1s wait_seconds=1.0 outcome="cancelled""#;
    const HELD: &str = r#"... wait=0ns wait_seconds=0.0 outcome="held""#;
    let ways: [(&str, &[Acquired], &[&str]); 11] = [
        ("one", &[Queued], &[TIMED_OUT]),
        (
            "one",
            &[Ended],
            &[r#"... wait=0ns wait_seconds=0.0 outcome="failed""#],
        ),
        (
            "zero",
            &[Held],
            &[r#"... wait=0ns wait_seconds=0.0 outcome="timed_out""#],
        ),
        ("try", &[Held], &[HELD]),
        ("campaign", &[Queued], &[TIMED_OUT]),
        ("ticket", &[Queued], &[TIMED_OUT]),
        ("all", &[Queued], &[TIMED_OUT]),
        ("any", &[Held, Queued], &[HELD, TIMED_OUT]),
        ("job", &[Queued], &[TIMED_OUT]),
        ("mutex", &[Queued], &[CANCELLED]),
        ("dropped", &[Queued], &[CANCELLED]),
    ];
    for (way, answers, expected) in ways {
        let pair = Pair::up().await;
        let clerk = pair.clerk().await;
        let (log, _keeps) = Log::keep(Level::INFO);
        pair.a.on_acquires(answers.iter().copied());
        let request = clerk.request("x").timeout(LIMIT);
        match way {
            "one" => drop(request.acquire().await),
            "zero" => drop(request.timeout(Duration::ZERO).acquire().await),
            "try" => drop(request.try_acquire().await),
            "campaign" => drop(request.campaign().await),
            "ticket" => drop(request.acquire_ticket(LEASE).await),
            "all" => drop(clerk.request_all(["x"]).timeout(LIMIT).acquire().await),
            "any" => drop(clerk.request_any(["x"]).timeout(LIMIT).acquire().await),
            "job" => drop(
                clerk
                    .once("x", "key")
                    .remember_forever()
                    .timeout(LIMIT)
                    .begin()
                    .await,
            ),
            "mutex" => drop(timeout(LIMIT, clerk.mutex("x").expect("valid").lock()).await),
            _ => drop(timeout(LIMIT, clerk.acquire("x")).await),
        }
        let spans = expected.iter().flat_map(|it| [r#"acquire lock="x""#, it]);
        assert_eq!(log.take(), spans.collect::<Vec<_>>(), "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_at_risk_and_its_expiry_are_one_warning_each() {
    // The guard is either dropped as soon as it is lost, before the session's task sees the expiry,
    // or kept.
    for is_dropped_at_once in [true, false] {
        let pair = Pair::up().await;
        let (log, _keeps) = Log::keep(Level::WARN);
        let guard = pair.clerk().await.acquire("x").await.expect("granted");
        sleep(3 * LEASE).await;
        assert_eq!(log.take(), [""; 0]);
        pair.a.on(Kind::KeepAlive, Reply::Never);
        pair.b.on(Kind::KeepAlive, Reply::Never);
        guard.lost().await;
        let _kept = (!is_dropped_at_once).then_some(guard);
        sleep(LEASE).await;
        let [risk, loss] = <[_; 2]>::try_from(log.take()).expect("two warnings");
        let expected = r#"the lock is at risk: renewals are overdue name="x" token=1 left=3.3"#;
        assert!(risk.starts_with(expected), "{risk}");
        let expected = r#"the lock is lost name="x" token=1 reason=the lease expired"#;
        assert!(loss.starts_with(expected), "{loss}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_break_is_a_warning_and_closing_the_clerk_is_not() {
    let pair = Pair::up().await;
    let (log, _keeps) = Log::keep(Level::WARN);
    let clerk = pair.clerk().await;
    let guards = clerk.acquire_all(["x", "y"]).await.expect("granted");
    pair.a.break_lock(0);
    guards.lost().await;
    let expected = r#"the lock is lost name="x" token=1 reason=the lock was broken code="broken""#;
    assert_eq!(log.take(), [expected]);
    clerk.close().await;
    drop(guards);
    assert_eq!(log.take(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_failover_is_logged_once_with_its_cause() {
    let pair = Pair::up().await;
    let (log, _keeps) = Log::keep(Level::INFO);
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::HangUp);
    join_all(["x", "y", "z"].map(|name| clerk.lock(name))).await;
    let expected = "failed over from=memory:a to=memory:b cause=connection lost before the reply \
                    code=\"connection_lost\"";
    assert_eq!(log.take(), [expected]);
}

#[tokio::test(start_paused = true)]
async fn close_logs_each_lock_that_it_leaves_to_its_work() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let _bare = clerk.acquire("bare").await.expect("granted");
    let guard = clerk.acquire("x").await.expect("granted");
    let mut work = Box::pin(guard.with_guard(async |_| std::future::pending::<()>().await));
    assert!(work.as_mut().now_or_never().is_none());
    let (log, _keeps) = Log::keep(Level::WARN);
    clerk.close().await;
    let told = r#"the clerk is closed, but the lock stays held until its work ends name="x""#;
    assert_eq!(log.take(), [told]);
}
