//! Real programs whose outputs cannot be written: closed, full, blocked, or without a reader. None
//! of their other work may depend on an output.

mod fault;
mod lockc;
mod lockd;
mod names;
