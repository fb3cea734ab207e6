use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

const PERMITS: usize = 4;

const fn waiting(mode: LockMode) -> AcquireOptions {
    AcquireOptions { mode, waits: true }
}

#[derive(Debug, Clone)]
enum Step {
    Join(Option<(u8, AcquireOptions)>),
    Ask(Index),
    /// The runtime polls one of the callers that were woken.
    Poll(Index),
    Cancel(Index),
    Reply,
}

fn step() -> impl Strategy<Value = Step> {
    let pool = LockMode::Permits(2.try_into().unwrap());
    let mode = prop::sample::select(vec![LockMode::Exclusive, LockMode::Shared, pool]);
    let options = (mode, any::<bool>()).prop_map(|(mode, waits)| AcquireOptions { mode, waits });
    prop_oneof![
        4 => prop::option::weighted(0.8, (0..3_u8, options)).prop_map(Step::Join),
        4 => any::<Index>().prop_map(Step::Ask),
        6 => any::<Index>().prop_map(Step::Poll),
        1 => any::<Index>().prop_map(Step::Cancel),
        2 => Just(Step::Reply),
    ]
}

/// Drives a queue as the clerk does, and checks it against a plain list of the unsent calls.
struct Model {
    queue: SendQueue<u8, EntryId>,
    /// In the order of the program.
    unsent: Vec<(EntryId, Option<(u8, AcquireOptions)>)>,
    unasked: Vec<EntryId>,
    woken: Vec<EntryId>,
    sent: Vec<EntryId>,
    in_flight: usize,
    /// Whether cancellations make later requests late.
    defers: bool,
}

fn pick<T>(from: &mut Vec<T>, index: Index) -> Option<T> {
    (!from.is_empty()).then(|| from.remove(index.index(from.len())))
}

impl Model {
    /// All permits are in use at first.
    fn new(permits: usize, defers: bool) -> Self {
        let mut queue = SendQueue::new(permits);
        while queue.try_take_permit() {}
        Self {
            queue,
            unsent: Vec::new(),
            unasked: Vec::new(),
            woken: Vec::new(),
            sent: Vec::new(),
            in_flight: permits,
            defers,
        }
    }

    fn join(&mut self, request: Option<(u8, AcquireOptions)>) -> EntryId {
        let id = self.queue.join(request);
        self.unsent.push((id, request));
        self.unasked.push(id);
        id
    }

    fn ask(&mut self, id: EntryId) {
        self.queue.ask(id, Instant::now());
        self.grant();
        self.poll(id);
    }

    fn poll(&mut self, id: EntryId) {
        if !self.queue.take_turn(id, id) {
            return;
        }
        let position = self.unsent.iter().position(|it| it.0 == id).unwrap();
        if let (_, Some((name, options))) = self.unsent.remove(position) {
            for (other, earlier) in self.unsent[..position].iter().filter_map(|it| it.1) {
                let are_readers = [options.mode, earlier.mode] == [LockMode::Shared; 2];
                assert!(other != name || (self.defers && are_readers), "overtaken");
            }
        }
        self.sent.push(id);
        self.in_flight += 1;
        self.queue.leave(id);
        self.grant();
    }

    fn cancel(&mut self, id: EntryId) {
        self.unasked.retain(|it| *it != id);
        self.woken.retain(|it| *it != id);
        self.queue.leave(id);
        if self.defers {
            self.queue.note_given_up(Duration::ZERO);
        }
        self.grant();
    }

    fn reply(&mut self) {
        self.in_flight -= 1;
        self.queue.return_permit();
        self.grant();
    }

    fn grant(&mut self) {
        let later = Instant::now() + Duration::from_secs(1);
        self.woken.extend(self.queue.grant(|| later));
    }

    fn take(&mut self, step: &Step) {
        match *step {
            Step::Join(request) => _ = self.join(request),
            Step::Ask(index) => _ = pick(&mut self.unasked, index).map(|id| self.ask(id)),
            Step::Poll(index) => _ = pick(&mut self.woken, index).map(|id| self.poll(id)),
            Step::Cancel(index) => _ = pick(&mut self.unsent, index).map(|it| self.cancel(it.0)),
            Step::Reply if self.in_flight > 0 => self.reply(),
            Step::Reply => {}
        }
    }

    fn ask_all(&mut self) {
        for id in mem::take(&mut self.unasked) {
            self.ask(id);
        }
    }

    /// Runs until nothing is left to do. Only callers that were woken are polled.
    fn finish(&mut self) {
        self.ask_all();
        while self.in_flight > 0 || !self.woken.is_empty() {
            match self.woken.pop() {
                Some(id) => self.poll(id),
                None => self.reply(),
            }
        }
    }
}

proptest! {
    #[test]
    fn properties_of_any_schedule_order_holds_and_no_call_or_permit_is_lost(
        steps in prop::collection::vec(step(), 0..300),
        defers: bool,
    ) {
        let mut model = Model::new(PERMITS, defers);
        for step in &steps {
            model.take(step);
            prop_assert!(model.in_flight + model.queue.free_permits() <= PERMITS);
        }
        model.finish();
        prop_assert_eq!(model.unsent.len(), 0);
        prop_assert_eq!(model.queue.free_permits(), PERMITS);
        prop_assert!(model.queue.entries.is_empty() && model.queue.lines.is_empty());
        prop_assert_eq!(model.queue.crowded_lines, 0);
    }

    #[test]
    fn properties_of_turns_a_crowd_sends_its_share_of_writers_or_its_readers_before_another_name(
        crowds in prop::collection::vec((any::<bool>(), 1..20_usize), 0..5),
    ) {
        let mut model = Model::new(PERMITS, false);
        let mut ahead = 0;
        let share = 32 / crowds.iter().filter(|(_, size)| *size > 1).count().max(1);
        for (name, (reads, size)) in (1..).zip(crowds) {
            let mode = if reads { LockMode::Shared } else { LockMode::Exclusive };
            ahead += if reads { size } else { size.min(share) };
            for _ in 0..size {
                model.join(Some((name, waiting(mode))));
            }
        }
        let bystander = model.join(Some((0, waiting(LockMode::Exclusive))));
        model.finish();
        prop_assert_eq!(model.sent[ahead], bystander);
    }
}

#[test]
fn a_line_wakes_eight_requests_at_a_time() {
    let mut model = Model::new(40, false);
    let readers = [(); 20].map(|()| model.join(Some((0, waiting(LockMode::Shared)))));
    model.ask_all();
    for _ in readers {
        model.reply();
    }
    assert_eq!(model.woken, readers[..8]);
}

#[test]
fn a_crowd_gets_half_of_the_queue_unless_that_is_short() {
    for (others, admitted) in [(0, 32), (100, 99), (1_000, 500)] {
        let mut model = Model::new(512, false);
        for call in 0..others + 500 {
            model.join((call >= others).then_some((0, waiting(LockMode::Shared))));
        }
        model.ask_all();
        assert_eq!(model.queue.lines[&0].admitted.len(), admitted);
    }
}
