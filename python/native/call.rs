//! An operation that runs on the runtime while Python waits for a file descriptor.

use std::mem;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use lockservice::internals::poison::locked;
use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use crate::failure::Failure;
use crate::mailbox::Mailbox;
use crate::process::{CLEANUP_TIMEOUT, Local, Process};
use crate::stop::{StopFlag, stopped};

type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A result that has yet to become a Python object. Dropping it releases a lock in it.
type Output = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// Tells Python the keys of the calls that have ended.
#[pyclass(frozen, module = "lockservice._native")]
pub(crate) struct Bell(Local<Arc<Mailbox<u64>>>);

#[pymethods]
impl Bell {
    #[new]
    fn new() -> PyResult<Self> {
        // The mailbox needs no limit, because each call posts only once.
        Ok(Self(Local::new(Arc::new(Mailbox::new(usize::MAX)?))))
    }

    fn fileno(&self) -> PyResult<RawFd> {
        Ok(self.0.get()?.fileno())
    }

    fn take(&self) -> PyResult<Vec<u64>> {
        Ok(self.0.get()?.take())
    }
}

/// Posts the key of a call to its bell on drop, so that Python wakes even if the task panics.
struct Ring(Arc<Mailbox<u64>>, u64);

impl Drop for Ring {
    fn drop(&mut self) {
        self.0.post(self.1);
    }
}

#[derive(Default)]
enum Stage {
    Ready(Work<Output>),
    Started(JoinHandle<()>, oneshot::Receiver<Output>),
    #[default]
    Over,
}

/// An operation. Dropping it cancels it.
#[pyclass(frozen, generic, module = "lockservice._native")]
pub(crate) struct Call {
    stage: Local<Mutex<Stage>>,
    cleanup: Local<Mutex<Option<Work<()>>>>,
}

impl Call {
    pub(crate) fn new<T>(work: impl Future<Output = Result<T, Failure>> + Send + 'static) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let work = Box::pin(async {
            let result = work.await;
            Box::new(|py: Python<'_>| result?.into_py_any(py)) as Output
        });
        Self {
            stage: Local::new(Mutex::new(Stage::Ready(work))),
            cleanup: Local::new(Mutex::new(None)),
        }
    }

    /// Starts `work` at once, and never cancels it. A cancelled call waits for `work`, and then
    /// runs `cleanup`.
    pub(crate) fn detached(
        py: Python<'_>,
        work: impl Future<Output = Result<(), Failure>> + Send + 'static,
        cleanup: impl Future<Output = ()> + Send + 'static,
    ) -> PyResult<Self> {
        let (reply, result) = oneshot::channel();
        let task = Process::current(py)?.runtime.spawn(async {
            let _ = reply.send(work.await);
        });
        let call = Self::new(async { result.await.map_err(|_| no_result())? });
        Ok(call.on_cancel(async {
            let _ = task.await;
            cleanup.await;
        }))
    }

    /// Runs `cleanup` after the call was cancelled, and its result dropped.
    pub(crate) fn on_cancel(mut self, cleanup: impl Future<Output = ()> + Send + 'static) -> Self {
        self.cleanup = Local::new(Mutex::new(Some(Box::pin(cleanup))));
        self
    }

    /// Makes the call fail once `stop` is set, even if it has a result that Python has yet to take.
    /// Otherwise a job whose grant waits for the GIL or a busy event loop would still begin.
    pub(crate) fn until(self, stop: StopFlag) -> PyResult<Self> {
        let work = self.take_work()?;
        *locked(self.stage.get()?) = Stage::Ready(Box::pin(async {
            let output = stop.run(work).await;
            Box::new(move |py: Python<'_>| match output {
                Some(output) if !stop.is_set() => output(py),
                _ => Err(stopped().into()),
            }) as Output
        }));
        Ok(self)
    }

    fn take_work(&self) -> Result<Work<Output>, Failure> {
        let Stage::Ready(work) = self.take()? else {
            return Err(Failure::new("LockError", "the call was started before"));
        };
        Ok(work)
    }

    fn take(&self) -> Result<Stage, Failure> {
        Ok(mem::take(&mut locked(self.stage.get()?)))
    }

    /// Cancels the call, and starts its cleanup if it has one. `keep` is dropped after that.
    fn clean_up(&self, keep: impl Send + 'static) -> Option<JoinHandle<()>> {
        let task = match self.take().ok()? {
            Stage::Started(task, _) => Some(task),
            Stage::Ready(_) | Stage::Over => None,
        };
        let cleanup = locked(self.cleanup.get().ok()?).take()?;
        Some(Process::running()?.runtime.spawn(async {
            if let Some(task) = task {
                let _ = task.await;
            }
            cleanup.await;
            drop(keep);
        }))
    }
}

#[pymethods]
impl Call {
    /// Runs the call, and then posts `key` to `bell`.
    fn start(&self, py: Python<'_>, bell: &Bell, key: u64) -> PyResult<()> {
        let ring = Ring(bell.0.get()?.clone(), key);
        let work = self.take_work()?;
        let (mut reply, output) = oneshot::channel();
        let task = Process::current(py)?.runtime.spawn(async move {
            let _ring = ring;
            tokio::select! {
                biased;
                () = reply.closed() => {}
                output = work => drop(reply.send(output)),
            }
        });
        *locked(self.stage.get()?) = Stage::Started(task, output);
        Ok(())
    }

    /// Runs `companions` too, for no longer than this call, and ignores their results. None of the
    /// calls may have started.
    fn attach(&self, companions: Vec<Py<Self>>) -> PyResult<()> {
        let work = self.take_work()?;
        let companions = companions.into_iter().map(|it| it.get().take_work());
        let companions = companions.collect::<Result<Vec<_>, _>>()?;
        *locked(self.stage.get()?) = Stage::Ready(Box::pin(async move {
            let _running: JoinSet<_> = companions.into_iter().collect();
            work.await
        }));
        Ok(())
    }

    /// Returns or raises the result of a call that has posted its key.
    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        if let Stage::Started(_, mut output) = self.take()?
            && let Ok(output) = output.try_recv()
        {
            return output(py);
        }
        Err(no_result().into())
    }

    /// Cancels the call at once. If it has a cleanup, returns a call that waits for the cleanup.
    fn cancel(&self) -> Option<Self> {
        let cleaned = self.clean_up(())?;
        Some(Self::new(async {
            Ok(timeout(CLEANUP_TIMEOUT, cleaned).await.is_ok())
        }))
    }

    /// Cancels the call for a caller that cannot wait. The exit waits for the cleanup instead.
    fn abandon(&self) {
        self.clean_up(Process::running().map(|it| it.unawaited.subscribe()));
    }
}

fn no_result() -> Failure {
    Failure::new("LockError", "internal error: the call has no result")
}
