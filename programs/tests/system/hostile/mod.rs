//! Clients that do harm, by mistake or on purpose.

mod corpus;
mod overload;
mod strangers;
