//! `lockc raise-tokens`.

use super::conclude;
use super::lazy_client::LazyClient;
use crate::exit::Exit;
use lockservice::types::Token;

/// Why a text is not a number above which tokens can be raised.
#[derive(Debug, thiserror::Error)]
#[error(
    "expected a whole number up to {}, so that tokens stay exact in JSON",
    Token::MAX_RAISED
)]
pub(super) struct FloorError;

pub(super) fn floor(text: &str) -> Result<Token, FloorError> {
    let token = text.trim().parse().ok().map(Token::new);
    token
        .filter(|it| *it <= Token::MAX_RAISED)
        .ok_or(FloorError)
}

pub(super) async fn raise(mut client: LazyClient, above: Token) -> Exit {
    let raised = client
        .ask(async |clerk| clerk.raise_tokens(above).await)
        .await;
    conclude(client, raised, async |()| Exit::Yes).await
}
