//! Tests of the core, one step at a time.

mod cut;
mod edges;
mod explore;
mod limits;
mod obstacles;
mod reconcile;
mod retained;
mod retire;
mod scenarios;
mod sessions;
mod traces;
mod world;

pub(super) use explore::Names;

use crate::types::ServerId;

const A: ServerId = ServerId::A;
const B: ServerId = ServerId::B;
