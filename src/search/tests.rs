//! Compares random queries with a plain scan, while keys are written, expire and move. Tasks pause after every step.

mod documents;
mod queries;
mod world;

use queries::Query;
use world::{INDEX, World};

use crate::base::assertions::repetitions;
use crate::search::index::GraphRequest;
use crate::search::scan::{Order, Progress, Slice, SlotView, Task, Work};

const KEYS_COUNT: usize = 240;
const QUERIES_COUNT: usize = 40;

/// Asks queries, with random events before each.
fn check_queries(mut world: World, unrest_percent: u64, has_writers: bool) {
    for _ in 0..QUERIES_COUNT {
        world.has_writers = true;
        (0..1 << world.pick(9)).for_each(|_| world.act());
        world.has_writers = has_writers;
        world.unrest_percent = unrest_percent;
        Query::any(&mut world.random, !has_writers).check(&mut world);
    }
}

fn seeds(count: u32) -> std::ops::Range<u64> {
    0..repetitions(count).into()
}

#[test]
fn queries_find_what_a_plain_scan_finds() {
    seeds(60).for_each(|seed| check_queries(World::new(seed, 1 + seed as usize % 3, KEYS_COUNT, false), 5, false));
}

#[test]
fn a_document_that_matches_throughout_comes_once_while_keys_change() {
    seeds(60).for_each(|seed| check_queries(World::new(seed, 1 + seed as usize % 3, KEYS_COUNT, false), 15, true));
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
        world.cores.iter_mut().for_each(world::Core::settle);
        (0..world.pick(100)).for_each(|_| world.act());
        world.unrest_percent = 80;
        world.delete_documents();
        let left: Vec<_> = world.cores.iter().flat_map(|core| core.keys.hashes.keys()).collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

/// The segments and the bytes of the only core.
fn size_of_index(world: &World) -> (usize, usize) {
    let indexes = &world.cores[0].indexes;
    let parts = || indexes.get(INDEX).unwrap().parts().map(|(_, part)| part);
    let bytes: usize = parts().map(|part| part.sizes().memory_bytes()).sum();
    (parts().map(|view| view.part.segments().count()).sum(), bytes + indexes.retained_bytes())
}

#[test]
fn endless_updates_keep_the_segments_and_the_memory_bounded() {
    const COUNT: usize = 900;
    for seed in 0..2 {
        let mut world = World::new(seed, 1, COUNT, false);
        world.cores[0].settle();
        let (segments_count, bytes) = size_of_index(&world);
        for round in 0..repetitions(100) as usize {
            for _ in 0..COUNT {
                // In every other round, a few keys get all writes.
                let id = world.pick(if round % 2 == 0 { COUNT } else { 5 });
                if world.pick(10) == 0 {
                    world.set(id, None)
                } else {
                    world.write(id)
                }
                let world::Core { keys, indexes, .. } = &mut world.cores[0];
                indexes.index_next(keys);
                indexes.keep_up(keys, None);
            }
            let size = size_of_index(&world);
            assert!(
                size.0 <= 2 * segments_count + 6 && size.1 <= 3 * bytes,
                "{size:?} after {segments_count}, {bytes}"
            );
        }
        (0..COUNT).for_each(|id| world.set(id, None));
        world.cores[0].settle();
        assert_eq!(size_of_index(&world), (0, 0));
    }
}

#[test]
fn after_slots_have_moved_each_core_has_one_part_again() {
    for seed in seeds(20) {
        let mut world = World::new(seed, 3, KEYS_COUNT, false);
        for _ in 0..20 {
            (0..world.pick(300)).for_each(|_| world.act());
            let (id, target) = (world.pick(KEYS_COUNT), world.pick(3));
            world.relocate(id, target);
        }
        // A core takes a part over when the others have let go of it.
        (0..3).for_each(|_| world.cores.iter_mut().for_each(world::Core::settle));
        for core in &world.cores {
            assert!(core.indexes.get(INDEX).is_none_or(|index| index.parts().all(|(number, _)| number == 0)));
        }
        check_queries(world, 0, false);
    }
}

#[test]
fn a_rebuilt_index_takes_its_links_from_the_stored_graphs() {
    let mut world = World::new(1, 1, 3600, false);
    let core = &mut world.cores[0];
    let mut files = Vec::new();
    let mut open_file = Vec::new();
    // Returns the vectors that were linked one by one, and all linked ones, in the graphs that are large enough for a file.
    let mut build = |core: &mut world::Core| {
        for _ in 0..3 {
            core.settle();
            for request in core.indexes.take_graph_requests() {
                match request {
                    GraphRequest::Read(name) => {
                        let file = files.iter().find(|(other, _)| *other == name);
                        core.indexes.adopt_graph(name, file.map_or(Vec::new(), |(_, bytes)| Vec::clone(bytes)));
                    }
                    GraphRequest::Write { bytes, is_first, completes } => {
                        assert_eq!(is_first, open_file.is_empty());
                        open_file.extend(bytes);
                        files.extend(completes.map(|name| (name, std::mem::take(&mut open_file))));
                    }
                }
            }
            core.indexes.find_graphs_to_write();
        }
        let graphs = core.indexes.get(INDEX).unwrap().parts().filter_map(|(_, view)| view.part.vectors(5));
        let large = graphs.filter(|graph| graph.linked_count() >= 1000);
        large.fold((0, 0), |sum, graph| (sum.0 + graph.graph_changes() as usize, sum.1 + graph.linked_count()))
    };
    let (linked_anew, count) = build(core);
    assert!(count >= 1000 && linked_anew == count, "{linked_anew} of {count}");
    core.indexes.restart();
    let (linked_anew, count_again) = build(core);
    assert!(count_again == count && linked_anew < count / 20, "{linked_anew} of {count_again}");
}

#[test]
fn writes_that_outrun_the_graph_and_the_queue_need_no_more_memory() {
    let mut world = World::new(1, 1, 60, false);
    world.cores[0].settle();
    (0..5000).for_each(|number| world.write(number % 60));
    assert!(world.cores[0].indexes.backlog() <= 1024 + 60);
    for number in 0..5000 {
        world.write(number % 60);
        let world::Core { keys, indexes, .. } = &mut world.cores[0];
        while indexes.index_next(keys) {}
    }
    let graphs = world.cores[0].indexes.get(INDEX).unwrap().parts().filter_map(|(_, view)| view.part.vectors(5));
    let waiting_count: usize = graphs.map(|graph| graph.unlinked_count()).sum();
    assert!(waiting_count <= 2 * 60, "{waiting_count}");
    check_queries(world, 5, false);
}

#[test]
fn writes_to_the_only_document_share_segments_while_a_query_runs() {
    let mut world = World::new(1, 1, 1, false);
    world.cores[0].settle();
    let query = world.cores[0].indexes.begin_query();
    for _ in 0..400 {
        let hash = documents::Hash::any(0, world.cores[0].keys.now, &mut world.random);
        world.set(0, Some(hash));
        let world::Core { keys, indexes, .. } = &mut world.cores[0];
        indexes.index_next(keys);
        indexes.keep_up(keys, Some(query));
    }
    // In tests, a segment is small with fewer than two documents.
    let (segments_count, _) = size_of_index(&world);
    assert!(segments_count < 250, "{segments_count}");
}

#[test]
fn deleting_the_documents_spares_keys_that_have_just_left_the_index() {
    let mut world = World::new(1, 1, KEYS_COUNT, false);
    world.cores[0].settle();
    let mut task = Task::new(Order { index: INDEX, work: Work::Delete, scope: None });
    let mut step = |world: &mut World| {
        let world::Core { keys, indexes, .. } = &mut world.cores[0];
        task.run(Slice { indexes, documents: keys, slots: &SlotView::default, is_over: &|| false })
    };
    assert!(matches!(step(&mut world), Progress::Delete(keys) if !keys.is_empty()));
    for id in 0..KEYS_COUNT {
        let hash = world.versions[id].last().cloned().flatten();
        world.set(id, hash.map(|hash| documents::Hash { longitude: 999, ..hash }));
    }
    while let Progress::Delete(keys) = step(&mut world) {
        assert_eq!(keys, []);
    }
}
