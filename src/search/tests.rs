//! Compares random queries with a plain scan, while keys are written, expire and move. Tasks pause after every step.

mod cursors;
mod documents;
mod node;
mod queries;
mod world;

use queries::Query;
use world::{INDEX, World};

use crate::base::assertions::repetitions;
use crate::base::immutable::Immutable;
use crate::resp::ArgsBuf;
use crate::search::catalog::{Defined, Definitions, Version};
use crate::search::index::{GraphRequest, View, Wish};
use crate::search::job;
use crate::search::scan::{Order, Work};
use crate::search::schema::Definition;
use crate::search::words::Words;

const KEYS_COUNT: usize = 240;
const QUERIES_COUNT: usize = 40;

/// Asks queries, with random events before each.
fn check_queries(mut world: World, unrest_percent: u64, has_writers: bool) {
    for _ in 0..QUERIES_COUNT {
        world.has_writers = true;
        (0..1 << world.pick(9)).for_each(|_| world.act());
        world.has_writers = has_writers;
        world.unrest_percent = unrest_percent;
        Query::any(&mut world.random, !has_writers || world.indexes.len() == 1).check(&mut world);
    }
}

fn seeds(count: u32) -> std::ops::Range<u64> {
    0..repetitions(count).into()
}

#[test]
fn queries_find_what_a_plain_scan_finds() {
    seeds(60).for_each(|seed| check_queries(World::new(seed, 1 + seed as usize % 4, KEYS_COUNT, false), 5, false));
}

#[test]
fn a_query_sees_one_moment_while_keys_change() {
    seeds(60).for_each(|seed| check_queries(World::new(seed, 1 + seed as usize % 4, KEYS_COUNT, false), 15, true));
}

#[test]
fn queries_find_what_a_plain_scan_finds_while_slots_move_between_nodes() {
    seeds(40).for_each(|seed| check_queries(World::new(seed, 3, KEYS_COUNT / 2, true), 40, false));
}

#[test]
fn a_document_that_matches_throughout_comes_once_while_keys_change_and_move_between_nodes() {
    seeds(40).for_each(|seed| check_queries(World::new(seed, 3, KEYS_COUNT / 2, true), 25, true));
}

#[test]
fn deleting_the_documents_leaves_none_while_slots_move_between_nodes() {
    for seed in seeds(200) {
        let mut world = World::new(seed, 3, KEYS_COUNT / 2, true);
        world.has_writers = false;
        (0..3).for_each(|core| world.node(core).settle());
        (0..world.pick(100)).for_each(|_| world.act());
        world.unrest_percent = 80;
        world.delete_documents();
        let left: Vec<_> = world.cores.iter().flat_map(|core| core.keys.hashes.keys()).collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

fn view_of(world: &mut World) -> View {
    world.view(0, Wish { index: INDEX, last_field: Some(0), reads_vectors: true, ..Wish::default() })
}

/// The segments and the bytes of the only node.
fn size_of_index(world: &mut World) -> (usize, usize) {
    (view_of(world).contents.members.len(), world.indexes[0].sizes().memory_bytes())
}

#[test]
fn endless_updates_keep_the_segments_and_the_memory_bounded() {
    const COUNT: usize = 900;
    for seed in 0..2 {
        let mut world = World::new(seed, 1, COUNT, false);
        world.node(0).settle();
        let (segments_count, bytes) = size_of_index(&mut world);
        for round in 0..repetitions(100) as usize {
            for _ in 0..COUNT {
                // In every other round, a few keys get all writes.
                let id = world.pick(if round % 2 == 0 { COUNT } else { 5 });
                if world.pick(10) == 0 {
                    world.set(id, None)
                } else {
                    world.write(id)
                }
                world.node(0).index_some(0);
                world.node(0).keep_up();
            }
            let size = size_of_index(&mut world);
            assert!(
                size.0 <= 2 * segments_count + 6 && size.1 <= 3 * bytes,
                "{size:?} after {segments_count}, {bytes}"
            );
        }
        (0..COUNT).for_each(|id| world.set(id, None));
        world.node(0).settle();
        assert_eq!(size_of_index(&mut world), size_of_index(&mut World::new(seed, 1, 0, false)));
    }
}

#[test]
fn slots_that_change_their_cores_touch_no_segment_and_no_graph() {
    let mut world = World::new(1, 3, KEYS_COUNT, false);
    world.node(0).settle();
    let before = view_of(&mut world);
    (0..20).for_each(|id| world.relocate(id, id % 3));
    world.node(0).settle();
    let after = view_of(&mut world);
    assert!(after.contents.is_same(&before.contents) && after.vectors.unwrap().is_same(&before.vectors.unwrap()));
    check_queries(world, 0, false);
}

#[test]
fn a_rebuilt_index_takes_its_links_from_the_graph_of_another_layout() {
    let mut files = Vec::new();
    let mut open_file = Vec::new();
    // Returns the vectors that were linked one by one, and all linked ones.
    let mut build = |cores_count| {
        let mut world = World::new(1, cores_count, 3600, false);
        for _ in 0..3 {
            world.node(0).settle();
            for request in world.indexes[0].take_graph_requests() {
                match request {
                    GraphRequest::Read(name) => {
                        let file = files.iter().find(|(other, _)| *other == name);
                        world.indexes[0].adopt_graph(name, file.map_or(Vec::new(), |(_, bytes)| Vec::clone(bytes)));
                    }
                    GraphRequest::Write { bytes, is_first, completes } => {
                        assert_eq!(is_first, open_file.is_empty());
                        open_file.extend(bytes);
                        files.extend(completes.map(|name| (name, std::mem::take(&mut open_file))));
                    }
                }
            }
            world.indexes[0].find_graphs_to_write();
        }
        let view = view_of(&mut world);
        let graph = &view.vectors_of(5).unwrap().index;
        (graph.graph_changes() as usize, graph.linked_count())
    };
    let (linked_anew, count) = build(1);
    assert!(count >= 1000 && linked_anew == count, "{linked_anew} of {count}");

    let (linked_anew, count_again) = build(3);
    assert!(count_again == count && linked_anew < count / 20, "{linked_anew} of {count_again}");
}

#[test]
fn writes_that_outrun_the_graph_and_the_queue_need_no_more_memory() {
    let mut world = World::new(1, 1, 60, false);
    world.node(0).settle();
    (0..5000).for_each(|number| world.write(number % 60));
    assert!(world.cores[0].delta.backlog() <= 1024 + 60);
    for number in 0..5000 {
        world.write(number % 60);
        while world.node(0).index_some(0) {}
    }
    let waiting_count = world.indexes[0].sizes().unlinked_count;
    assert!(waiting_count <= 2 * 60, "{waiting_count}");
    check_queries(world, 5, false);
}

#[test]
fn segments_stay_few_although_a_view_has_each() {
    for keys_count in [1, 60] {
        let mut world = World::new(1, 1, keys_count, false);
        for number in 0..400 {
            let view = view_of(&mut world);
            assert!(view.contents.members.len() < 24, "{}", view.contents.members.len());
            world.write(number % keys_count);
            while world.node(0).index_some(0) {}
            world.node(0).keep_up();
        }
    }
}

#[test]
fn deleting_the_documents_spares_keys_that_have_just_left_the_index() {
    let mut world = World::new(1, 1, KEYS_COUNT, false);
    world.node(0).settle();
    let order = Order { view: Some(view_of(&mut world)), ..Order::new(INDEX, Work::Delete, None) };
    for id in 10..KEYS_COUNT {
        let hash = world.versions[id].last().cloned().flatten();
        world.set(id, hash.map(|hash| documents::Hash { longitude: 999, ..hash }));
    }
    world.run_task(0, job::Order::Index(order)).unwrap();
    assert_eq!(world.cores[0].keys.hashes.len(), KEYS_COUNT - 10);
}

#[test]
fn old_values_that_are_given_up_break_the_seals_of_all_indexes() {
    let mut world = World::new(1, 1, 10, false);
    world.node(0).settle();
    let words: ArgsBuf = "PREFIX 1 other: SCHEMA n NUMERIC".split(' ').collect();
    let other = Defined::new(Immutable::new(Definition::parse(Words(words.as_args())).unwrap()), 2);
    let own = Defined::new(view_of(&mut world).moment.definition, 2);
    let indexes = [(INDEX, own), (Version { time_ms: 2, random: 0 }, other.clone())];
    world.node(0).follow(&Immutable::new(Definitions::new(2, indexes.into_iter())));
    world.node(0).settle();
    for (bytes_max, is_intact) in [(usize::MAX, true), (0, false)] {
        world.versions_bytes_max = bytes_max;
        world.write(0);
        let _view = world.view(0, Wish { index: INDEX, reads_keys: true, ..Wish::default() });
        let sealed = other.seal.renew();
        world.write(0);
        assert_eq!(sealed.is_intact(), is_intact);
    }
}
