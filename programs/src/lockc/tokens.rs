//! `lockc raise-tokens`.

use std::time::SystemTime;

use super::conclude;
use super::lazy_client::LazyClient;
use super::survey::{Wait, survey};
use crate::exit::{Exit, complain};
use lockservice::internals::server::TokenLead;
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
    if raised.is_ok() {
        warn_of_lead(&client, above).await;
    }
    conclude(client, raised, async |()| Exit::Yes).await
}

/// Warns if tokens are ahead of the clock, by this command or from before.
async fn warn_of_lead(client: &LazyClient, above: Token) {
    let reports = survey(&client.cluster, client.timeout, Wait::Briefly).await;
    let reported = reports
        .into_iter()
        .filter_map(|it| it.status.ok()?.highest_token);
    let highest = reported.fold(above, Token::max);
    if let Some(lead) = TokenLead::of(highest, SystemTime::now()) {
        complain("lockc", &format!("warning: {lead}"));
    }
}
