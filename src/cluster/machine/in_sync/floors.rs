//! *Floors*, by which a member learns that it has started on an older volume, even if no other member is up.
//!
//! ```text
//! a member's files name an offset   it tells the voters and the nodes of its shard, one after the other
//! a node opens a link               it is told its last floor, before any answer
//! the floor is above its files      it takes a new copy id, and so is no member
//! ```
//!
//! A restarted node leads only after a majority has answered it. So it has heard what they remember by then.

use super::{SyncState, is_serving, renew_copy};
use crate::base::hash::HashMap;
use crate::base::hex::HexId;
use crate::base::leadership::{Files, HistoryPlace};
use crate::base::member::CopyId;
use crate::cluster::machine::scope::{Reader, Scope};
use crate::cluster::machine::{LinkId, Now};
use crate::cluster::message::Body;
use crate::cluster::node::NodeIndex;
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::floor::Floor;
use crate::cluster::sync::message::SyncMessage;

/// One node is told after each such time, so the traffic does not grow with the cluster.
const TELL_INTERVAL_MS: u64 = 200;
/// Floors that have changed go into nodes.conf so often, and at a normal stop.
const STORE_INTERVAL_MS: u64 = 60_000;

/// This node's floor, and those of others. Times are monotonic milliseconds.
#[derive(Clone, Debug, Default)]
pub(super) struct Floors {
    run: CopyId,
    /// Up to this offset the data come from the files, or from a primary.
    inherited: u64,
    /// The last place that the append-only files have named, with the copy that they were then.
    stored: Option<(CopyId, HistoryPlace)>,
    /// The floor that is being told, and how many nodes are still to hear it.
    own: Option<Floor>,
    untold_count: usize,
    told_count: usize,
    tells_at_ms: u64,
    /// The floors of other nodes, each with the last link over which its node was reminded.
    heard: HashMap<HexId, (Floor, Option<LinkId>)>,
    stores_at_ms: u64,
}

impl Floors {
    /// This node has started from `files`.
    pub fn begin(state: &mut ClusterState, now: Now, files: Files) -> Floors {
        if ends_series(state, files) {
            state.sync.series = CopyId::NONE;
        }
        Floors {
            inherited: files.place().map_or(0, |place| place.offset),
            heard: state.sync.floors.iter().map(|(node, floor)| (*node, (*floor, None))).collect(),
            stores_at_ms: now.ms + STORE_INTERVAL_MS,
            ..Floors::default()
        }
    }
}

impl SyncState {
    /// The append-only files name this place as safely as they have acknowledged writes.
    pub fn note_stored_offset(&mut self, state: &ClusterState, place: HistoryPlace) {
        self.floors.stored = Some((state.sync.copy, place));
    }

    /// Another node has told its floor over this link.
    pub fn remember_floor(&mut self, link: LinkId, node: HexId, floor: Floor) {
        self.floors.heard.insert(node, (floor, Some(link)));
    }

    /// What a node must be told before any answer over a link that it has opened.
    pub fn take_reminder(&mut self, link: LinkId, node: &HexId) -> Option<Body> {
        let (floor, last_link) = self.floors.heard.get_mut(node)?;
        (last_link.replace(link) != Some(link)).then(|| Body::Sync(Box::new(SyncMessage::YourFloor(*floor))))
    }
}

/// Whether the offsets begin at 0 again after a start from these files. nodes.conf must say so first.
pub(super) fn ends_series(state: &ClusterState, files: Files) -> bool {
    files.place().is_none() && state.sync.series != CopyId::NONE
}

/// An operator goes back to this node's files, so its earlier floors no longer count.
pub fn end_series(scope: &mut Scope<'_, SyncState>) {
    scope.state.sync.series = CopyId::NONE;
}

/// Another node remembers this floor of this one.
pub fn check_floor(scope: &mut Scope<'_, SyncState>, floor: Floor) {
    note_received_data(scope);
    let Floors { run, inherited, .. } = scope.own.floors;
    let is_own = floor.copy == scope.state.sync.copy && floor.series == scope.state.sync.series;
    if is_own && floor.run != run && floor.offset > inherited && scope.others.data.files().is_some() {
        tracing::warn!(
            "This node has started on an older volume: its files end at offset {inherited}, and had reached {}. It leaves \
             the in-sync set.",
            floor.offset
        );
        renew_copy(scope);
    }
}

/// Periodic work.
pub fn tick_floors(scope: &mut Scope<'_, SyncState>, now: Now) {
    if !scope.state.map().is_on() || scope.others.data.files().is_none() {
        return;
    }
    if scope.state.sync.series == CopyId::NONE {
        scope.state.sync.series = CopyId::random(scope.random);
        scope.outbox.is_unsaved = true;
    }
    if scope.own.floors.run == CopyId::NONE {
        scope.own.floors.run = CopyId::random(scope.random);
    }
    note_received_data(scope);
    if now.ms >= scope.own.floors.tells_at_ms {
        scope.own.floors.tells_at_ms = now.ms + TELL_INTERVAL_MS;
        tell_next_node(scope, now);
    }
    if now.ms >= scope.own.floors.stores_at_ms {
        scope.own.floors.stores_at_ms = now.ms + STORE_INTERVAL_MS;
        store_floors(scope);
    }
}

/// A replica that catches up makes good what its files have lacked.
fn note_received_data(scope: &mut Scope<'_, SyncState>) {
    let data = scope.others.data;
    if let Some(place) = data.own_place(scope.state).filter(|_| data.is_linked_to_primary()) {
        scope.own.floors.inherited = scope.own.floors.inherited.max(place.offset);
    }
}

/// Puts the floors of the nodes that are still known into nodes.conf.
pub(super) fn store_floors(scope: &mut Scope<'_, SyncState>) {
    let heard = &mut scope.own.floors.heard;
    heard.retain(|node, _| scope.state.find(node).is_some());
    let floors: Vec<_> =
        scope.state.nodes().iter().filter_map(|node| Some((node.id, heard.get(&node.id)?.0))).collect();
    scope.outbox.is_unsaved |= scope.state.sync.floors != floors;
    scope.state.sync.floors = floors;
}

/// Tells one node the floor of the last call, and takes the present one for the next.
fn tell_next_node(scope: &mut Scope<'_, SyncState>, now: Now) {
    let present = own_floor(scope.reader(), now);
    let state = &*scope.state;
    let listens = |index: &NodeIndex| {
        let node = state.node(*index);
        is_up(node) && node.contact.sync.is_some() && (state.is_voter(node) || node.shard == state.myself().shard)
    };
    let listeners: Vec<NodeIndex> = state.indexes().skip(1).filter(listens).collect();
    let floors = &mut scope.own.floors;
    let last = std::mem::replace(&mut floors.own, present);
    let due = last.filter(|_| floors.untold_count > 0).zip(floors.told_count.checked_rem(listeners.len()));
    floors.untold_count = if last == present { floors.untold_count.saturating_sub(1) } else { listeners.len() };
    if let Some((floor, place)) = due {
        floors.told_count += 1;
        scope.send_to(listeners[place], Body::Sync(Box::new(SyncMessage::MyFloor(floor))));
    }
}

/// The floor of this node, if it is a member that serves or follows.
fn own_floor(reader: Reader<'_, SyncState>, now: Now) -> Option<Floor> {
    let Reader { own, state, others } = reader;
    let is_active = state.is_in_sync() == Some(true) && (others.data.is_linked_to_primary() || is_serving(reader, now));
    let present = others.data.own_place(state).filter(|_| is_active)?;
    let offset = if state.settings.has_files {
        own.floors.stored.filter(|(copy, place)| *copy == state.sync.copy && present.covers(place))?.1.offset
    } else {
        // Only the snapshot of a normal stop keeps a node in its set. Any offset above the last one exposes all of them.
        let end = if state.myself().is_primary() { own.data_end.min(present.offset) } else { present.offset };
        end.min(others.data.files()?.place()?.offset + 1)
    };
    Some(Floor { copy: state.sync.copy, series: state.sync.series, run: own.floors.run, offset })
}
