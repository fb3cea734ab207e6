//! The procedures of the manual's part "Operate", each beside a holder, a fenced resource and the
//! records of jobs.

mod application;
mod certificates;
mod maintenance;
mod recovery;
mod site;
