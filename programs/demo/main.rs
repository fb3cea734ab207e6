//! The demo of `lockd`, without the clusters, TLS and HTTP that make `lockd` slow to compile.

#[path = "../src/lockd/demo/scenario.rs"]
mod scenario;

use std::env;
use std::error::Error;
use std::io::{self, Write as _};
use std::process::ExitCode;

use lockservice::{Server, ServerId};

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let ended = match arguments[..] {
        [] => scenario::run(async |line: String| Ok(write!(io::stdout(), "{line}")?)).await,
        ["primary", "--servers", servers] => serve(ServerId::A, servers).await,
        ["backup", "--servers", servers] => serve(ServerId::B, servers).await,
        _ => Err("expected no arguments".into()),
    };
    if let Err(error) = ended {
        eprintln!("the demo failed: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Runs one server of the pair, until the demo kills it or is gone itself.
async fn serve(id: ServerId, servers: &str) -> Result<(), Box<dyn Error>> {
    let end_of_input = async {
        let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await;
    };
    let server = Server::builder(servers.parse()?, id).bind().await?;
    Ok(server.run(end_of_input).await?)
}
