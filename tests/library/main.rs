//! Tests of the library through its API, with the servers in this process. They are one binary, as
//! cargo runs one binary after the other, and these tests wait most of the time.

#[cfg(unix)]
mod access;
mod alone;
mod at_most;
mod balancer;
mod blocking;
mod debug;
mod demand;
mod distance;
mod drain;
mod fence;
#[cfg(target_os = "linux")]
mod file_calls;
mod isolation_address;
mod job_outages;
mod job_recipes;
mod leader_example;
mod majority;
mod manual_advice;
mod memory_kit;
mod missing_links;
mod mutex;
mod names;
mod overload;
mod owned;
mod partitions;
mod ping;
mod read_index;
mod recording;
mod round_trips;
#[cfg(unix)]
mod shards_example;
mod short_calls;
#[cfg(unix)]
mod shutdown_example;
mod slow_commits;
mod tarpc_facts;
mod threads;
mod time_limits;
mod transports;
mod unadvertised;
mod unplug;
mod watch;
mod withdrawal;
mod work_recipes;
