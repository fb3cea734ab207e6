//! The faults that a pair and a cluster have in common.

use crate::clerk::{Clerk, ClerkBuilder};
use crate::transport::Servers;
use crate::types::ServerId;

/// What a [`Pair`](super::Pair) and a `Cluster` can both do, so that one test runs on either.
///
/// A fault is active when its method returns. Wait for its consequences.
///
/// # Panics
///
/// `kill`, `stop`, `wake` and `terminate` panic if the server does not run, and `run` if it does.
/// The async methods panic instead of waiting for more than a minute.
///
/// # Cancel safety
///
/// Safe, except that after a cancelled `terminate` the server ends but still counts as running.
pub trait Faults {
    /// The list of servers for clients.
    fn servers(&self) -> &Servers;

    /// Returns a builder for a client of these servers.
    ///
    /// The default implementation uses real sockets. A type that wraps a pair or a cluster must
    /// forward the call, or it reaches no server in memory.
    fn builder(&self) -> ClerkBuilder {
        Clerk::builder(self.servers().clone())
    }

    /// Connects a new client, by [`Self::builder`].
    ///
    /// # Panics
    ///
    /// If no server accepts it in time.
    fn clerk(&self) -> impl Future<Output = Clerk> + Send {
        let builder = self.builder();
        async { builder.connect().await.expect("a server answers") }
    }

    /// Waits until a server is the primary or leader, and returns it. An unplugged server does not
    /// count.
    fn leader(&self) -> impl Future<Output = ServerId>;

    /// Waits until any one server can be lost.
    fn wait_whole(&self) -> impl Future<Output = ()>;

    /// Starts a server, without waiting until it is ready. Ends [`Self::deafen`].
    fn run(&mut self, server: ServerId);

    /// Kills a server, like `kill -9`. A member of a cluster keeps its data.
    fn kill(&mut self, server: ServerId);

    /// Kills a server, if it runs, and starts it again.
    fn restart(&mut self, server: ServerId);

    /// Pauses a server, like `kill -STOP`. Its connections stay open.
    #[doc(alias = "pause")]
    fn stop(&mut self, server: ServerId);

    /// Continues a paused server.
    #[doc(alias = "resume")]
    fn wake(&mut self, server: ServerId);

    /// Asks a server to stop, like `kill -TERM`, and waits until it has ended. Panics if it fails.
    fn terminate(&mut self, server: ServerId) -> impl Future<Output = ()>;

    /// Makes a server execute requests and lose its replies to clients. It refuses new connections
    /// of clients, and in a pair also of its peer. Existing ones between servers still work.
    #[doc(alias = "drop_replies")]
    fn deafen(&mut self, server: ServerId);

    /// Ends [`Self::deafen`]. Client connections that have lost replies are reset.
    fn undeafen(&mut self, server: ServerId);

    /// Resets the connections of all clients to one server, and refuses new ones until
    /// [`Self::mend_client`]. An [`Uplink`](super::Uplink) cuts one client off from all servers.
    fn cut_client(&self, server: ServerId);

    /// Ends [`Self::cut_client`].
    #[doc(alias = "heal")]
    fn mend_client(&self, server: ServerId);

    /// Takes a server's host off the network, until [`Self::plug`]. The server keeps running, but
    /// nothing passes between it and clients or other servers. No connection is reset or refused,
    /// even if the server is killed, so the others learn of it only by their timeouts.
    ///
    /// # Panics
    ///
    /// The default implementation panics. A pair and a cluster override it. A pair of processes
    /// panics too, unless it runs
    /// [`without_isolation_address`](super::PairOptions::without_isolation_address).
    fn unplug(&self, server: ServerId) {
        panic!("cannot unplug server {server}: this type must implement `Faults::unplug`");
    }

    /// Ends [`Self::unplug`], and no other fault. What was sent meanwhile arrives now, as TCP
    /// retransmits it.
    ///
    /// # Panics
    ///
    /// The default implementation panics. A pair and a cluster override it.
    fn plug(&self, server: ServerId) {
        panic!("cannot plug in server {server}: this type must implement `Faults::plug`");
    }
}

/// Implements [`Faults`] for a type with the field `nodes` and the method `spawn`. The faults are
/// inherent methods too, so that callers need not import the trait. A second argument names a
/// method of its `options` that may refuse `unplug`.
macro_rules! impl_faults {
    ($kit:ty $(, $check_unplug:ident)?) => {
        impl_faults!(
            $kit; kill stop wake deafen undeafen, cut_client mend_client; $($check_unplug)?
        );
    };
    ($kit:ty; $($of_server:ident)*, $($of_front:ident)*; $($check_unplug:ident)?) => {
        /// The methods of [`Faults`].
        impl $kit {
            $(#[doc = concat!("See [`Faults::", stringify!($of_server), "`].")]
            pub fn $of_server(&mut self, server: ServerId) {
                self.nodes[server.index()].$of_server();
            })*

            $(#[doc = concat!("See [`Faults::", stringify!($of_front), "`].")]
            pub fn $of_front(&self, server: ServerId) {
                self.nodes[server.index()].$of_front();
            })*

            /// See [`Faults::builder`].
            pub fn builder(&self) -> crate::clerk::ClerkBuilder {
                crate::clerk::Clerk::builder(self.servers.clone()).network(self.network())
            }

            /// See [`Faults::clerk`].
            ///
            /// # Panics
            ///
            /// If no server accepts it in time.
            ///
            /// # Cancel safety
            ///
            /// Safe.
            pub async fn clerk(&self) -> crate::clerk::Clerk {
                self.expect_fitting_clock();
                self.builder().connect().await.expect("a server answers")
            }

            /// See [`Faults::unplug`].
            pub fn unplug(&self, server: ServerId) {
                $(self.options.$check_unplug();)?
                self.nodes[server.index()].set_unplugged(true, &self.nodes);
            }

            /// See [`Faults::plug`].
            pub fn plug(&self, server: ServerId) {
                self.nodes[server.index()].set_unplugged(false, &self.nodes);
            }

            /// See [`Faults::run`].
            pub fn run(&mut self, server: ServerId) {
                self.nodes[server.index()].prepare_to_run();
                let host = self.spawn(server);
                self.nodes[server.index()].host = Some(host);
            }

            /// See [`Faults::restart`].
            pub fn restart(&mut self, server: ServerId) {
                if self.nodes[server.index()].host.is_some() {
                    self.kill(server);
                }
                self.run(server);
            }

            /// See [`Faults::terminate`].
            ///
            /// # Cancel safety
            ///
            /// The server still ends, but counts as running here.
            pub async fn terminate(&mut self, server: ServerId) {
                self.nodes[server.index()].terminate();
                self.nodes[server.index()].wait_ended().await;
            }
        }

        impl Faults for $kit {
            $(fn $of_server(&mut self, server: ServerId) { self.$of_server(server) })*
            $(fn $of_front(&self, server: ServerId) { self.$of_front(server) })*
            fn unplug(&self, server: ServerId) { self.unplug(server) }
            fn plug(&self, server: ServerId) { self.plug(server) }
            fn builder(&self) -> crate::clerk::ClerkBuilder { self.builder() }
            async fn clerk(&self) -> crate::clerk::Clerk { self.clerk().await }
            fn run(&mut self, server: ServerId) { self.run(server) }
            fn restart(&mut self, server: ServerId) { self.restart(server) }
            async fn terminate(&mut self, server: ServerId) { self.terminate(server).await }
            fn servers(&self) -> &crate::transport::Servers { self.servers() }
            async fn leader(&self) -> ServerId { self.leader().await }
            async fn wait_whole(&self) { self.wait_whole().await }
        }
    };
}

pub(super) use impl_faults;
