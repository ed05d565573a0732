//! The libraries of functions that follow a move of whole slots between slotcore nodes (core 0).
//!
//! ```text
//! source  CLUSTER SYNCSLOTS CAPA libraries name ...   those that it has, when it has connected
//! target  CLUSTER SYNCSLOTS CAPA libraries name ...   those of them that it lacks
//! source  FUNCTION LOAD code                          for each of these
//! source  CLUSTER SYNCSLOTS CAPA libraries-sent
//! source  FUNCTION LOAD [REPLACE] code                before PAUSED, for each library that it has loaded since the offer.
//!                                                     REPLACE is only for those that the target has asked for
//! ```
//!
//! A target that does not know the offer does not answer, and gets no code. One that lacks libraries asks for the pause only
//! when they have come, so that no writes are held while it compiles them. They become safe with the keys (`safeguard`).
//! A library that the target cannot load stays behind, unless memory is short: that fails the move, as a key does.

use hashbrown::HashSet;

use super::{job_named, safeguard, say_words, send, state_mut};
use crate::base::hex::HexId;
use crate::cluster::migration::{End, Word};
use crate::engine::scripts::Library;
use crate::resp::{Args, write_request};
use crate::runtime::features::FirstHost;

/// What follows CLUSTER SYNCSLOTS in the offer and in its answer, before the names.
const WORDS: [&[u8]; 2] = [b"CAPA", b"libraries"];
/// The index of the first name among the arguments.
const NAMES_AT: usize = 2 + WORDS.len();
/// What follows CLUSTER SYNCSLOTS behind the libraries that the target has asked for.
pub(super) const SENT: [&[u8]; 2] = [b"CAPA", b"libraries-sent"];

/// The words before a library's code.
type Command = &'static [&'static [u8]];
const LOAD: Command = &[b"FUNCTION", b"LOAD"];
const REPLACE: Command = &[b"FUNCTION", b"LOAD", b"REPLACE"];

/// The state of all jobs.
#[derive(Default)]
pub(super) struct Exchanges {
    offers: Vec<Offer>,
    wishes: Vec<Wish>,
}

/// A target waits for the libraries that it has asked for.
struct Wish {
    job: HexId,
    /// The source has said SNAPSHOT-EOF, and the job has not heard that yet.
    has_snapshot_ended: bool,
}

/// What a source remembers of its offer to one target.
struct Offer {
    job: HexId,
    /// The highest generation among the libraries that were offered.
    generation: u64,
    /// The names that the target has asked for. `None` until it has answered.
    lacking: Option<HashSet<Vec<u8>>>,
}

/// Names this node's libraries to the target of a job.
pub(super) fn offer(host: &mut impl FirstHost, job: HexId) {
    let libraries = host.core().scripting.libraries().clone();
    let generation = libraries.iter().map(|library| library.generation).max().unwrap_or(0);
    state_mut(host).libraries.offers.push(Offer { job, generation, lacking: None });
    say_names(host, job, libraries.iter().map(|library| library.name.as_slice()));
}

/// Whether a CLUSTER SYNCSLOTS is an offer or its answer.
pub(super) fn is_listing(args: &Args<'_>) -> bool {
    args.iter().skip(2).take(WORDS.len()).eq(WORDS)
}

/// The other node of a job has sent an offer, or the answer to one.
pub(super) fn hear(host: &mut impl FirstHost, job: HexId, args: &Args<'_>) {
    let names = args.iter().skip(NAMES_AT);
    if job_named(host, job).is_some_and(|job| job.end == End::Import) {
        let own = host.core().scripting.libraries().clone();
        let lacking: Vec<&[u8]> = names.filter(|name| !own.contains(name)).collect();
        let wishes = &mut state_mut(host).libraries.wishes;
        if !lacking.is_empty() && wishes.iter().all(|wish| wish.job != job) {
            wishes.push(Wish { job, has_snapshot_ended: false });
        }
        return say_names(host, job, lacking.into_iter());
    }
    let is_open = |offer: &&mut Offer| offer.job == job && offer.lacking.is_none();
    let Some(offer) = state_mut(host).libraries.offers.iter_mut().find(is_open) else { return };
    let lacking = offer.lacking.insert(names.map(Vec::from).collect()).clone();
    send_where(host, job, |library| lacking.contains(library.name.as_slice()).then_some(LOAD));
    say_words(host, job, &SENT);
}

/// The source has said SNAPSHOT-EOF. The job hears that when no more libraries are awaited.
pub(super) fn on_snapshot_end(host: &mut impl FirstHost, job: HexId) {
    match state_mut(host).libraries.wishes.iter_mut().find(|wish| wish.job == job) {
        Some(wish) => wish.has_snapshot_ended = true,
        None => safeguard::begin(host, job, Word::SnapshotEof),
    }
}

/// The source has sent all libraries that this node has asked for, and they are loaded or refused.
pub(super) fn on_sent(host: &mut impl FirstHost, job: HexId) {
    let wish = state_mut(host).libraries.wishes.extract_if(.., |wish| wish.job == job).next();
    if wish.is_some_and(|wish| wish.has_snapshot_ended) {
        safeguard::begin(host, job, Word::SnapshotEof);
    }
}

/// Sends the libraries that were loaded since the offer. Writes are held, so no more can come.
pub(super) fn send_newer(host: &mut impl FirstHost, job: HexId) {
    let offer = state_mut(host).libraries.offers.iter().find(|offer| offer.job == job);
    let Some((generation, sent)) = offer.and_then(|offer| Some((offer.generation, offer.lacking.clone()?))) else {
        return;
    };
    send_where(host, job, |library| {
        (library.generation > generation).then(|| if sent.contains(library.name.as_slice()) { REPLACE } else { LOAD })
    });
}

/// The job has ended.
pub(super) fn forget(host: &mut impl FirstHost, job: HexId) {
    let Exchanges { offers, wishes } = &mut state_mut(host).libraries;
    offers.retain(|offer| offer.job != job);
    wishes.retain(|wish| wish.job != job);
}

fn say_names<'a>(host: &mut impl FirstHost, job: HexId, names: impl Iterator<Item = &'a [u8]>) {
    say_words(host, job, &Vec::from_iter(WORDS.into_iter().chain(names)));
}

/// Sends each library for which `command_for` has a command.
fn send_where(host: &mut impl FirstHost, job: HexId, command_for: impl Fn(&Library) -> Option<Command>) {
    let mut bytes = Vec::new();
    for library in host.core().scripting.libraries().iter() {
        if let Some(command) = command_for(library) {
            write_request(&mut bytes, [command, &[&library.code[..]]].concat().into_iter());
        }
    }
    if let Some(target) = state_mut(host).traffic.end_of(job).filter(|_| !bytes.is_empty()) {
        send(host, target, bytes);
    }
}
