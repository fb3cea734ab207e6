//! Properties of every sequence of commands. `PROPTEST_CASES` sets the number of cases.

use proptest::collection::vec;
use proptest::prelude::*;

use super::model::Model;
use super::steps::commands;
use super::*;
use crate::machine::snapshot::tests::received;

/// The machine without what even a refused command changes: its op number and required version.
fn without_op(machine: &Machine) -> Machine {
    Machine {
        op: OpNumber(0),
        required_version: None,
        ..machine.clone()
    }
}

fn id_of(command: &Command) -> Option<&CallId> {
    match command {
        Command::Call { id, .. }
        | Command::Acquire { id, .. }
        | Command::AcquireWith { id, .. }
        | Command::SetValue { id, .. }
        | Command::Release { id, .. }
        | Command::Retain { id, .. }
        | Command::Break { id, .. } => Some(id),
        Command::OpenSession { .. }
        | Command::CloseSession { .. }
        | Command::Expire { .. }
        | Command::Elapse { .. }
        | Command::Clock { .. }
        | Command::Tick { .. }
        | Command::RaiseTokens { .. } => None,
    }
}

fn after(commands: &[Command]) -> Machine {
    let mut machine = Machine::default();
    apply_all(&mut machine, commands);
    machine
}

fn apply_all(machine: &mut Machine, commands: &[Command]) {
    for command in commands {
        machine.apply(command, ServerId::A);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_visible_change_of_a_lock_is_reported(commands in commands()) {
        let shown = |machine: &Machine, name: &LockName| {
            let mut lock = machine.show(name);
            for entry in &mut lock.entries {
                // These two fields change without a report: `inside` with other sessions, and
                // `retained_for` with time.
                entry.inside.clear();
                entry.retained_for = entry.retained_for.and(Some(Duration::ZERO));
            }
            lock
        };
        let mut machine = Machine::default();
        for command in &commands {
            let before = machine.clone();
            let mut touched = Vec::new();
            let touch = |name: &LockName, part| touched.push((name.clone(), part));
            machine.apply_and_report(command, ServerId::A, |_| {}, touch);
            for name in ["lock-0", "lock-1", "lock-2"].map(name) {
                let old = shown(&before, &name);
                let new = shown(&machine, &name);
                let parts = || touched.iter().filter(|it| it.0 == name).map(|it| it.1);
                prop_assert!(old == new || parts().count() > 0);
                let of_holder = parts().any(|part| matches!(part, Touched::Holder(_)));
                prop_assert!(old.holders().eq(new.holders()) || of_holder);
            }
        }
    }

    #[test]
    fn no_value_outlives_its_queue_entry(commands in commands()) {
        let mut machine = after(&commands);
        let sessions = machine.sessions();
        let ends = sessions.map(|(session, it)| Command::Expire { session, seen: it.next_seq });
        let left = Retention::ZERO;
        let elapsed = machine.retentions().map(|(token, _)| Command::Elapse { token, left });
        let ends: Vec<_> = ends.chain(elapsed).collect();
        apply_all(&mut machine, &ends);
        prop_assert!(machine.values == Values::default());
    }

    #[test]
    fn the_machine_agrees_with_the_naive_model(
        commands in commands(),
        take_overs in vec(any::<bool>(), 60),
    ) {
        let mut machine = Machine::default();
        let mut model = Model::default();
        let mut issuer = ServerId::A;
        for (command, takes_over) in commands.iter().zip(take_overs) {
            if takes_over {
                issuer = issuer.peer();
            }
            let outcome = machine.apply(command, issuer);
            prop_assert_eq!(outcome, model.apply(command, issuer), "{:?}", command);
            model.assert_shown_by(&machine);
        }
    }

    #[test]
    fn states_differ_in_their_digests_when_different_primaries_have_granted(
        commands in commands(),
    ) {
        let mut machine = Machine::default();
        let mut other = Machine::default();
        // These give both machines the same revision, whoever issues them.
        let raises = |it: &Command|
            matches!(it, Command::Tick { .. } | Command::RaiseTokens { .. });
        for command in commands.iter().filter(|it| !raises(it)) {
            machine.apply(command, ServerId::A);
            other.apply(command, ServerId::B);
            let same = machine.revision == other.revision;
            prop_assert_eq!(machine.digest() == other.digest(), same);
            prop_assert!(same == (machine.revision == Revision(0)));
        }
    }

    #[test]
    fn find_duplicate_predicts_apply_and_only_a_fresh_call_has_an_effect(commands in commands()) {
        let mut machine = Machine::default();
        for command in &commands {
            let before = machine.clone();
            let outcome = machine.apply(command, ServerId::A);
            let Some(id) = id_of(command) else { continue };
            let acquires = matches!(command, Command::Acquire { .. } | Command::AcquireWith { .. });
            match before.find_duplicate(id) {
                DuplicateLookup::Fresh => {
                    let unknown = DuplicateLookup::Refused(Refusal::UnknownSession);
                    prop_assert_ne!(machine.find_duplicate(id), unknown);
                }
                DuplicateLookup::Done(_) if acquires => {
                    prop_assert_eq!(outcome, Outcome::Acquired(before.acquired(id)));
                }
                DuplicateLookup::Done(done) => prop_assert_eq!(outcome, Outcome::Call(done)),
                DuplicateLookup::Refused(refusal) => {
                    prop_assert_eq!(outcome, Outcome::Refused(refusal));
                }
            }
            if before.find_duplicate(id) != DuplicateLookup::Fresh {
                prop_assert_eq!(without_op(&machine), without_op(&before));
            }
        }
    }

    #[test]
    fn a_call_that_is_repeated_now_or_later_runs_once(commands in commands()) {
        let mut machine = Machine::default();
        for command in &commands {
            let outcome = machine.apply(command, ServerId::A);
            let mut repeated = machine.clone();
            if matches!(outcome, Outcome::Call(_) | Outcome::Acquired(_)) {
                prop_assert_eq!(repeated.apply(command, ServerId::A), outcome);
                prop_assert_eq!(without_op(&repeated), without_op(&machine));
            }
        }
        let end = machine.clone();
        for command in &commands {
            if id_of(command).is_some_and(|id| end.find_duplicate(id) != DuplicateLookup::Fresh) {
                machine.apply(command, ServerId::A);
                prop_assert_eq!(without_op(&machine), without_op(&end));
            }
        }
    }

    #[test]
    fn the_maintained_digest_equals_the_computed_one(commands in commands()) {
        // The receiver computes the digest anew, and refuses a machine whose digest differs.
        let machine = after(&commands);
        prop_assert_eq!(received(machine.snapshot()), machine);
    }

    #[test]
    fn digests_are_equal_exactly_when_states_are(one in commands(), other in commands()) {
        let one = after(&one);
        let other = after(&other);
        prop_assert_eq!(one.digest() == other.digest(), one == other);
        let one = without_op(&one);
        let other = without_op(&other);
        prop_assert_eq!(one.digest() == other.digest(), one == other);
    }

    #[test]
    fn a_snapshot_does_not_see_later_commands(
        commands in commands(),
        cut in any::<prop::sample::Index>(),
    ) {
        let (earlier, later) = commands.split_at(cut.index(commands.len()));
        let mut machine = after(earlier);
        let snapshot = machine.snapshot();
        apply_all(&mut machine, later);
        prop_assert_eq!(received(snapshot), after(earlier));
        prop_assert_eq!(machine, after(&commands));
    }

    #[test]
    fn clones_are_independent(shared in commands(), one in commands(), other in commands()) {
        let mut first = after(&shared);
        let mut second = first.clone();
        apply_all(&mut first, &one);
        apply_all(&mut second, &other);
        prop_assert_eq!(first, after(&[&shared[..], &one].concat()));
        prop_assert_eq!(second, after(&[&shared[..], &other].concat()));
    }

    #[test]
    fn a_command_survives_the_wire(commands in commands()) {
        for command in &commands {
            let bytes = postcard::to_vec(command).expect("a command encodes").len();
            let most = command.max_encoded_bytes();
            prop_assert!(bytes <= most && most <= bytes + 80, "{bytes} {most}");
        }
        let bytes = postcard::to_vec(&commands).expect("commands encode");
        let decoded: Vec<Command> = postcard::from_bytes(&bytes).expect("they decode");
        prop_assert_eq!(decoded, commands);
    }
}
