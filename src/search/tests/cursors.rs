//! Cursors and limits: what they show beside writers, and what they cost.

use super::world::World;
use super::{KEYS_COUNT, seeds};
use crate::search::plan::QueryCommand;

const FILTERED: &str = "* LOAD 2 tag revision FILTER @tag=='t1'";

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

/// The values that follow the name `revision` in replies.
fn revisions(reply: &[String]) -> Vec<u64> {
    reply.windows(2).filter(|pair| pair[0] == "revision").map(|pair| pair[1].parse().unwrap()).collect()
}

#[test]
fn cursors_of_different_moments_each_show_their_own() {
    let shapes = ["", " SORTBY 1 @number MAX 999", " LIMIT 5 21"].map(|more| format!("{FILTERED}{more}"));
    for seed in seeds(12) {
        let mut world = World::new(seed, 1 + seed as usize % 3, KEYS_COUNT, false);
        world.drops_slots = false;
        let mut open = Vec::new();
        for round in 0..80 {
            world.unrest_percent = 0;
            if round < 30 && round % 3 == 0 {
                let query = &shapes[world.pick(3)];
                let expected = revisions(&world.query(QueryCommand::Aggregate, &words(query)));
                let (page, cursor) = world.open_cursor(&words(&format!("{query} WITHCURSOR COUNT 7")));
                open.push((cursor, revisions(&page), expected));
            }
            world.unrest_percent = 20;
            (0..world.pick(200)).for_each(|_| world.act());
            open.retain_mut(|(cursor, seen, expected)| {
                let page = world.read_cursor(cursor);
                seen.extend(revisions(&page));
                let has_ended = page.last().unwrap() == "0";
                assert!(!has_ended || seen == expected, "{seen:?}\n{expected:?}");
                !has_ended
            });
        }
        assert!(open.is_empty());
        world.node(0).settle();
        assert!(world.cores.iter().all(|core| core.delta.versions_bytes() == 0));
        assert_eq!(world.indexes[0].retained_bytes(), 0);
    }
}

#[test]
fn saved_values_are_bounded_and_no_row_contradicts_its_filter_without_them() {
    for more in ["", "SORTBY 1 @number MAX 999 "] {
        let mut world = World::new(1, 2, KEYS_COUNT, false);
        world.versions_bytes_max = 2000;
        let (mut page, cursor) = world.open_cursor(&words(&format!("{FILTERED} {more}WITHCURSOR COUNT 2")));
        (0..KEYS_COUNT).for_each(|id| world.write(id));
        assert!(world.cores.iter().all(|core| core.delta.versions_bytes() <= 2000));
        let passing =
            Vec::from_iter(world.versions.iter().flatten().flatten().filter(|it| it.tag == 1).map(|it| it.revision));
        while page.last().unwrap() != "0" {
            page.extend(world.read_cursor(&cursor));
        }
        assert!(revisions(&page).len() > 10 && revisions(&page).iter().all(|revision| passing.contains(revision)));
    }
}

#[test]
fn the_first_rows_take_no_more_steps_among_more_matches() {
    for (cores_count, more) in
        [(1, "LIMIT 0 5"), (3, "LIMIT 0 5"), (1, "WITHCURSOR COUNT 5"), (3, "WITHCURSOR COUNT 5")]
    {
        let [few, many] = [120, 3600].map(|count| {
            let mut world = World::new(2, cores_count, count, false);
            let query = words(&format!("* LOAD 2 tag revision FILTER @tag!='none' {more}"));
            assert_eq!(revisions(&world.query(QueryCommand::Aggregate, &query)).len(), 5);
            world.steps_count
        });
        assert!(many <= 2 * few, "{few} and {many} steps for {more}");
    }
}
