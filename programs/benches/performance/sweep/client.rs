//! One client of any interface.

use std::path::Path;

use super::Run;
use super::features::{Feature, LOCK, names};
use super::http::HttpClient;
use super::interface::{Interface, Mode};
use super::lines::LineClient;
use super::rust::RustClient;
use crate::deployment::Deployment;

pub(super) enum Client {
    Rust(RustClient),
    Lines(Box<LineClient>),
    Http(HttpClient),
}

impl Client {
    /// Connects, and makes the first calls, which open a session.
    pub(super) async fn start(
        interface: Interface,
        deployment: &Deployment,
        run: &Run<'_>,
    ) -> Self {
        let python: &Path = &run.options.python;
        let mut client = match interface {
            Interface::Rust => Self::Rust(RustClient::new(deployment.clerk().await)),
            Interface::Http => Self::Http(HttpClient::connect(deployment).await),
            _ => Self::Lines(Box::new(
                LineClient::start(interface, deployment, python).await,
            )),
        };
        client.acquire("first", Mode::Exclusive).await;
        client.release("first").await;
        client
    }

    pub(super) async fn acquire(&mut self, name: &str, mode: Mode) {
        match self {
            Self::Rust(it) => it.acquire(name, mode).await,
            Self::Lines(it) => it.acquire(name, mode).await,
            Self::Http(it) => it.acquire(name, mode).await,
        }
    }

    /// Releases the newest hold, which is one of the lock `name`.
    pub(super) async fn release(&mut self, name: &str) {
        match self {
            Self::Rust(it) => it.release().await,
            Self::Lines(it) => it.release(name).await,
            Self::Http(it) => it.release(name).await,
        }
    }

    /// Uses a feature with `size` items. Returns false if the interface lacks the feature.
    pub(super) async fn run(&mut self, feature: Feature, size: usize) -> bool {
        let (names, mode): (Vec<_>, _) = match (feature, &mut *self) {
            (Feature::Hold, _) => (names(size).collect(), Mode::Exclusive),
            (Feature::Share, _) => (vec![LOCK.to_owned(); size], Mode::Shared),
            (_, Self::Rust(it)) => return Box::pin(it.run(feature, size)).await,
            (_, Self::Lines(it)) => return it.run(feature, size).await,
            (_, Self::Http(it)) => return it.run(feature, size).await,
        };
        for name in &names {
            self.acquire(name, mode).await;
        }
        for name in names.iter().rev() {
            self.release(name).await;
        }
        true
    }
}
