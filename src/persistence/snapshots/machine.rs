//! The snapshots of a node, as a state machine of core 0.
//!
//! Snapshots begin in the order in which they were asked for, one at a time. None begins during a relocation or at the
//! barrier. On a replica, every core must first have applied what has come from the primary.
//!
//! ```text
//! core 0   opens the target, begins the cut, and sends every core an envelope that says so
//! each     begins its cut at the first such envelope from any core, holds its output, and sends `CutBegun`
//! core 0   when all have begun: writes the header, and sends `ReleaseOutput`
//! each     walks in slices and sends `Chunk`s. It stops while too many of them are unwritten (`Written`)
//! core 0   writes the chunks as they come, but none in the middle of another core's entry
//! core 0   when all have sent their last chunk and the file is in its place: answers who waits
//! ```
//!
//! Output is held so that nobody can learn what happened after one core's cut, and then act before another core's cut.
//! For SHUTDOWN it is held to the end: what is not in the file is not acknowledged.

use std::collections::VecDeque;
use std::ops::Deref;

use super::cut::{AtCut, Chunk};
use super::saving::{SaveFor, Saving};
use crate::base::core_id::CoreId;

/// How long replicas, rewrites and DEBUG RELOAD wait for a slow script.
const PATIENCE_MS: u64 = 5000;

/// How a snapshot has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Saved,
    Failed,
    GivenUp,
}

impl Outcome {
    /// Whether it was saved. `None` if it was given up.
    pub fn success(self) -> Option<bool> {
        (self != Outcome::GivenUp).then_some(self == Outcome::Saved)
    }
}

/// What the machine must know about the rest of the node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts {
    /// Monotonic milliseconds, and seconds since the Unix epoch.
    pub now_ms: u64,
    pub now_s: i64,
    /// The node is about to end.
    pub is_ending: bool,
    /// A request or a relocation runs at the barrier.
    pub are_cores_tied: bool,
    pub is_replica: bool,
    /// Some core has not applied everything that has come from the primary.
    pub is_behind: bool,
    /// A slow script runs on some core.
    pub has_slow_script: bool,
    /// It has written, so a snapshot would have half of it.
    pub is_script_half_done: bool,
    /// Several cores have keys and run requests, so their cuts would have different places in the order.
    pub do_cores_run: bool,
    /// The socket of a replica that waits for a snapshot is about to take some bytes, so no thread can have it yet.
    pub is_replica_sent_to: bool,
}

/// What the caller must do, in this order. `W` is a client that waits, and `B` a buffer.
#[derive(Debug)]
pub enum Action<W, B> {
    /// Open the target, call [`Snapshots::begin`], and begin the cut.
    Open { purpose: SaveFor, waiting: Option<W> },
    /// Tell this client that there is no snapshot.
    Decline(W),
    /// Receive nothing from the primary for now.
    HoldStream,
    /// Receive from the primary again, unless the cores are far behind.
    EaseStream,
    /// Receive from the primary again.
    ReleaseStream,
    /// The cores must apply what they have put off, although a script stands still.
    HurryCores,
    /// What this core sends from now on comes after the cut.
    PassCut(CoreId),
    /// All cores have begun. Write the header.
    WriteHeader { purpose: SaveFor, at_cut: AtCut },
    /// Write these bytes of this core.
    Write(CoreId, B),
    /// Complete the target, and call [`Snapshots::target_ended`].
    Finish,
    /// Let all cores send their output.
    ReleaseOutput,
    /// Give up the target, and call [`Snapshots::target_ended`] when it is gone. All cores abandon this cut.
    Abandon(u64),
    /// The snapshot is over on all cores.
    Ended { purpose: SaveFor, outcome: Outcome, waiting: Option<W> },
}

/// The surroundings of one event.
pub struct Context<'a, W, B> {
    pub books: &'a mut Saving,
    pub facts: Facts,
    pub actions: Vec<Action<W, B>>,
}

/// The snapshot under way.
struct Current<W, B> {
    purpose: SaveFor,
    waiting: Option<W>,
    /// The number of its cut.
    number: u64,
    has_target: bool,
    outcome: Option<Outcome>,
    /// Cores that have not begun, and cores that have more to send.
    to_begin: usize,
    to_finish: usize,
    at_cut: AtCut,
    /// Chunks that wait for the header, or for the end of another core's entry.
    held: VecDeque<(CoreId, Chunk<B>)>,
    /// What has come from the cores and is not written.
    unwritten_bytes: u64,
    /// The core in whose entry the target ends.
    open: Option<CoreId>,
}

/// The state of the machine.
pub struct Snapshots<W, B> {
    asked: VecDeque<(SaveFor, Option<W>)>,
    /// Since when the next snapshot waits for a slow script, in monotonic milliseconds.
    waits_since_ms: Option<u64>,
    /// Only `Facts::do_cores_run` has kept the next snapshot from beginning.
    awaits_records: bool,
    current: Option<Box<Current<W, B>>>,
}

impl<W, B> Default for Snapshots<W, B> {
    fn default() -> Self {
        Snapshots { asked: VecDeque::new(), waits_since_ms: None, awaits_records: false, current: None }
    }
}

impl<W, B: Deref<Target = [u8]>> Snapshots<W, B> {
    // ---- the queue ---------------------------------------------------------------------------------------------------

    /// Asks for a snapshot that the books have already. When the node ends, only the last one is made.
    pub fn ask(&mut self, cx: &mut Context<'_, W, B>, purpose: SaveFor, waiting: Option<W>) {
        if cx.facts.is_ending && !matches!(purpose, SaveFor::Shutdown(_)) {
            return decline(cx, purpose, waiting);
        }
        self.asked.push_back((purpose, waiting));
        self.begin_next(cx);
    }

    /// Begins the next snapshot if nothing is in its way.
    pub fn begin_next(&mut self, cx: &mut Context<'_, W, B>) {
        let facts = cx.facts;
        self.awaits_records = false;
        if !self.has_next() || facts.are_cores_tied || facts.is_script_half_done {
            return;
        }
        self.waits_since_ms = is_held_up_by_script(facts).then(|| self.waits_since_ms.unwrap_or(facts.now_ms));
        if self.waits_for_script(facts) {
            cx.actions.push(Action::EaseStream);
        } else if facts.is_behind {
            cx.actions.push(Action::HoldStream);
            // What a core has put off may wait for a script without end.
            cx.actions.extend((facts.is_ending || facts.has_slow_script).then_some(Action::HurryCores));
        } else if facts.is_replica_sent_to && matches!(self.asked.front(), Some((SaveFor::Replicas, _))) {
            // The next turn finds the send complete.
        } else if facts.do_cores_run && !self.asked.is_empty() {
            self.awaits_records = true;
        } else if let Some((purpose, waiting)) = self.asked.pop_front() {
            cx.actions.extend([Action::Open { purpose, waiting }, Action::ReleaseStream]);
        }
    }

    /// Whether the next snapshot waits for a moment at which no record is relayed.
    #[inline]
    pub fn awaits_records(&self) -> bool {
        self.awaits_records
    }

    /// Takes back the snapshots with such a purpose that have not begun.
    pub fn take_back(&mut self, cx: &mut Context<'_, W, B>, is_meant: impl Fn(SaveFor) -> bool) {
        let (back, kept): (VecDeque<_>, _) = self.asked.drain(..).partition(|(purpose, _)| is_meant(*purpose));
        self.asked = kept;
        let releases_stream = !back.is_empty() && !self.has_next();
        back.into_iter().for_each(|(purpose, waiting)| decline(cx, purpose, waiting));
        cx.actions.extend(releases_stream.then_some(Action::ReleaseStream));
    }

    // ---- the snapshot under way --------------------------------------------------------------------------------------

    /// The target is open, and so many cores begin the cut of this number. With no cores, it could not be opened.
    ///
    /// # Panics
    /// Another snapshot is under way.
    pub fn begin(&mut self, purpose: SaveFor, waiting: Option<W>, number: u64, cores_count: usize) {
        assert!(self.current.is_none(), "one snapshot at a time");
        self.current = Some(Box::new(Current {
            purpose,
            waiting,
            number,
            has_target: cores_count > 0,
            outcome: (cores_count == 0).then_some(Outcome::Failed),
            to_begin: cores_count,
            to_finish: cores_count,
            at_cut: AtCut::default(),
            held: VecDeque::new(),
            unwritten_bytes: 0,
            open: None,
        }));
    }

    /// A core has begun the cut of this number.
    pub fn cut_begun(&mut self, cx: &mut Context<'_, W, B>, from: CoreId, number: u64, at_cut: &AtCut) {
        let Some(current) = self.current.as_mut().filter(|current| current.number == number) else { return };
        cx.actions.push(Action::PassCut(from));
        current.at_cut.add(at_cut);
        current.to_begin -= 1;
        if current.to_begin > 0 {
            return;
        }
        let (purpose, at_cut) = (current.purpose, std::mem::take(&mut current.at_cut));
        cx.books.cut(purpose, at_cut.sizes.iter().map(|(keys, _)| keys).sum(), at_cut.changes);
        cx.actions.push(Action::WriteHeader { purpose, at_cut });
        current.write_held(&mut cx.actions);
        if !matches!(purpose, SaveFor::Shutdown(_)) {
            cx.actions.push(Action::ReleaseOutput);
        }
    }

    /// A core's next chunk has come.
    pub fn chunk_came(&mut self, cx: &mut Context<'_, W, B>, from: CoreId, chunk: Chunk<B>) {
        let Some(current) = self.current.as_mut().filter(|current| current.number == chunk.number) else { return };
        cx.books.progressed(current.purpose, chunk.keys);
        current.to_finish -= usize::from(chunk.is_last);
        if current.outcome.is_none() {
            current.unwritten_bytes += chunk.bytes.len() as u64;
            current.held.push_back((from, chunk));
        }
        if current.to_begin == 0 {
            current.write_held(&mut cx.actions);
        }
    }

    /// The target has taken so many bytes. Returns the number of the cut.
    pub fn written(&mut self, bytes: usize) -> Option<u64> {
        let current = self.current.as_mut()?;
        current.unwritten_bytes = current.unwritten_bytes.saturating_sub(bytes as u64);
        Some(current.number)
    }

    /// The target is complete or gone. An error is a line for the log.
    pub fn target_ended(&mut self, cx: &mut Context<'_, W, B>, result: Result<(), String>) {
        let Some(current) = &mut self.current else { return };
        current.has_target = false;
        match result {
            // It was given up, perhaps too late to keep the file from its place.
            _ if current.outcome.is_some() => {}
            Err(line) => {
                tracing::warn!("{line}");
                self.give_up(cx, Outcome::Failed);
            }
            Ok(()) => {
                if !matches!(current.purpose, SaveFor::Rewrite | SaveFor::Replicas) {
                    tracing::info!("DB saved on disk");
                }
                current.outcome = Some(Outcome::Saved);
            }
        }
    }

    /// Gives up the snapshot under way. It is over when all cores have cleared it away, and its target has ended.
    pub fn give_up(&mut self, cx: &mut Context<'_, W, B>, outcome: Outcome) {
        let Some(current) = self.current.as_mut().filter(|current| current.outcome.is_none()) else { return };
        current.outcome = Some(outcome);
        current.held.clear();
        cx.actions.push(Action::Abandon(current.number));
    }

    /// Concludes the snapshot if it [is over](Snapshots::is_over).
    pub fn conclude(&mut self, cx: &mut Context<'_, W, B>) {
        let Some(current) = self.current.take_if(|current| current.is_over()) else { return };
        let Current { purpose, outcome: Some(outcome), waiting, .. } = *current else { return };
        cx.books.end(purpose, outcome.success(), cx.facts.now_s);
        match (purpose, outcome) {
            (SaveFor::Background, Outcome::Saved) => tracing::info!("Background saving terminated with success"),
            (SaveFor::Background, Outcome::Failed) => tracing::warn!("Background saving error"),
            (SaveFor::Background, Outcome::GivenUp) => tracing::warn!("Background saving was given up"),
            _ => {}
        }
        cx.actions.push(Action::Ended { purpose, outcome, waiting });
    }

    /// The process ends. Nothing more comes of the snapshot under way.
    pub fn forget(&mut self) {
        self.current = None;
    }

    // ---- questions ---------------------------------------------------------------------------------------------------

    /// The purpose of the snapshot under way.
    #[inline]
    pub fn current(&self) -> Option<SaveFor> {
        self.current.as_ref().map(|current| current.purpose)
    }

    /// Whether no snapshot is under way or asked for.
    pub fn is_idle(&self) -> bool {
        self.current.is_none() && self.asked.is_empty()
    }

    /// Whether a snapshot for this is under way or asked for.
    pub fn has(&self, purpose: SaveFor) -> bool {
        self.current() == Some(purpose) || self.asked.iter().any(|(asked, _)| *asked == purpose)
    }

    /// Whether a snapshot is asked for that waits for no other.
    #[inline]
    pub fn has_next(&self) -> bool {
        !self.asked.is_empty() && self.current.is_none()
    }

    /// Whether nothing must be received from the primary until the next snapshot has begun.
    pub fn holds_stream(&self, facts: Facts) -> bool {
        self.has_next() && !self.waits_for_script(facts)
    }

    /// Whether some core has not begun the cut yet.
    pub fn is_cut_beginning(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.to_begin > 0)
    }

    /// Whether the snapshot has ended, and all cores are ready for another.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.is_over())
    }

    /// What has come from the cores and is not written.
    pub fn unwritten_bytes(&self) -> u64 {
        self.current.as_ref().map_or(0, |current| current.unwritten_bytes)
    }

    /// A snapshot waits until the core with the script has caught up, and the stream goes on meanwhile. If others wait
    /// for the snapshot, this has a limit. After it the script sees what the primary has changed.
    fn waits_for_script(&self, facts: Facts) -> bool {
        let may_wait = matches!(self.asked.front(), Some((SaveFor::Background | SaveFor::Foreground, _)));
        let since_ms = self.waits_since_ms.filter(|_| is_held_up_by_script(facts));
        since_ms.is_some_and(|since_ms| may_wait || facts.now_ms - since_ms < PATIENCE_MS)
    }
}

impl<W, B: Deref<Target = [u8]>> Current<W, B> {
    fn is_over(&self) -> bool {
        self.outcome.is_some() && !self.has_target && self.to_begin == 0 && self.to_finish == 0
    }

    /// Writes what may follow what the target has, and its end after the last chunk.
    fn write_held(&mut self, actions: &mut Vec<Action<W, B>>) {
        if self.outcome.is_some() {
            return;
        }
        while let Some(at) = self.held.iter().position(|(from, _)| self.open.is_none_or(|core| core == *from))
            && let Some((from, chunk)) = self.held.remove(at)
        {
            self.open = chunk.is_open.then_some(from);
            if !chunk.bytes.is_empty() {
                actions.push(Action::Write(from, chunk.bytes));
            }
        }
        if self.to_finish == 0 {
            assert!(self.held.is_empty(), "every entry has come to its end");
            actions.push(Action::Finish);
        }
    }
}

/// Whether the next snapshot waits for a slow script. A replica applies nothing on the core of such a script.
pub fn is_held_up_by_script(facts: Facts) -> bool {
    !facts.is_ending && facts.is_behind && facts.is_replica && facts.has_slow_script
}

fn decline<W, B>(cx: &mut Context<'_, W, B>, purpose: SaveFor, waiting: Option<W>) {
    cx.books.end(purpose, None, cx.facts.now_s);
    cx.actions.extend(waiting.map(Action::Decline));
}

#[cfg(test)]
mod tests {
    use super::*;

    type Tested = Snapshots<(), Vec<u8>>;

    fn step(facts: Facts, event: impl FnOnce(&mut Context<'_, (), Vec<u8>>)) -> Vec<Action<(), Vec<u8>>> {
        let mut books = Saving::default();
        let mut cx = Context { books: &mut books, facts, actions: Vec::new() };
        event(&mut cx);
        cx.actions
    }

    fn chunk(text: &str, is_open: bool, is_last: bool) -> Chunk<Vec<u8>> {
        Chunk { number: 1, bytes: text.into(), keys: 0, is_open, is_last }
    }

    #[test]
    fn no_chunk_comes_before_the_header_or_within_the_entry_of_another_core() {
        let mut snapshots = Tested::default();
        snapshots.begin(SaveFor::Background, None, 1, 3);
        let early = [(0, "a", false), (1, "b", true), (0, "c", true)];
        let late = [(2, "d", false), (1, "e", true), (2, "f", false), (1, "", false), (2, "g", false), (0, "h", false)];
        let actions = step(Facts::default(), |cx| {
            for (core, text, is_open) in early {
                snapshots.chunk_came(cx, CoreId::new(core), chunk(text, is_open, false));
            }
            (0..3).for_each(|core| snapshots.cut_begun(cx, CoreId::new(core), 1, &AtCut::default()));
            for (place, (core, text, is_open)) in late.into_iter().enumerate() {
                snapshots.chunk_came(cx, CoreId::new(core), chunk(text, is_open, place >= 3));
            }
        });
        let written = actions.into_iter().flat_map(|action| match action {
            Action::WriteHeader { .. } => b"<".to_vec(),
            Action::Write(_, bytes) => bytes,
            Action::Finish => b">".to_vec(),
            _ => Vec::new(),
        });
        assert_eq!(written.map(char::from).collect::<String>(), "<abechdfg>");
    }

    #[test]
    fn a_snapshot_that_is_given_up_is_over_when_the_cores_and_the_target_are_done() {
        let mut snapshots = Tested::default();
        snapshots.begin(SaveFor::Background, None, 1, 1);
        let actions = step(Facts::default(), |cx| {
            snapshots.cut_begun(cx, CoreId::FIRST, 1, &AtCut::default());
            snapshots.give_up(cx, Outcome::GivenUp);
            snapshots.chunk_came(cx, CoreId::FIRST, chunk("late", false, true));
            assert!(!snapshots.is_over());
            snapshots.target_ended(cx, Ok(()));
            snapshots.conclude(cx);
        });
        assert!(matches!(actions[..], [.., Action::Abandon(1), Action::Ended { outcome: Outcome::GivenUp, .. }]));
    }

    #[test]
    fn only_snapshots_that_others_need_end_their_wait_for_a_script() {
        let busy = Facts { is_replica: true, is_behind: true, has_slow_script: true, ..Facts::default() };
        for (purpose, hurries) in [(SaveFor::Background, false), (SaveFor::Replicas, true)] {
            let mut snapshots = Tested::default();
            assert!(matches!(step(busy, |cx| snapshots.ask(cx, purpose, None))[..], [Action::EaseStream]));
            let actions = step(Facts { now_ms: PATIENCE_MS, ..busy }, |cx| snapshots.begin_next(cx));
            assert_eq!(matches!(actions[..], [Action::HoldStream, Action::HurryCores]), hurries);
            assert!(matches!(step(Facts::default(), |cx| snapshots.begin_next(cx))[..], [Action::Open { .. }, _]));
        }
    }
}
