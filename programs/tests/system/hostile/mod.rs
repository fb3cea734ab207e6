//! Clients that do harm, by mistake or on purpose.

mod overload;
mod strangers;
