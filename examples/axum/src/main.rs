//! An axum handler that works under a lock. A caller that hangs up ends its wait for the lock, but
//! not its work. Neither does SIGTERM.
//!
//! With `lockd dev` running, start it by `cargo run`, and send
//! `curl -X POST localhost:3000/accounts/7/settle`. `/readyz` says whether it can take locks.

mod database;
#[cfg(test)]
mod tests;

use std::io;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use lockservice::{Clerk, ClerkBuilder, LockGuard};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::database::{Pool, book};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let app = App {
        clerk: ClerkBuilder::from_env()?.connect().await?,
        tasks: TaskTracker::new(),
        pool: Pool::default(),
    };
    let listener = TcpListener::bind("127.0.0.1:3000").await?;
    Ok(serve(app, listener, on_sigterm()?).await?)
}

fn on_sigterm() -> io::Result<CancellationToken> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let stop = CancellationToken::new();
    let trigger = stop.clone();
    tokio::spawn(async move {
        sigterm.recv().await;
        trigger.cancel();
    });
    Ok(stop)
}

#[derive(Clone)]
struct App {
    clerk: Clerk,
    tasks: TaskTracker,
    pool: Pool,
}

async fn settle(State(app): State<App>, Path(account): Path<u64>) -> StatusCode {
    let request = app.clerk.request(format!("account/{account}"));
    let guard = match request.timeout(Duration::from_secs(1)).acquire().await {
        Ok(guard) => guard,
        Err(error) if error.is_timeout() => return StatusCode::CONFLICT,
        Err(_) => return StatusCode::SERVICE_UNAVAILABLE,
    };
    let work = async move |guard: &LockGuard| book(&app.pool, account, guard.token()).await;
    match app.tasks.spawn(guard.with_guard(work)).await {
        Ok(Ok(Ok(()))) => StatusCode::OK,
        _ => StatusCode::INTERNAL_SERVER_ERROR, // a panic, a lost lock, or an error of `book`
    }
}

async fn serve(app: App, listener: TcpListener, stop: CancellationToken) -> io::Result<()> {
    let router = Router::new()
        .route("/accounts/{account}/settle", post(settle))
        .route("/readyz", get(ready));
    axum::serve(listener, router.with_state(app.clone()))
        .with_graceful_shutdown(stop.cancelled_owned())
        .await?;
    app.tasks.close();
    app.tasks.wait().await; // for the work of callers that have hung up
    app.clerk.close().await;
    Ok(())
}

/// Answers a readiness probe within its default timeout in Kubernetes, which is a second.
async fn ready(State(app): State<App>) -> (StatusCode, String) {
    let cause = match timeout(Duration::from_millis(900), app.clerk.ping()).await {
        Ok(Ok(())) => return (StatusCode::OK, "ready".to_owned()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the lock servers did not answer in time".to_owned(),
    };
    (StatusCode::SERVICE_UNAVAILABLE, cause)
}
