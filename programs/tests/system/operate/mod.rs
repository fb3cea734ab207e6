//! The procedures of the manual's part "Operate", each beside a holder, a fenced resource and the
//! records of jobs.

mod application;
mod backup;
mod certificates;
mod import;
mod maintenance;
mod recovery;
mod refusals;
mod restore;
mod scene;
mod site;
mod two_clusters;
