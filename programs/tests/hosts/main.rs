//! Servers and clients on separate hosts: network namespaces, with real links and packet filters.
//!
//! Needs root, `ip`, `nft`, `ss`, `curl`, `openssl` and `python3`. Where one is missing, each test
//! says so and counts as ignored. The tests that need `haproxy` too run only with `--ignored`.

mod certificates;
mod clients;
mod containers;
mod cuts;
mod haproxy;
mod isolation;
mod lan;
mod large;
mod mute;
mod names;
mod restarted;
mod router;
mod routine;
mod unplugged;
mod vanished;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Completion, Trial};
use lockservice_test_support::skip::skipped;

/// How many scenarios run at once. They mostly wait, but each starts dozens of processes, and more
/// would stretch a brief fault to a whole peer timeout on two cores.
const AT_ONCE: usize = 10;

/// The name of a test, and its function.
type Scenario = (&'static str, fn());

const SCENARIOS: [Scenario; 55] = [
    (
        "a_restart_of_both_servers_keeps_the_records_of_jobs",
        routine::both_restart,
    ),
    (
        "a_restart_of_both_servers_waits_for_no_name_server",
        routine::both_restart_without_a_name_server,
    ),
    (
        "each_stop_of_a_tls_server_is_a_handover_without_a_broken_connection",
        routine::handovers,
    ),
    (
        "a_backup_takes_over_when_a_filtered_primary_is_stopped",
        routine::filtered_port,
    ),
    (
        "a_backup_warns_if_icmp_prohibits_the_port_of_its_primary",
        routine::prohibited_port,
    ),
    (
        "the_manuals_test_of_a_pulled_cable_passes_for_both_servers",
        isolation::pull_a_cable,
    ),
    (
        "with_the_isolation_address_off_a_pulled_cable_grants_a_lock_twice",
        isolation::off_and_a_pulled_cable,
    ),
    (
        "with_the_isolation_address_off_a_hang_a_crash_and_a_dead_host_lose_no_lock",
        isolation::off_and_failed_servers,
    ),
    (
        "a_standby_on_the_unplugged_first_host_waits",
        isolation::standby_on_the_first_host,
    ),
    (
        "a_standby_on_the_unplugged_second_host_waits",
        isolation::standby_on_the_second_host,
    ),
    (
        "a_standby_on_a_host_that_cannot_send_waits",
        isolation::standby_on_a_mute_host,
    ),
    (
        "a_brief_outage_grants_no_lock_twice",
        isolation::brief_outages,
    ),
    (
        "a_pair_that_restarts_grants_no_lock_until_its_old_holder_has_stopped",
        restarted::standby_waits,
    ),
    ("a_survivor_refuses_nobody", isolation::survivor),
    (
        "a_hang_and_a_crash_fail_over_while_the_isolation_address_is_away",
        isolation::without_the_address,
    ),
    (
        "a_server_that_is_cut_off_says_so_and_serves_when_its_isolation_address_returns",
        isolation::all_away,
    ),
    (
        "a_server_that_is_stopped_while_cut_off_warns_of_the_only_copy",
        isolation::stopped_while_cut_off,
    ),
    (
        "a_silent_isolation_address_shows_in_the_log_the_metrics_and_the_status",
        isolation::silent_address,
    ),
    (
        "a_server_that_starts_without_its_network_is_not_told_to_go_alone",
        isolation::started_without_network,
    ),
    (
        "an_isolation_address_is_checked_before_the_start",
        isolation::check,
    ),
    (
        "a_wrong_isolation_address_is_logged_if_it_resolves_after_the_start",
        isolation::slow_alias,
    ),
    (
        "a_server_that_is_the_first_process_of_a_container_exits_on_sigterm",
        containers::first_process,
    ),
    (
        "without_proc_lockc_run_runs_nothing_and_says_why",
        containers::without_proc,
    ),
    (
        "the_unspecified_ipv6_address_includes_ipv4",
        containers::both_protocols,
    ),
    (
        "a_dead_primary_whose_name_is_withdrawn_is_taken_over_from",
        names::withdrawn,
    ),
    (
        "a_resolver_that_hangs_splits_no_pair",
        names::hanging_resolver,
    ),
    (
        "a_server_that_cannot_look_up_its_peer_does_not_take_it_for_dead",
        names::unknown_peer,
    ),
    (
        "a_name_is_reached_by_its_last_address_when_the_others_are_silent",
        names::silent_first_addresses,
    ),
    (
        "a_vanished_primary_to_which_no_route_leads_is_taken_over_from",
        cuts::no_route,
    ),
    (
        "a_client_that_is_cut_off_from_a_server_in_one_direction_is_served_by_the_other",
        cuts::one_direction,
    ),
    (
        "servers_that_were_cut_off_from_each_other_come_together_again",
        cuts::between_the_servers,
    ),
    (
        "a_firewall_that_rejects_connections_makes_a_running_server_look_dead",
        cuts::rejected,
    ),
    (
        "a_burst_is_answered_though_large_packets_between_the_servers_are_lost",
        large::packets,
    ),
    (
        "a_burst_is_passed_on_though_large_packets_between_the_servers_are_lost",
        large::relayed,
    ),
    (
        "large_certificates_split_no_pair_when_large_packets_are_lost",
        large::certificates,
    ),
    (
        "a_cluster_with_large_certificates_replaces_a_leader_that_loses_large_packets",
        large::certificates_in_a_cluster,
    ),
    (
        "a_server_refuses_to_listen_where_its_peer_cannot_reach_it",
        names::loopback,
    ),
    (
        "the_connections_of_a_vanished_host_are_closed",
        vanished::clients,
    ),
    (
        "the_connections_of_a_host_that_vanished_behind_a_proxy_are_closed",
        vanished::behind_a_proxy,
    ),
    (
        "a_backup_that_was_unplugged_briefly_erases_nothing",
        unplugged::backup_briefly,
    ),
    (
        "a_backup_that_was_unplugged_for_a_lease_ends_no_lock",
        unplugged::backup,
    ),
    (
        "the_first_server_unplugged_as_primary_grants_no_held_lock",
        unplugged::first_primary,
    ),
    (
        "the_second_server_unplugged_as_primary_erases_nothing",
        unplugged::second_primary,
    ),
    (
        "holders_on_an_unplugged_host_do_not_erase_the_work_of_other_hosts",
        unplugged::local_holders,
    ),
    (
        "a_server_that_a_client_reaches_before_arp_finds_its_peer_grants_no_held_lock",
        unplugged::pulled_cable,
    ),
    (
        "an_http_waiter_at_an_unplugged_primary_is_not_granted_a_held_lock",
        unplugged::waiter_at_the_primary,
    ),
    (
        "an_http_waiter_at_an_unplugged_backup_is_not_granted_a_held_lock",
        unplugged::waiter_at_the_backup,
    ),
    (
        "a_primary_that_cannot_send_grants_no_held_lock",
        mute::primary,
    ),
    (
        "a_backup_that_cannot_send_grants_no_held_lock",
        mute::backup,
    ),
    (
        "the_python_example_gets_its_lock_from_the_survivor",
        unplugged::python_example,
    ),
    (
        "a_job_runs_once_if_the_isolation_address_is_beyond_a_rebooting_router",
        router::third_subnet,
    ),
    (
        "a_job_runs_once_if_the_isolation_address_is_on_the_primarys_side_of_a_router",
        router::beside_the_primary,
    ),
    (
        "a_job_runs_once_if_the_isolation_address_is_on_the_backups_side_of_a_router",
        router::beside_the_backup,
    ),
    (
        "a_job_runs_twice_if_the_isolation_address_is_a_rebooting_router",
        router::own_address,
    ),
    (
        "a_job_runs_twice_with_an_isolation_address_on_each_side_of_a_router",
        router::both_sides,
    ),
];

/// Each of these takes several leases, with dozens of jobs. `.ci/run haproxy` runs them.
const BEHIND_HAPROXY: [Scenario; 7] = [
    (
        "the_name_of_haproxy_can_be_added_to_running_servers",
        haproxy::added_name,
    ),
    (
        "haproxy_passes_a_refused_connection_to_another_member",
        haproxy::refused_connection,
    ),
    (
        "a_rolling_restart_behind_haproxy_ends_no_job",
        haproxy::rolling_restart,
    ),
    (
        "the_removal_of_a_member_behind_haproxy_ends_no_job",
        haproxy::removal,
    ),
    (
        "a_member_that_is_cut_off_behind_haproxy_ends_no_job",
        haproxy::cut_off,
    ),
    (
        "a_cut_after_a_reload_of_haproxy_ends_no_job",
        haproxy::cut_off_after_reload,
    ),
    ("a_reload_of_haproxy_cuts_an_http_wait", haproxy::http_wait),
];

fn trial((name, scenario): Scenario, missing: Option<String>) -> Trial {
    Trial::ignorable_test(name, move || {
        if let Some(why) = missing {
            return Ok(skipped(&why));
        }
        scenario();
        Ok(Completion::Completed)
    })
}

fn main() -> ExitCode {
    let missing = lan::missing();
    let mut trials = Vec::from(SCENARIOS.map(|it| trial(it, missing.clone())));
    let missing = missing.or_else(haproxy::missing);
    trials.extend(BEHIND_HAPROXY.map(|it| trial(it, missing.clone()).with_ignored_flag(true)));
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(AT_ONCE);
    libtest_mimic::run(&arguments, trials).exit_code()
}
