//! The processes of a run, and the routes between them.

use std::cell::{Cell, RefCell};
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use futures::future::try_join_all;
use lockservice::Clerk;
use lockservice::testkit::Proxy;
use lockservice::transport::Addr;
use lockservice_test_support::deployment::{Deployment, Engine};
use lockservice_test_support::wait::Verdict;

use crate::clients::{self, Driver, Recorder};
use crate::history::{Client, Disturbance, Effect, History, Span};
use crate::nginx::Nginx;
use crate::protocol::{RUNNING, Time};
use crate::servers::{self, CLIENT};
use crate::settings::Settings;
use crate::ways::Language;

pub(crate) struct Stage {
    /// The rival, and then two clients of each language: a direct one, and one behind proxies.
    pub(crate) drivers: Vec<Driver>,
    /// A client of each library that makes no request for most of the run.
    pub(crate) quiet: Vec<Driver>,
    /// A client of each library whose program ends early in the run.
    pub(crate) ending: Vec<Driver>,
    /// The test's own client. It has proxies too, so that the controls notice if those are slow.
    pub(crate) clerk: Clerk,
    _proxies: Vec<Proxy>,
    pub(crate) nginx: Option<Nginx>,
    pub(crate) servers: Deployment,
    pub(crate) recorder: Rc<Recorder>,
    /// The faults so far, for the reader of a failure.
    pub(crate) journal: RefCell<Vec<String>>,
    names: Cell<u64>,
    pub(crate) dir: PathBuf,
}

impl Stage {
    pub(crate) async fn start(
        engine: Engine,
        seed: u64,
        settings: &Settings,
        dir: &Path,
    ) -> Verdict<Self> {
        fs::write(dir.join(RUNNING), "")?;
        if settings.languages.contains(&Language::Node) {
            clients::install_node_driver(&settings.node_package, dir)?;
        }
        let old = settings.old_servers(seed);
        let programs = old.as_ref().unwrap_or(&settings.programs);
        let servers = servers::start(engine, settings.has_tls(seed), programs, dir).await?;
        let (proxies, addresses) = proxies_for(&servers.ports.rpc).await?;
        let history = History {
            is_pair: engine == Engine::Pair,
            ..History::default()
        };
        let mut stage = Self {
            drivers: Vec::new(),
            quiet: Vec::new(),
            ending: Vec::new(),
            clerk: servers.client(CLIENT, &addresses)?.connect_lazily()?,
            _proxies: proxies,
            nginx: None,
            servers,
            recorder: Rc::new(Recorder::new(history)),
            journal: RefCell::default(),
            names: Cell::new(0),
            dir: dir.to_owned(),
        };
        let rival = stage.start_driver(Language::Rust, false, settings).await?;
        stage.drivers.push(rival);
        if settings.has_nginx(seed) {
            stage.nginx = Some(Nginx::start(&stage.servers, dir).await?);
        }
        for &language in &settings.languages {
            for is_proxied in [false, true] {
                let subject = stage.start_driver(language, is_proxied, settings).await?;
                stage.drivers.push(subject);
            }
        }
        // Each `lockc` ends with its request, so it is never quiet, and leaves nothing pending.
        for &language in settings
            .languages
            .iter()
            .filter(|it| **it != Language::Lockc)
        {
            let quiet = stage.start_driver(language, false, settings).await?;
            stage.quiet.push(quiet);
            let ending = stage.start_driver(language, true, settings).await?;
            stage.ending.push(ending);
        }
        Ok(stage)
    }

    async fn start_driver(
        &self,
        language: Language,
        is_proxied: bool,
        settings: &Settings,
    ) -> Verdict<Driver> {
        let ports = self
            .nginx
            .as_ref()
            .map_or(&self.servers.ports, |it| &it.ports);
        let direct = if language == Language::Node {
            &ports.http
        } else {
            &ports.rpc
        };
        let (proxies, addresses) = if is_proxied {
            proxies_for(direct).await?
        } else {
            (Vec::new(), direct.clone())
        };
        let client = Client {
            index: self.drivers.len() + self.quiet.len() + self.ending.len(),
            language,
        };
        let mut command = clients::command(client, settings, &self.dir)?;
        command.envs(
            self.servers
                .variables(CLIENT, &addresses, &addresses, !is_proxied),
        );
        Driver::start(client, command, proxies, Rc::clone(&self.recorder))
    }

    /// A Rust client that competes with the others by plain guards. No fault is aimed at it.
    pub(crate) fn rival(&self) -> &Driver {
        &self.drivers[0]
    }

    /// The clients under test.
    pub(crate) fn subjects(&self) -> &[Driver] {
        &self.drivers[1..]
    }

    pub(crate) fn direct_subjects(&self) -> impl Iterator<Item = &Driver> {
        self.subjects().iter().filter(|it| it.proxies.is_empty())
    }

    pub(crate) fn proxied_subjects(&self) -> impl Iterator<Item = &Driver> {
        self.subjects().iter().filter(|it| !it.proxies.is_empty())
    }

    pub(crate) fn fresh_name(&self, prefix: &str) -> String {
        self.names.set(self.names.get() + 1);
        format!("{prefix}/{}", self.names.get())
    }

    pub(crate) fn now(&self) -> Time {
        self.recorder.now()
    }

    /// Records an effect that began at `from`, and ends now.
    pub(crate) fn record(&self, from: Time, effect: Effect) {
        let span = Span::new(from, self.now());
        self.recorder
            .history
            .borrow_mut()
            .disturbances
            .push(Disturbance { span, effect });
    }

    pub(crate) fn end_all_work(&self) -> Verdict {
        Ok(fs::remove_file(self.dir.join(RUNNING))?)
    }
}

async fn proxies_for(servers: &[Addr]) -> Verdict<(Vec<Proxy>, Vec<Addr>)> {
    let proxies = try_join_all(servers.iter().cloned().map(Proxy::start)).await?;
    let addresses = proxies.iter().map(|it| it.addr().clone()).collect();
    Ok((proxies, addresses))
}
