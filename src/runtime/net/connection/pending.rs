//! Keeps the replies of a connection in the order of its requests.
//!
//! A request whose reply is not ready at once reserves a place. Replies and pushes that follow it are queued until it
//! has arrived. All functions take the connection's `output`, to which they append what may be sent.

use std::ops::Range;

use super::places::Places;
use crate::base::number::parse_i64;
use crate::engine::split::Join;
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// Replies that arrive early share one buffer of up to this size. The others need an allocation each.
const PACKED_BYTES_MAX: usize = 64 * 1024;

/// What has become of a request whose reply has a place.
enum Stage {
    Running,
    /// The request waits, so that pushes may pass its reply.
    Waiting,
    /// The request has run. Its reply is on its way, and so many of its bytes are counted already.
    HasRun(usize),
    /// The reply has arrived before an earlier one.
    Arrived(Early),
    /// The request was split. So many places behind this one are for the replies to its parts.
    Split(Join, u32),
}

/// Where a reply is kept until the earlier ones have arrived.
enum Early {
    /// In these bytes of `EarlyReplies::packed`.
    Packed(Range<u32>),
    Apart(Box<ReplyBuffer>),
}

/// The replies that have arrived before an earlier one.
#[derive(Default)]
struct EarlyReplies {
    /// Those that are `Early::Packed`, and how many these are. The buffer is emptied when none is left.
    packed: Vec<u8>,
    packed_count: usize,
    /// The bytes of the replies to all places that are `HasRun` or `Arrived`.
    len_bytes: usize,
}

/// The place of one reply.
struct Place {
    stage: Stage,
    /// How many bytes of `PendingReplies::queued` follow this reply.
    following_bytes: usize,
    /// False after CLIENT REPLY OFF: the reply is dropped.
    is_wanted: bool,
    /// No push may pass this place: it is an element of a larger reply, or a later request has its reply already.
    is_fixed: bool,
}

/// The replies of one connection that cannot be sent yet.
#[derive(Default)]
pub struct PendingReplies {
    places: Places<Place>,
    /// The sequence number of the first place.
    first_sequence: u32,
    /// How many places are `Running` or `Waiting`.
    running_count: usize,
    queued: ReplyBuffer,
    early: EarlyReplies,
    /// If the first place is `Split`: how many of its parts are known to have arrived, from the first one on.
    arrived_parts_count: usize,
    /// While replies and pushes come through a merge: the sequence number behind the last request that has taken effect.
    /// Pushes pass the replies to later ones.
    merged_end: Option<u32>,
}

impl PendingReplies {
    /// Whether all requests have their replies.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// How many replies have a place.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// The bytes of replies and pushes that wait for the merge or for an earlier reply.
    #[inline]
    pub fn len_bytes(&self) -> usize {
        self.queued.len_bytes() + self.early.len_bytes
    }

    /// The memory of these bytes, and of the places.
    pub fn memory_bytes(&self) -> usize {
        self.queued.memory_bytes() + self.early.len_bytes + self.places.len() * size_of::<Place>()
    }

    /// The memory beyond that, which is kept for the next pipeline.
    pub fn spare_bytes(&self) -> usize {
        self.early.packed.capacity().saturating_sub(self.early.len_bytes)
            + (self.places.capacity() - self.places.len()) * size_of::<Place>()
    }

    /// Whether some request has not run to its end.
    #[inline]
    pub fn has_running(&self) -> bool {
        self.running_count > 0
    }

    /// Whether the next reply is about to come from another core, and no request waits for anything else.
    #[inline]
    pub fn expects_reply_soon(&self) -> bool {
        let is_under_way =
            |place: Option<&Place>| place.is_some_and(|place| matches!(place.stage, Stage::Running | Stage::Split(..)));
        is_under_way(self.places.first()) && !matches!(self.places.last(), Some(Place { stage: Stage::Waiting, .. }))
    }

    /// Frees the buffers if no reply is pending.
    pub fn release(&mut self) {
        if self.is_empty() {
            *self = PendingReplies {
                first_sequence: self.first_sequence,
                merged_end: self.merged_end,
                ..PendingReplies::default()
            };
        }
    }

    /// Whether the request with this sequence number has not run to its end.
    pub fn is_running(&self, sequence: u32) -> bool {
        self.places.get(self.position(sequence)).is_some_and(Place::is_running)
    }

    /// The sequence number of the last request, if that has not run to its end.
    pub fn last_running(&self) -> Option<u32> {
        self.places.last().filter(|last| last.is_running()).map(|_| self.next_sequence().wrapping_sub(1))
    }

    /// Whether a push would leave before the reply to the last request.
    #[inline]
    pub fn is_last_passed(&self) -> bool {
        self.preceding_count() < self.places.len()
    }

    /// Whether replies and pushes arrive in the order in which they must leave.
    #[inline]
    pub fn is_merged(&self) -> bool {
        self.merged_end.is_some()
    }

    /// Says whether they do from now on. No reply may be pending.
    pub fn set_merged(&mut self, is_merged: bool) {
        self.merged_end = is_merged.then_some(self.first_sequence);
    }

    /// How many of the pending replies a push must follow.
    #[inline]
    fn preceding_count(&self) -> usize {
        let Some(end) = self.merged_end else {
            let is_passed = |last: &Place| matches!(last.stage, Stage::Waiting) && !last.is_fixed;
            return self.places.len() - usize::from(self.places.last().is_some_and(is_passed));
        };
        self.end_of_reply(self.count_before(end))
    }

    /// How many places precede this sequence number. 0 if its place has been released.
    #[inline]
    fn count_before(&self, sequence: u32) -> usize {
        Some(self.position(sequence)).filter(|count| *count <= self.places.len()).unwrap_or(0)
    }

    /// The first position from this one on that is no element of a reply which has begun. No push comes among those.
    fn end_of_reply(&self, position: usize) -> usize {
        let is_element = |place: &&Place| place.is_fixed && !matches!(place.stage, Stage::Split(..));
        position + self.places[position..].iter().take_while(is_element).count()
    }

    /// The request at this position has taken effect, so later pushes follow its reply.
    #[inline]
    pub fn note_effect(&mut self, position: usize) {
        if self.merged_end.is_some_and(|end| self.count_before(end) <= position) {
            self.merged_end = Some(self.first_sequence.wrapping_add(self.end_of_reply(position + 1) as u32));
        }
    }

    /// Reserves the place of a reply of `reply_bytes` that has been made, and arrives when the merge releases it.
    pub fn reserve_made(&mut self, reply_bytes: usize) -> u32 {
        self.places.push(Place {
            stage: Stage::HasRun(reply_bytes),
            following_bytes: 0,
            is_wanted: true,
            is_fixed: false,
        });
        self.early.len_bytes += reply_bytes;
        self.next_sequence().wrapping_sub(1)
    }

    /// Reserves the place of a reply, and returns its sequence number.
    #[inline(always)]
    pub fn reserve(&mut self, is_wanted: bool) -> u32 {
        let sequence = self.next_sequence();
        self.places.push(Place { stage: Stage::Running, following_bytes: 0, is_wanted, is_fixed: false });
        self.running_count += 1;
        sequence
    }

    /// Reserves places for the elements of a reply that comes in parts. Returns the first of their sequence numbers.
    pub fn reserve_elements(&mut self, count: usize, is_wanted: bool) -> u32 {
        let first = self.next_sequence();
        for _ in 0..count {
            self.places.push(Place { stage: Stage::Running, following_bytes: 0, is_wanted, is_fixed: true });
        }
        self.running_count += count;
        first
    }

    /// Reserves the place of the reply to a split request, and returns its sequence number. Each part must get a place with
    /// [`PendingReplies::reserve_part`] next.
    pub fn reserve_split(&mut self, join: Join, is_wanted: bool) -> u32 {
        self.places.push(Place { stage: Stage::Split(join, 0), following_bytes: 0, is_wanted, is_fixed: true });
        self.next_sequence().wrapping_sub(1)
    }

    /// Reserves the place for the next part of the split request `whole`, and returns its sequence number.
    pub fn reserve_part(&mut self, whole: u32) -> u32 {
        let position = self.position(whole);
        let Stage::Split(_, parts_count) = &mut self.places[position].stage else { unreachable!("it was split") };
        *parts_count += 1;
        self.reserve_elements(1, true)
    }

    /// Lets `write` append the reply to a request that runs here and now.
    #[inline(always)]
    pub fn reply(&mut self, output: &mut ReplyBuffer, write: impl FnOnce(&mut ReplyBuffer)) {
        if self.places.is_empty() {
            return write(output);
        }
        let before = self.queued.len_bytes();
        write(&mut self.queued);
        let last = self.places.last_mut().expect("there is a place");
        last.following_bytes += self.queued.len_bytes() - before;
        last.is_fixed = true;
        self.note_effect(self.places.len() - 1);
    }

    /// Lets `write` append a push. It follows the replies to all requests so far, except to a last one that waits.
    pub fn push(&mut self, output: &mut ReplyBuffer, write: impl FnOnce(&mut ReplyBuffer)) {
        let Some(position) = self.preceding_count().checked_sub(1) else { return write(output) };
        let before = self.queued.len_bytes();
        write(&mut self.queued);
        self.places[position].following_bytes += self.queued.len_bytes() - before;
    }

    /// Notes that a request waits. If it is the last one, pushes leave before its reply, also those that are queued.
    pub fn mark_waiting(&mut self, output: &mut ReplyBuffer, sequence: u32) {
        let position = self.position(sequence);
        let Some(place) = self.places.get_mut(position).filter(|place| place.is_running()) else { return };
        place.stage = Stage::Waiting;
        if position + 1 == self.places.len() && !self.is_merged() && self.is_last_passed() {
            let bytes = std::mem::take(&mut self.places[position].following_bytes);
            match position.checked_sub(1) {
                Some(before) => self.places[before].following_bytes += bytes,
                None => self.queued.drain_into(output, bytes),
            }
        }
    }

    /// Notes that a request which waits has begun to take effect, so that later pushes follow its reply.
    pub fn mark_begun(&mut self, sequence: u32) {
        let position = self.position(sequence);
        match self.is_merged() {
            true => self.note_effect(position),
            false => self.places[position].is_fixed = true,
        }
    }

    /// Notes that a request has run, although its reply has not arrived.
    pub fn mark_run(&mut self, sequence: u32) {
        let position = self.position(sequence);
        if let Some(place) = self.places.get_mut(position).filter(|place| place.is_running()) {
            place.stage = Stage::HasRun(0);
            self.running_count -= 1;
            self.note_effect(position);
        }
    }

    /// Takes the reply for a place: the first `length` bytes of `from`.
    ///
    /// # Panics
    /// No place awaits a reply under this number. Cores reply to each request exactly once.
    #[inline]
    pub fn fill(&mut self, output: &mut ReplyBuffer, sequence: u32, length: usize, from: &mut ReplyBuffer) {
        let position = self.position(sequence);
        let place = self.arrive(position);
        let kept = if place.is_wanted { length } else { 0 };
        if position == 0 {
            let following_bytes = place.following_bytes;
            from.drain_into(output, kept);
            if following_bytes > 0 {
                self.queued.drain_into(output, following_bytes);
            }
            self.remove_places(1);
        } else {
            self.places[position].stage = Stage::Arrived(self.early.keep(kept, from));
            self.note_effect(position);
        }
        self.release_arrived(output);
        if kept < length {
            from.advance(length);
        }
    }

    /// Like [`PendingReplies::fill`] for each of these sequence numbers and lengths. Short replies that fall between those of
    /// other cores are copied as one piece, and put in order afterwards.
    #[inline]
    pub fn fill_all(
        &mut self,
        output: &mut ReplyBuffer,
        replies: impl DoubleEndedIterator<Item = (u32, usize)> + ExactSizeIterator + Clone,
        from: &mut ReplyBuffer,
    ) {
        let has_gaps = replies.clone().next_back().is_some_and(|(last, _)| self.position(last) >= replies.len());
        let length = || replies.clone().map(|(_, length)| length).sum();
        let packed = (has_gaps && !self.is_merged()).then(|| self.early.pack(replies.len(), length(), from));
        let Some(mut start) = packed.flatten() else {
            return replies.for_each(|(sequence, length)| self.fill(output, sequence, length, from));
        };
        for (sequence, length) in replies {
            let place = self.arrive(self.position(sequence));
            let kept = if place.is_wanted { length } else { 0 };
            place.stage = Stage::Arrived(Early::Packed(start as u32..(start + kept) as u32));
            self.early.len_bytes += kept;
            start += length;
        }
        self.release_arrived(output);
    }

    /// Returns the place at this position, which no longer counts as awaiting its reply.
    #[inline(always)]
    fn arrive(&mut self, position: usize) -> &mut Place {
        let place = self.places.get_mut(position).filter(|place| !matches!(place.stage, Stage::Arrived(_)));
        let place = place.expect("a reply that nobody awaits");
        match place.stage {
            Stage::HasRun(bytes) => self.early.len_bytes -= bytes,
            _ => self.running_count -= 1,
        }
        place
    }

    #[inline(always)]
    fn remove_places(&mut self, count: usize) {
        self.places.remove_first(count);
        self.first_sequence = self.first_sequence.wrapping_add(count as u32);
    }

    /// Appends the replies that wait for no earlier one, with the bytes that follow them, and removes their places.
    #[inline]
    fn release_arrived(&mut self, output: &mut ReplyBuffer) {
        let packed_count = self.early.take_run(&self.places, output);
        let mut rest = &mut self.places[packed_count..];
        loop {
            let count = match rest {
                [Place { stage: Stage::Arrived(reply), .. }, ..] => {
                    self.early.take(reply, 0, Some(output));
                    1
                }
                [Place { stage: Stage::Split(join, count), is_wanted, .. }, parts @ ..] => {
                    let parts = &mut parts[..*count as usize];
                    let has_arrived = |part: &&Place| matches!(part.stage, Stage::Arrived(_));
                    self.arrived_parts_count +=
                        parts[self.arrived_parts_count..].iter().take_while(has_arrived).count();
                    if self.arrived_parts_count < parts.len() {
                        break;
                    }
                    self.early.take_joined(*join, parts, is_wanted.then_some(output));
                    1 + std::mem::take(&mut self.arrived_parts_count)
                }
                _ => break,
            };
            if rest[count - 1].following_bytes > 0 {
                self.queued.drain_into(output, rest[count - 1].following_bytes);
            }
            rest = &mut rest[count..];
        }
        let rest_count = rest.len();
        self.remove_places(self.places.len() - rest_count);
    }

    #[inline]
    fn next_sequence(&self) -> u32 {
        self.first_sequence.wrapping_add(self.places.len() as u32)
    }

    #[inline]
    fn position(&self, sequence: u32) -> usize {
        sequence.wrapping_sub(self.first_sequence) as usize
    }
}

impl EarlyReplies {
    /// Keeps the first `length` bytes of `from`.
    fn keep(&mut self, length: usize, from: &mut ReplyBuffer) -> Early {
        self.len_bytes += length;
        if let Some(start) = self.pack(1, length, from) {
            return Early::Packed(start as u32..(start + length) as u32);
        }
        let mut reply = Box::new(ReplyBuffer::new());
        from.drain_into(&mut reply, length);
        Early::Apart(reply)
    }

    /// Appends the first replies of `places` to `output`, as long as they are packed and nothing stands between them. Returns how
    /// many they are. That is the usual end of a pipeline for several cores, so replies that lie side by side are copied as one.
    #[inline]
    fn take_run(&mut self, places: &[Place], output: &mut ReplyBuffer) -> usize {
        let (mut count, mut piece) = (0, 0..0);
        let before_bytes = output.len_bytes();
        for place in places {
            let Place { stage: Stage::Arrived(Early::Packed(range)), following_bytes: 0, .. } = place else { break };
            if range.start != piece.end {
                output.extend(&self.packed[piece.start as usize..piece.end as usize]);
                piece.start = range.start;
            }
            piece.end = range.end;
            count += 1;
        }
        if count > 0 {
            output.extend(&self.packed[piece.start as usize..piece.end as usize]);
            self.len_bytes -= output.len_bytes() - before_bytes;
            self.packed_count -= count;
            if self.packed_count == 0 {
                self.packed.clear();
            }
        }
        count
    }

    /// Takes `count` replies with `length` bytes together out of `from`, if they can be packed. Returns where they begin.
    #[inline]
    fn pack(&mut self, count: usize, length: usize, from: &mut ReplyBuffer) -> Option<usize> {
        let start = self.packed.len();
        let bytes = from.as_slice().filter(|_| start + length <= PACKED_BYTES_MAX)?;
        self.packed.extend_from_slice(&bytes[..length]);
        self.packed_count += count;
        from.advance(length);
        Some(start)
    }

    /// Moves a reply to `output`, without its first `skipped_bytes`, or drops it.
    #[inline(always)]
    fn take(&mut self, reply: &mut Early, skipped_bytes: usize, output: Option<&mut ReplyBuffer>) {
        let range = match reply {
            Early::Packed(range) => range.start as usize..range.end as usize,
            Early::Apart(reply) => return self.take_apart(reply, skipped_bytes, output),
        };
        if let Some(output) = output {
            output.extend(&self.packed[range.start + skipped_bytes..range.end]);
        }
        self.len_bytes -= range.len();
        self.packed_count -= 1;
        if self.packed_count == 0 {
            self.packed.clear();
        }
    }

    #[inline(never)]
    fn take_apart(&mut self, reply: &mut ReplyBuffer, skipped_bytes: usize, output: Option<&mut ReplyBuffer>) {
        // Its place is dropped later.
        let mut reply = std::mem::take(reply);
        let length = reply.len_bytes();
        if let Some(output) = output {
            reply.advance(skipped_bytes);
            reply.drain_into(output, length - skipped_bytes);
        }
        self.len_bytes -= length;
    }

    /// The first bytes of the reply that has arrived for a place, at least its first line. Empty for an empty reply.
    #[inline]
    fn beginning<'a>(&'a self, place: &'a Place) -> &'a [u8] {
        match &place.stage {
            Stage::Arrived(Early::Packed(range)) => &self.packed[range.start as usize..range.end as usize],
            Stage::Arrived(Early::Apart(reply)) => reply.slices(1).next().unwrap_or_default(),
            _ => &[],
        }
    }

    /// That line, with its end.
    #[inline]
    fn first_line<'a>(&'a self, place: &'a Place) -> &'a [u8] {
        let bytes = self.beginning(place);
        bytes.iter().position(|byte| *byte == b'\n').map_or(bytes, |last| &bytes[..=last])
    }

    /// Takes the replies to all parts of a request, and writes what they add up to. If a core has refused its part of a
    /// command, that error is the reply.
    #[inline(never)]
    fn take_joined(&mut self, join: Join, parts: &mut [Place], mut output: Option<&mut ReplyBuffer>) {
        let is_error = |part: &Place| join != Join::Transaction && self.beginning(part).first() == Some(&b'-');
        let error = parts.iter().position(is_error);
        if let Some(output) = output.as_deref_mut().filter(|_| error.is_none()) {
            let number = |part| parse_i64(self.first_line(part).get(1..)?.trim_ascii_end());
            let mut reply = Reply::new(output, RespVersion::V2);
            match join {
                Join::Elements(count) => reply.array(count as usize),
                Join::Sum => reply.integer(parts.iter().filter_map(number).sum()),
                Join::Ok => reply.ok(),
                Join::Transaction => reply.array(parts.len()),
            }
        }
        for (index, part) in parts.iter_mut().enumerate() {
            let (is_kept, skipped_bytes) = match join {
                _ if error.is_some() => (error == Some(index), 0),
                Join::Elements(_) => (true, self.first_line(part).len()),
                Join::Sum | Join::Ok => (false, 0),
                Join::Transaction => (true, 0),
            };
            let Stage::Arrived(reply) = &mut part.stage else { unreachable!("the reply has arrived") };
            self.take(reply, skipped_bytes, output.as_deref_mut().filter(|_| is_kept));
        }
    }
}

impl Place {
    #[inline]
    fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running | Stage::Waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Line {
        pending: PendingReplies,
        output: ReplyBuffer,
    }

    impl Line {
        fn reply(&mut self, text: &str) {
            self.pending.reply(&mut self.output, |out| out.extend(text.as_bytes()));
        }

        fn push(&mut self, text: &str) {
            self.pending.push(&mut self.output, |out| out.extend(text.as_bytes()));
        }

        fn wait(&mut self, sequence: u32) {
            self.pending.mark_waiting(&mut self.output, sequence);
        }

        fn fill(&mut self, sequence: u32, text: &str) -> String {
            let mut reply = ReplyBuffer::new();
            reply.extend(text.as_bytes());
            self.pending.fill(&mut self.output, sequence, text.len(), &mut reply);
            assert!(reply.is_empty());
            String::from_utf8(self.output.to_vec()).unwrap()
        }
    }

    #[test]
    fn replies_leave_in_the_order_of_their_requests() {
        let mut line = Line::default();
        line.reply("1");
        let second = line.pending.reserve(true);
        line.reply("3");
        let (fourth, unwanted) = (line.pending.reserve(true), line.pending.reserve(false));
        line.reply("5");
        assert_eq!(line.fill(fourth, "4"), "1");
        assert_eq!(line.fill(unwanted, "x"), "1");
        assert_eq!(line.pending.len_bytes(), 3);
        assert_eq!(line.fill(second, "2"), "12345");
        assert!(line.pending.is_empty() && !line.pending.has_running() && line.pending.len_bytes() == 0);
    }

    #[test]
    fn series_of_replies_are_put_in_order_and_joined() {
        for is_own_first in [false, true] {
            let mut line = Line::default();
            let [first, second, unwanted] = [true, true, false].map(|is_wanted| line.pending.reserve(is_wanted));
            line.push("p");
            let whole = line.pending.reserve_split(Join::Elements(2), true);
            let parts = [(); 2].map(|()| line.pending.reserve_part(whole));
            line.reply("r");
            let last = line.pending.reserve(true);
            let own = [(second, "2"), (unwanted, "x"), (parts[1], "*1\r\nb")];
            let other = [(first, "1"), (parts[0], "*1\r\na"), (last, "3")];
            for series in if is_own_first { [own, other] } else { [other, own] } {
                let mut replies = ReplyBuffer::new();
                series.iter().for_each(|(_, text)| replies.extend(text.as_bytes()));
                let heads = series.iter().map(|(sequence, text)| (*sequence, text.len()));
                line.pending.fill_all(&mut line.output, heads, &mut replies);
                assert!(replies.is_empty());
            }
            assert_eq!(line.output.to_vec(), b"12p*2\r\nabr3");
            assert!(line.pending.is_empty() && !line.pending.has_running() && line.pending.len_bytes() == 0);
        }
    }

    #[test]
    fn a_push_passes_only_a_last_request_that_waits() {
        let mut line = Line::default();
        let (first, last) = (line.pending.reserve(true), line.pending.reserve(true));
        line.push("a");
        line.wait(last);
        line.push("b");
        assert_eq!(line.fill(first, "1"), "1ab");
        line.push("c");
        line.pending.mark_run(last);
        line.push("d");
        assert!(!line.pending.has_running());
        assert_eq!(line.fill(last, "2"), "1abc2d");
    }

    #[test]
    fn a_push_passes_neither_a_reply_nor_an_element_of_one() {
        let mut line = Line::default();
        let first = line.pending.reserve(true);
        line.reply("2");
        line.wait(first);
        line.push("a");
        let element = line.pending.reserve_elements(1, true);
        line.wait(element);
        line.push("b");
        assert_eq!(line.fill(first, "1"), "12a");
        assert_eq!(line.fill(element, "3"), "12a3b");
    }

    #[test]
    #[should_panic(expected = "nobody awaits")]
    fn a_second_reply_to_one_request_is_a_bug() {
        let mut line = Line::default();
        let first = line.pending.reserve(true);
        line.pending.reserve(true);
        line.fill(first, "1");
        line.fill(first, "1");
    }
}
