//! Makes a TLS configuration of its own, as other clients do, and then takes a lock over TLS.

use std::error::Error;

use lockservice::ClerkBuilder;
use rustls::{ClientConfig, RootCertStore};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    // This panics if the features of rustls enable two providers.
    #[expect(deprecated, reason = "the clients of other crates call it")]
    let builder = ClientConfig::builder().with_root_certificates(RootCertStore::empty());
    let _own = builder.with_no_client_auth();

    let builder = ClerkBuilder::from_env().map_err(|error| error.to_string())?;
    let clerk = builder.connect().await?;
    let token = clerk.with_guard("x", async |guard| guard.token()).await?;
    println!("token {token}");
    Ok(())
}
