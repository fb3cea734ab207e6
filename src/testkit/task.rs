//! A server on its own thread and runtime in this process, which can be killed and paused.
//!
//! The thread polls a single future, which reads commands before it lets the server run. So a
//! server that is killed while paused does not run again. A paused server keeps its connections
//! open and does nothing, like a stopped process.

use std::fmt;
use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};

use crate::server::{Server, ServerConfig};

/// A command to a running server.
#[derive(Debug)]
enum Command {
    Kill,
    /// Confirms that it is paused, and waits for the next command.
    Pause(SyncSender<()>, Receiver<Next>),
}

#[derive(Debug)]
enum Next {
    Continue,
    Die,
}

/// A server that runs or has ended. Dropping it kills it.
#[must_use = "the server is killed once this is dropped"]
pub(super) struct Task {
    commands: mpsc::Sender<Command>,
    /// Asks for a graceful end.
    shutdown: Option<oneshot::Sender<()>>,
    paused: Option<SyncSender<Next>>,
    thread: Option<JoinHandle<()>>,
}

impl Task {
    /// Runs the future that `serve` returns. Its argument resolves when the server must stop.
    pub(super) fn start<S, F>(name: String, serve: S) -> io::Result<Self>
    where
        S: FnOnce(oneshot::Receiver<()>) -> F + Send + 'static,
        F: Future<Output = ()>,
    {
        let (commands, received) = mpsc::channel(1);
        let (shutdown, stop) = oneshot::channel();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name(name).spawn(move || {
            runtime.block_on(live(received, serve(stop)));
            // Dropping the runtime closes the sockets of all its tasks.
            drop(runtime);
        })?;
        Ok(Self {
            commands,
            shutdown: Some(shutdown),
            paused: None,
            thread: Some(thread),
        })
    }

    /// Kills it. It has ended when this returns.
    pub(super) fn kill(&mut self) {
        match self.paused.take() {
            Some(next) => drop(next.send(Next::Die)),
            // Here and in the methods below, a failed send means that the server has ended.
            None => drop(self.commands.try_send(Command::Kill)),
        }
        self.join();
    }

    /// Pauses it. It is paused when this returns.
    pub(super) fn stop(&mut self) {
        if self.paused.is_some() {
            return;
        }
        let (confirm, confirmed) = sync_channel(1);
        let (next, received) = sync_channel(1);
        if self
            .commands
            .try_send(Command::Pause(confirm, received))
            .is_ok()
            && confirmed.recv().is_ok()
        {
            self.paused = Some(next);
        }
    }

    /// Continues it.
    pub(super) fn wake(&mut self) {
        if let Some(next) = self.paused.take() {
            let _ = next.send(Next::Continue);
        }
    }

    /// Asks it to stop.
    pub(super) fn terminate(&mut self) {
        if let Some(shutdown) = self.shutdown.take() {
            let _ = shutdown.send(());
        }
    }

    /// Whether it has ended.
    pub(super) fn is_over(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    fn join(&mut self) {
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
            && !std::thread::panicking()
        {
            panic!("the server panicked");
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.kill();
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task")
            .field("over", &self.is_over())
            .field("paused", &self.paused.is_some())
            .finish_non_exhaustive()
    }
}

/// Runs a server of a pair until `stop` completes.
pub(super) async fn serve(config: ServerConfig, stop: impl Future<Output = ()>) {
    let server = Server::bind(config).await.expect("the address is reserved");
    server.run(stop).await.expect("a server does not fail");
}

/// Runs `server` until it ends or is killed.
async fn live(mut commands: mpsc::Receiver<Command>, server: impl Future<Output = ()>) {
    tokio::pin!(server);
    loop {
        tokio::select! {
            biased;
            command = commands.recv() => match command {
                Some(Command::Pause(confirm, next)) => {
                    // The receiver is gone if the test has panicked.
                    let _ = confirm.send(());
                    match next.recv() {
                        Ok(Next::Continue) => {}
                        Ok(Next::Die) | Err(_) => return,
                    }
                }
                Some(Command::Kill) | None => return,
            },
            () = &mut server => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::testkit::wait_until;

    const SOON: Duration = Duration::from_secs(10);

    /// Returns a server that counts in a separate task, and its counter.
    fn counter() -> (Task, Arc<AtomicU64>) {
        let count = Arc::new(AtomicU64::new(0));
        let seen = Arc::clone(&count);
        let task = Task::start("counter".to_owned(), move |stop| async move {
            let counting = tokio::spawn(async move {
                loop {
                    count.fetch_add(1, Ordering::SeqCst);
                    tokio::task::yield_now().await;
                }
            });
            let _ = stop.await;
            counting.abort();
        });
        (task.expect("a thread"), seen)
    }

    async fn counts_on(count: &AtomicU64) {
        let before = count.load(Ordering::SeqCst);
        wait_until("it counts on", SOON, async || {
            count.load(Ordering::SeqCst) > before
        })
        .await;
    }

    #[tokio::test]
    async fn a_killed_server_does_nothing_more() {
        let (mut task, count) = counter();
        counts_on(&count).await;
        task.kill();
        assert!(task.is_over());
        assert_eq!(Arc::strong_count(&count), 1, "its tasks are gone");
        task.kill();
        task.stop();
        task.wake();
    }

    #[tokio::test]
    async fn a_paused_server_does_nothing_until_it_is_woken() {
        let (mut task, count) = counter();
        for _ in 0..20 {
            counts_on(&count).await;
            task.stop();
            task.stop();
            let hung = count.load(Ordering::SeqCst);
            std::thread::yield_now();
            assert_eq!(count.load(Ordering::SeqCst), hung);
            task.wake();
        }
        counts_on(&count).await;
    }

    #[tokio::test]
    async fn a_paused_server_that_is_killed_does_not_run_again() {
        let (mut task, count) = counter();
        counts_on(&count).await;
        task.stop();
        let hung = count.load(Ordering::SeqCst);
        task.kill();
        assert_eq!(count.load(Ordering::SeqCst), hung);
    }

    #[tokio::test]
    async fn a_server_that_is_asked_to_stop_ends_by_itself() {
        let (mut task, count) = counter();
        counts_on(&count).await;
        assert!(!task.is_over());
        task.terminate();
        wait_until("its end", SOON, async || task.is_over()).await;
    }

    #[tokio::test]
    #[should_panic(expected = "the server panicked")]
    async fn a_server_that_panics_fails_the_test() {
        let task = Task::start("broken".to_owned(), |_| async { panic!("a bug") });
        let mut task = task.expect("a thread");
        wait_until("its end", SOON, async || task.is_over()).await;
        task.kill();
    }
}
