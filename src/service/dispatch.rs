//! Converts between the methods of [`LockService`] and requests as data.
//!
//! Clients turn a [`Request`] into a method's message, and the response into an [`Answer`]. A
//! server turns the message back, and hands the request to its [`RequestHandler`].

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::join_all;
use tarpc::context::Context;
use tarpc::trace;

use super::{
    AcquireOptions, Acquired, Answer, Answers, CallId, Cursor, Detailed, Extensible, FoundEntry,
    Holdings, InView, LockInfo, LockService, LockServiceRequest, LockServiceResponse,
    Notifications, Opened, Page, Refusal, Request, Revision, ServerStatus, SessionTerms, Verb,
    sole_answer,
};
use crate::types::{ClientId, LockName, Retention, Seq, SessionId, Token, View};

/// Answers the requests of clients.
pub trait RequestHandler: Clone + Send + Sync {
    /// Answers a request, which is part of `trace`.
    fn handle(
        &self,
        trace: trace::Context,
        request: Request,
    ) -> impl Future<Output = Result<Answer, Refusal>> + Send;

    /// Answers the requests of a batch.
    fn handle_batch(
        &self,
        trace: trace::Context,
        requests: Vec<Request>,
    ) -> impl Future<Output = Answers> + Send {
        join_all(requests.into_iter().map(move |it| self.handle(trace, it)))
    }

    /// Returns how this server sees itself and its peer.
    fn status(&self) -> impl Future<Output = Box<ServerStatus>> + Send;
}

/// Implements [`LockService`] with a [`RequestHandler`].
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Dispatch<H>(pub H);

impl<H: RequestHandler> Dispatch<H> {
    fn ask<T: TryFrom<Answer, Error = Refusal>>(
        &self,
        context: Context,
        request: Request,
    ) -> impl Future<Output = Result<T, Refusal>> + Send {
        // `ask` is not an `async fn`, because the future would then store the request twice.
        self.0
            .handle(context.trace_context, request)
            .map(|answer| answer?.try_into())
    }
}

impl<H: RequestHandler> LockService for Dispatch<H> {
    async fn open_session(
        self,
        context: Context,
        client: ClientId,
        session: Option<Arc<SessionTerms>>,
    ) -> Result<Opened, Refusal> {
        let terms = session;
        self.ask(context, Request::OpenSession { client, terms })
            .await
    }

    async fn lock(self, context: Context, id: CallId, name: String) -> Result<bool, Refusal> {
        self.ask(context, call(id, Verb::Lock, name)?).await
    }

    async fn unlock(self, context: Context, id: CallId, name: String) -> Result<bool, Refusal> {
        self.ask(context, call(id, Verb::Unlock, name)?).await
    }

    async fn acquire(
        self,
        context: Context,
        id: CallId,
        name: String,
        options: AcquireOptions,
    ) -> Result<Acquired, Refusal> {
        let name = LockName::new(name)?;
        self.ask(context, Request::Acquire { id, name, options })
            .await
    }

    async fn release(self, context: Context, id: CallId, acquired: Seq) -> Result<bool, Refusal> {
        self.ask(context, Request::Release { id, acquired }).await
    }

    async fn retain(
        self,
        context: Context,
        id: CallId,
        acquired: Seq,
        retention: Retention,
    ) -> Result<bool, Refusal> {
        let request = Request::Retain {
            id,
            acquired,
            retention,
        };
        self.ask(context, request).await
    }

    async fn break_lock(
        self,
        context: Context,
        id: CallId,
        name: String,
        token: Token,
        reason: String,
    ) -> Result<bool, Refusal> {
        let request = Request::Break {
            id,
            name: LockName::new(name)?,
            token,
            reason,
            address: None,
        };
        self.ask(context, request).await
    }

    async fn show(self, context: Context, name: String) -> Result<Box<LockInfo>, Refusal> {
        let name = LockName::new(name)?;
        self.ask(context, Request::Show { name }.unbatched()).await
    }

    async fn list(
        self,
        context: Context,
        prefix: String,
        from: Cursor,
    ) -> Result<Box<Page>, Refusal> {
        let request = Request::List {
            prefix,
            from,
            visible: None,
        };
        self.ask(context, request).await
    }

    async fn poll(
        self,
        context: Context,
        client: ClientId,
        session: SessionId,
        since: Revision,
        view: View,
    ) -> Result<Box<InView<Notifications>>, Refusal> {
        let request = Request::Poll {
            client,
            session,
            since,
            view,
        };
        self.ask(context, request).await
    }

    async fn holdings(
        self,
        context: Context,
        client: ClientId,
        session: SessionId,
        from: Seq,
    ) -> Result<Box<InView<Holdings>>, Refusal> {
        let request = Request::Holdings {
            client,
            session,
            from,
        };
        self.ask(context, request).await
    }

    async fn keep_alive(
        self,
        context: Context,
        client: ClientId,
        session: SessionId,
    ) -> Result<(), Refusal> {
        self.ask(context, Request::KeepAlive { client, session })
            .await
    }

    async fn close_session(
        self,
        context: Context,
        client: ClientId,
        session: SessionId,
    ) -> Result<(), Refusal> {
        self.ask(context, Request::CloseSession { client, session })
            .await
    }

    async fn find_entry(
        self,
        context: Context,
        client: ClientId,
        session: SessionId,
        name: String,
    ) -> Result<Box<InView<FoundEntry>>, Refusal> {
        let request = Request::FindEntry {
            client,
            session,
            name: LockName::new(name)?,
        };
        self.ask(context, request).await
    }

    async fn batch(self, context: Context, requests: Vec<Request>) -> Detailed<Answers> {
        Detailed(self.0.handle_batch(context.trace_context, requests).await)
    }

    async fn status(self, _: Context) -> Extensible<ServerStatus> {
        Extensible(self.0.status().await)
    }
}

fn call(id: CallId, verb: Verb, name: String) -> Result<Request, Refusal> {
    let name = LockName::new(name)?;
    Ok(Request::Call { id, verb, name })
}

impl From<Request> for LockServiceRequest {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the trait gets no more methods"
    )]
    fn from(request: Request) -> Self {
        match request {
            Request::OpenSession { client, terms } => Self::OpenSession {
                client,
                session: terms,
            },
            Request::Call { id, verb, name } => {
                let name = name.as_str().to_owned();
                match verb {
                    Verb::Lock => Self::Lock { id, name },
                    Verb::Unlock => Self::Unlock { id, name },
                }
            }
            Request::Acquire { id, name, options } => Self::Acquire {
                id,
                name: name.as_str().to_owned(),
                options,
            },
            Request::Release { id, acquired } => Self::Release { id, acquired },
            Request::Retain {
                id,
                acquired,
                retention,
            } => Self::Retain {
                id,
                acquired,
                retention,
            },
            // The address is not sent: the server that accepted the connection fills it in.
            Request::Break {
                id,
                name,
                token,
                reason,
                address: _,
            } => Self::BreakLock {
                id,
                name: name.as_str().to_owned(),
                token,
                reason,
            },
            Request::Show { name } | Request::ShowWithoutAttributes { name } => Self::Show {
                name: name.as_str().to_owned(),
            },
            // `visible` is not sent: the client's server fills it in from its access policy.
            Request::List {
                prefix,
                from,
                visible: _,
            } => Self::List { prefix, from },
            Request::Poll {
                client,
                session,
                since,
                view,
            } => Self::Poll {
                client,
                session,
                since,
                view,
            },
            Request::Holdings {
                client,
                session,
                from,
            } => Self::Holdings {
                client,
                session,
                from,
            },
            Request::FindEntry {
                client,
                session,
                name,
            } => Self::FindEntry {
                client,
                session,
                name: name.as_str().to_owned(),
            },
            Request::KeepAlive { client, session } => Self::KeepAlive { client, session },
            Request::CloseSession { client, session } => Self::CloseSession { client, session },
            // Requests of later protocol versions have no method of their own, and travel as a
            // batch of one.
            request => Self::Batch {
                requests: vec![request],
            },
        }
    }
}

impl LockServiceResponse {
    /// Returns the answer to a [`Request`].
    ///
    /// # Panics
    ///
    /// If it is the response to `status`, for which there is no [`Request`].
    pub(crate) fn into_answer(self) -> Result<Answer, Refusal> {
        match self {
            Self::OpenSession(opened) => opened.map(Answer::Opened),
            Self::Lock(done)
            | Self::Unlock(done)
            | Self::Release(done)
            | Self::Retain(done)
            | Self::BreakLock(done) => done.map(Answer::Call),
            Self::Acquire(acquired) => acquired.map(Answer::Acquired),
            Self::Show(lock) => lock.map(Answer::Lock),
            Self::List(page) => page.map(Answer::Page),
            Self::Poll(notifications) => notifications.map(Answer::Notifications),
            Self::Holdings(holdings) => holdings.map(Answer::Holdings),
            Self::FindEntry(entry) => entry.map(Answer::Entry),
            Self::KeepAlive(done) | Self::CloseSession(done) => done.map(|()| Answer::Done),
            Self::Batch(answers) => sole_answer(answers.0),
            Self::Status(_) => unreachable!("no `Request` asks for the status"),
        }
    }
}

/// Implements the conversion of an [`Answer`] to what a method returns.
macro_rules! returned {
    ($($returned:ty: $($answer:pat => $value:expr);+,)*) => {$(
        impl TryFrom<Answer> for $returned {
            type Error = Refusal;

            fn try_from(answer: Answer) -> Result<Self, Refusal> {
                match answer {
                    $($answer => Ok($value),)+
                    _ => Err(Refusal::Internal),
                }
            }
        }
    )*};
}

returned! {
    Opened: Answer::Opened(opened) => opened,
    bool: Answer::Call(done) => done,
    Acquired: Answer::Acquired(acquired) => acquired,
    Box<LockInfo>: Answer::Lock(lock) => lock,
    Box<Page>: Answer::Page(page) | Answer::Found(page) => page,
    Box<InView<Notifications>>: Answer::Notifications(notifications) => notifications,
    Box<InView<Holdings>>: Answer::Holdings(holdings) => holdings,
    Box<InView<FoundEntry>>: Answer::Entry(entry) => entry,
    Box<super::Updates>: Answer::Updates(updates) => updates,
    Option<LockName>: Answer::Name(name) => name,
    Box<super::HistoryPage>: Answer::History(page) => page;
        Answer::NotedHistory(page, kinds) => page.with_kinds(kinds).into(),
    Option<Box<Holdings>>: Answer::Grants(page) => page,
    (): Answer::Done => (),
}

#[cfg(test)]
pub(super) mod tests;
