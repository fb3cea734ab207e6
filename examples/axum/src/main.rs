//! An axum handler that works under a lock, and limits how long it waits for it.
//!
//! With `lockd dev` running, start it by `cargo run`, and send
//! `curl -X POST localhost:3000/accounts/7/settle`.

use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use lockservice::{Clerk, ClerkBuilder, LockGuard, Token};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let clerk = ClerkBuilder::from_env()?.connect().await?;
    let listener = TcpListener::bind("127.0.0.1:3000").await?;
    Ok(axum::serve(listener, app(clerk)).await?)
}

fn app(clerk: Clerk) -> Router {
    Router::new()
        .route("/accounts/{account}/settle", post(settle))
        .with_state(clerk)
}

async fn settle(State(clerk): State<Clerk>, Path(account): Path<u64>) -> StatusCode {
    let request = clerk
        .request(format!("account/{account}"))
        .timeout(Duration::from_secs(1));
    let work = async |guard: &LockGuard| book(account, guard.token()).await;
    match request.with_guard(work).await {
        Ok(()) => StatusCode::OK,
        Err(error) if error.is_timeout() => StatusCode::CONFLICT,
        Err(error) if error.was_begun() => StatusCode::INTERNAL_SERVER_ERROR,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Stands for a write that carries the fencing token.
async fn book(account: u64, token: Token) {
    tokio::time::sleep(Duration::from_millis(100)).await;
    println!("settled account {account} with token {token}");
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::Request;
    use lockservice::testkit::{Pair, PairOptions};
    use tokio::task::JoinSet;
    use tokio::time::{interval, timeout};
    use tower::ServiceExt as _;

    use super::*;

    async fn send(app: Router) -> StatusCode {
        let request = Request::post("/accounts/7/settle").body(Body::empty());
        let response = app.oneshot(request.expect("a request")).await;
        response.expect("a router does not fail").status()
    }

    #[tokio::test]
    async fn an_account_stays_locked_through_a_failover() {
        let mut pair = Pair::start(PairOptions::threads()).await;
        let app = app(pair.clerk().await);
        let rival = pair.clerk().await;
        let guard = rival.acquire("account/7").await.expect("it is free");

        pair.kill(pair.leader().await);
        pair.leader().await;
        assert_eq!(send(app.clone()).await, StatusCode::CONFLICT);
        guard.release().await.expect("it was held");
        assert_eq!(send(app).await, StatusCode::OK);
    }

    /// Twice as many requests arrive as the lock can serve, each with the deadline of a layer.
    #[tokio::test]
    async fn under_overload_no_request_runs_into_its_deadline() {
        let pair = Pair::start(PairOptions::threads()).await;
        let app = app(pair.clerk().await);
        let mut arrivals = interval(Duration::from_millis(50));
        let mut requests = JoinSet::new();
        for _ in 0..100 {
            arrivals.tick().await;
            requests.spawn(timeout(Duration::from_secs(3), send(app.clone())));
        }
        let statuses = requests.join_all().await;
        assert!(statuses.iter().all(Result::is_ok), "{statuses:?}");
        assert!(statuses.contains(&Ok(StatusCode::OK)));
        assert!(statuses.contains(&Ok(StatusCode::CONFLICT)));
    }
}
