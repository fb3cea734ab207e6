//! Formats the wait-for graph of a lock as text.

use std::fmt::Write as _;
use std::time::SystemTime;

use super::view::{headline, holder, unnamed_holders};
use crate::escape::escaped;
use crate::phrases::HolderName;
use crate::text::counted;
use lockservice::inspect::{QueueEntryInfo, WaitGraph};

/// Lists the locks, with who waits for which, and says whether there is a possible deadlock.
pub(super) fn why_text(graph: &WaitGraph, now: SystemTime) -> String {
    let mut text = String::new();
    for lock in graph.locks() {
        text.push_str(&headline(lock, now));
        text.push('\n');
        for entry in unnamed_holders(lock) {
            text.extend(["  ", &holder(entry, now), "\n"]);
        }
        let waits = graph.waits().iter().filter(|wait| wait.holds == lock.name);
        for wait in waits {
            let mut holders = lock.holders();
            let outer = holders.find(|holder| Some(holder.session) == wait.inside);
            let who = waiter(&wait.who, outer);
            let name = escaped(wait.waits_for.as_str());
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "  {who} waits for {name}, place {}", wait.position);
        }
    }
    text.push('\n');
    // The servers do not tell a ticket from another session.
    if !graph.is_deadlock() && graph.locks().iter().any(|lock| lock.waiters > 0) {
        text.push_str("Each ticket is a session of its own, so a cycle of tickets is not seen.\n");
    }
    text.push_str(&verdict(graph));
    text
}

fn verdict(graph: &WaitGraph) -> String {
    if !graph.is_deadlock() && graph.is_truncated() {
        return "Inconclusive: no cycle found, but a lock has too many holders or waiters to list."
            .to_owned();
    }
    if !graph.is_deadlock() {
        return "No deadlock.".to_owned();
    }
    // Each waiter in the cycle either holds the lock that the previous waiter waits for, or runs
    // inside the session that holds that lock.
    let before = graph.cycle().iter().cycle().skip(graph.cycle().len() - 1);
    let locks = counted(graph.cycle().len() as u64, "lock");
    let mut lines = vec![format!("POSSIBLE DEADLOCK: a cycle of {locks}")];
    for (link, before) in graph.cycle().iter().zip(before) {
        let held = escaped(before.waits_for.as_str());
        let holder = &before.held_by;
        lines.push(format!("  {held} is held by {},", HolderName(holder)));
        if link.who.session != holder.session {
            lines.push(format!("    which runs {},", HolderName(&link.who)));
        }
        let name = escaped(link.waits_for.as_str());
        lines.push(if link.who.session == link.held_by.session {
            format!("    which shares {name} and waits to have it alone")
        } else {
            format!("    which waits for {name}")
        });
    }
    lines.join("\n")
}

/// Names a waiter, and the holder that it runs inside unless it is that holder itself.
fn waiter(who: &QueueEntryInfo, outer: Option<&QueueEntryInfo>) -> String {
    match outer.filter(|outer| outer.session != who.session) {
        Some(outer) => format!("{}, inside {},", HolderName(who), HolderName(outer)),
        None => HolderName(who).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::view::locks::WhyView;
    use lockservice::inspect::LockInfo;
    use lockservice::internals::inspect::{inside, lock, shared, unowned};
    use lockservice::types::UnixTime;

    fn graph(locks: &[LockInfo], start: &str) -> WaitGraph {
        WaitGraph::new(locks, &start.parse().expect("a good name"))
    }

    fn text(locks: &[LockInfo], start: &str) -> String {
        why_text(&graph(locks, start), UnixTime(11).time())
    }

    #[test]
    fn the_text_names_each_lock_and_what_its_holders_wait_for() {
        let locks = [
            lock("a", &[(1, 10)], &[9]),
            lock("b", &[(2, 11)], &[8, 1]),
            unowned("c", &[2]),
        ];
        assert_eq!(
            text(&locks, "a"),
            "a is held by 00000001/1, for 1 second, token 10; 1 waits\n  \
             00000001/1 waits for b, place 2\n\
             b is held by 00000002/2, for 0 seconds, token 11; 2 wait\n  \
             00000002/2 waits for c, place 1\n\
             c is held, but by nobody; 1 waits\n\
             \nEach ticket is a session of its own, so a cycle of tickets is not seen.\n\
             No deadlock."
        );
        assert_eq!(text(&locks, "x"), "x is free\n\nNo deadlock.");
    }

    #[test]
    fn each_step_of_a_cycle_has_its_own_line() {
        let locks = [lock("a", &[(1, 10)], &[2]), lock("b", &[(2, 11)], &[1])];
        let text = text(&locks, "a");
        assert!(
            text.ends_with(
                "\n\nPOSSIBLE DEADLOCK: a cycle of 2 locks\n  \
                 a is held by 00000001/1,\n    which waits for b\n  \
                 b is held by 00000002/2,\n    which waits for a"
            ),
            "{text}"
        );
    }

    #[test]
    fn a_deadlock_of_those_inside_holders_and_of_one_that_would_have_alone_what_it_shares() {
        let mut locks = [lock("a", &[(1, 10)], &[4]), lock("b", &[(2, 11)], &[3])];
        inside(&mut locks, 3, &[1]);
        inside(&mut locks, 4, &[2]);
        let shown = text(&locks, "a");
        assert!(
            shown.ends_with(
                "a is held by 00000001/1,\n    which runs 00000003/3,\n    which waits for b\n  \
                 b is held by 00000002/2,\n    which runs 00000004/4,\n    which waits for a"
            ),
            "{shown}"
        );
        assert!(
            shown.contains("\n  00000003/3, inside 00000001/1, waits for b, place 1\n"),
            "{shown}"
        );
        let mut itself = [lock("a", &[(1, 10)], &[3])];
        inside(&mut itself, 3, &[1]);
        assert!(
            text(&itself, "a").ends_with(
                "a is held by 00000001/1,\n    which runs 00000003/3,\n    which waits for a"
            ),
            "{}",
            text(&itself, "a")
        );
        let upgrade = text(&[shared("a", &[(1, 10)], &[1])], "a");
        assert!(
            upgrade.ends_with("00000001/1,\n    which shares a and waits to have it alone"),
            "{upgrade}"
        );
    }

    #[test]
    fn the_json_tells_all_of_it() {
        let locks = [lock("a", &[(1, 10)], &[2]), lock("b", &[(2, 11)], &[1])];
        let view = WhyView::new(&graph(&locks, "a"));
        let shown = serde_json::to_value(view).expect("it encodes");
        let client = "00000001";
        assert_eq!(shown["deadlock"], true);
        assert_eq!(shown["locks"][1]["holders"][0]["token"], 11);
        assert_eq!(
            shown["waits"][0],
            json!({ "client": client, "session": 1, "mode": "exclusive", "holds": "a",
                "waits_for": "b", "place": 1 })
        );
        assert_eq!(
            shown["cycle"][0],
            json!({ "client": client, "session": 1, "waits_for": "b", "held_by": 2,
                "held_by_client": "00000002", "token": 11 })
        );
    }
}
