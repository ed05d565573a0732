//! Distances against plain arithmetic, and the graph against exact searches.

use std::collections::BTreeMap;

use super::distance::sum_with;
use super::*;
use crate::base::random::Random;
use crate::base::vectors::Vectors;

const FORMAT: VectorFormat = VectorFormat { element: ElementType::Float32, dimensions: 6, metric: Metric::L2 };
const OPTIONS: GraphOptions = GraphOptions { links_count: 6, candidates_count: 40 };

fn encode(element: ElementType, numbers: &[f64]) -> Vec<u8> {
    let mut bytes = Vec::new();
    assert!(numbers.iter().all(|number| element.encode(*number, &mut bytes)));
    bytes
}

/// An index, and the row of each label in it.
struct Model {
    index: VectorIndex,
    rows: BTreeMap<u32, u32>,
    next_label: u32,
    random: Random,
}

impl Model {
    fn new(options: GraphOptions) -> Model {
        let index = VectorIndex::new(FORMAT, Some(options));
        Model { index, rows: BTreeMap::new(), next_label: 0, random: Random::new(1) }
    }

    fn linked(count: usize) -> Model {
        let mut model = Model::new(OPTIONS);
        model.add_random(count);
        model.settle();
        model
    }

    /// A model with the same vectors in other rows, of which none is linked.
    fn reloaded(&self, options: GraphOptions) -> Model {
        let mut model = Model::new(options);
        self.rows.values().rev().for_each(|row| model.add(self.index.bytes(*row)));
        model.random = self.random.clone();
        model
    }

    fn vector(&mut self) -> Vec<u8> {
        encode(FORMAT.element, &[(); FORMAT.dimensions].map(|()| self.random.unit()))
    }

    fn add(&mut self, bytes: &[u8]) {
        self.rows.insert(self.next_label, self.index.insert(bytes, self.next_label));
        self.next_label += 1;
    }

    fn add_random(&mut self, count: usize) {
        for _ in 0..count {
            let vector = self.vector();
            self.add(&vector);
        }
    }

    fn remove_random(&mut self, count: usize) {
        for _ in 0..count.min(self.rows.len()) {
            let label = *self.rows.keys().nth(self.random.below(self.rows.len() as u64) as usize).unwrap();
            self.index.remove(self.rows.remove(&label).unwrap());
        }
    }

    fn stored(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = GraphWriter::new();
        while !writer.step(&self.index, &mut bytes) {}
        bytes
    }

    fn work(&mut self) {
        if let Some(Moved { label, old_row, new_row }) = self.index.work() {
            assert_eq!(self.rows.insert(label, new_row), Some(old_row));
        }
    }

    /// Begins a round if one is wanted, and lets `meanwhile` happen while its searches run.
    fn run_round(&mut self, workers_count: usize, meanwhile: impl FnOnce(&mut Model)) {
        if !self.index.wants_round() {
            return self.work();
        }
        let number = self.random.next_u64();
        let searches = self.index.begin_round(number, workers_count);
        meanwhile(self);
        for mut search in searches {
            assert!(self.index.awaits_links());
            self.work();
            while !search.step() {}
            self.index.take_links(number, search);
        }
    }

    fn link_in_rounds(&mut self, workers_count: usize) {
        while self.index.has_work() {
            self.run_round(workers_count, |_| {});
        }
    }

    /// Does all work, and checks that each link goes both ways.
    fn settle(&mut self) {
        while self.index.has_work() {
            self.work();
        }
        assert_eq!(self.index.linked_count(), self.rows.len());
        assert_eq!((self.index.rows.count() as usize, self.index.waste_bytes()), (self.rows.len(), 0));
        let graph = self.index.graph.as_ref().unwrap();
        assert_eq!((0..graph.rows_count()).filter(|row| graph.contains(*row)).count(), self.rows.len());
        for row in self.rows.values().copied() {
            for level in 0..graph.levels_count(row) {
                let links = graph.links(row, level);
                assert!(links.is_sorted_by(|one, other| one < other));
                assert!(
                    links.iter().all(|link| graph.may_link(row, *link, level) && graph.are_linked(*link, row, level))
                );
            }
        }
    }

    fn search(&self, query: &[u8], width: usize) -> Vec<Found> {
        self.index.search(Vector::new(FORMAT, query), width, usize::MAX, &|_| true).unwrap()
    }

    /// Checks that all vectors can be reached, and that searches find nearly all of the ten nearest.
    fn assert_sound(&mut self) {
        self.settle();
        assert_eq!(self.search(&[0; 24], usize::MAX).len(), self.rows.len());
        let mut hits_count = 0;
        for _ in 0..30 {
            let query = self.vector();
            let mut exact: Vec<f64> =
                self.rows.values().map(|row| self.index.distance(Vector::new(FORMAT, &query), *row)).collect();
            exact.sort_by(f64::total_cmp);
            hits_count += self.search(&query, 30).iter().take(10).filter(|found| found.distance <= exact[9]).count();
        }
        assert!(hits_count >= 291, "{hits_count} of 300");
    }
}

#[test]
fn distances_are_those_of_plain_arithmetic() {
    let mut random = Random::new(1);
    for (_, element) in ElementType::NAMED {
        for dimensions in [1, 7, 32, 45, 129, 300] {
            let lowest = if element == ElementType::Uint8 { 0.0 } else { -100.0 };
            let [one, other]: [Vec<f64>; 2] =
                [(); 2].map(|()| (0..dimensions).map(|_| lowest + random.below(200) as f64).collect());
            let product = |one: &[f64], other: &[f64]| one.iter().zip(other).map(|(a, b)| a * b).sum::<f64>();
            let [ones, mixed, others] = [product(&one, &one), product(&one, &other), product(&other, &other)];
            let expected = [ones - 2.0 * mixed + others, 1.0 - mixed, 1.0 - mixed / (ones * others).sqrt()];
            for ((_, metric), expected) in Metric::NAMED.into_iter().zip(expected) {
                let format = VectorFormat { element, dimensions, metric };
                let [one, other] = [&one, &other].map(|numbers| encode(element, numbers));
                let distance = Vector::new(format, &one).distance(Vector::new(format, &other), format);
                assert!((distance - expected).abs() <= 1e-6 * expected.abs().max(1.0), "{format:?}: {distance}");
            }
        }
    }
}

#[test]
fn distances_do_not_depend_on_the_instructions() {
    let mut random = Random::new(1);
    for (_, element) in ElementType::NAMED {
        let mut number = || if element.bytes() == 1 { random.below(128) as f64 } else { random.unit() - 0.5 };
        let [one, other] = [(); 2].map(|()| encode(element, &[(); 333].map(|()| number())));
        let sums = |vectors| [sum_with::<true>, sum_with::<false>].map(|sum| sum(vectors, element, &one, &other));
        assert_eq!(sums(Vectors::widest()), sums(Vectors::BASELINE));
    }
}

#[test]
fn the_longest_integer_vectors_do_not_overflow() {
    let format = VectorFormat { element: ElementType::Uint8, dimensions: DIMENSIONS_MAX, metric: Metric::L2 };
    let [low, high] = [0, 255].map(|byte| vec![byte; DIMENSIONS_MAX]);
    assert_eq!(Vector::new(format, &low).distance(Vector::new(format, &high), format), 255.0 * 255.0 * 32_768.0);
}

#[test]
fn a_search_keeps_to_its_filter_and_its_limit() {
    let mut model = Model::linked(300);
    let query = model.vector();
    let search =
        |visits_max| model.index.search(Vector::new(FORMAT, &query), 10, visits_max, &|label| label % 100 == 0);
    assert_eq!(search(usize::MAX).map(|found| found.len()), Some(3));
    assert_eq!(search(50), None);
}

#[test]
fn rounds_keep_the_recall_also_for_copies_and_for_near_vectors_that_come_together() {
    for workers_count in [1, 3, 8] {
        let mut model = Model::new(OPTIONS);
        let copied = model.vector();
        let mut vectors: Vec<Vec<u8>> = (0..800).map(|_| model.vector()).collect();
        vectors.sort_by_key(|vector| (10.0 * f32::from_le_bytes(vector[..4].try_into().unwrap())) as u32);
        for vector in vectors {
            model.add(&vector);
            model.add(&copied);
        }
        model.link_in_rounds(workers_count);
        model.assert_sound();
    }
}

#[test]
fn vectors_may_come_and_go_while_a_round_searches() {
    let mut model = Model::linked(100);
    for round in 0..400 {
        model.run_round(3, |model| {
            model.remove_random([5, 60, 1000][round % 3]);
            model.add_random(80);
        });
        (0..round % 50).for_each(|_| model.run_round(2, |_| {}));
        model.add_random(usize::from(!model.index.has_work()) * 100);
        assert_eq!(model.index.linked_count() + model.index.unlinked_labels().count(), model.rows.len());
    }
    model.add_random(300);
    model.link_in_rounds(3);
    model.assert_sound();
}

#[test]
fn updates_keep_the_recall() {
    let mut model = Model::linked(600);
    model.assert_sound();
    for _ in 0..20 {
        model.remove_random(100);
        model.settle();
        model.add_random(100);
    }
    model.assert_sound();
}

#[test]
fn updates_that_outrun_the_graph_reuse_the_rows() {
    let mut model = Model::linked(640);
    for _ in 0..2000 {
        model.remove_random(1);
        model.add_random(1);
    }
    assert!(model.index.rows.count() <= 690, "{}", model.index.rows.count());
    model.assert_sound();
}

#[test]
fn rows_are_freed_before_further_vectors_are_linked() {
    let mut model = Model::linked(200);
    model.add_random(400);
    model.remove_random(300);
    while model.index.has_waste() {
        model.work();
    }
    assert!(model.index.rows.count() == 300 && model.index.unlinked_count() > 150);
    model.assert_sound();
}

#[test]
fn sketches_cost_no_recall_and_no_precision() {
    // An offset or one large element leaves nothing of the differences in the sketches. The last queries lack that element.
    let shapes: [fn(bool, usize, f64) -> f64; 4] = [
        |_, _, number| number,
        |_, _, number| 1000.0 + 10.0 * number,
        |_, at, number| if at == 0 { 300.0 } else { number },
        |is_query, at, number| if at == 0 && !is_query { 300.0 } else { number },
    ];
    let mut random = Random::new(1);
    for (shape, (_, metric)) in shapes.into_iter().flat_map(|shape| Metric::NAMED.map(|metric| (shape, metric))) {
        let format = VectorFormat { element: ElementType::Float32, dimensions: 64, metric };
        let mut vector = |is_query| {
            let seeds = [(); 5].map(|()| random.unit() - 0.5);
            let numbers = (0..64).map(|at| shape(is_query, at, seeds[at % 5] + seeds[at % 3] * (at as f64 / 64.0)));
            encode(format.element, &numbers.collect::<Vec<_>>())
        };
        let vectors: Vec<Vec<u8>> = (0..160).map(|number| vector(number < 10)).collect();
        let (queries, vectors) = vectors.split_at(10);
        let hits_count = |has_sketches| {
            let mut index = VectorIndex::new(format, Some(OPTIONS));
            index.rows = Rows::new(format, has_sketches);
            let rows: Vec<u32> = vectors.iter().zip(0..).map(|(vector, label)| index.insert(vector, label)).collect();
            while index.has_work() {
                index.work();
            }
            let of_query = |query| {
                let mut exact: Vec<f64> = rows.iter().map(|row| index.distance(query, *row)).collect();
                let found = index.search(query, 15, usize::MAX, &|_| true).unwrap();
                assert!(found.iter().all(|one| one.distance == exact[one.label as usize]));
                exact.sort_by(f64::total_cmp);
                found.iter().take(10).filter(|one| one.distance <= exact[9]).count()
            };
            queries.iter().map(|query| Vector::new(format, query)).map(of_query).sum::<usize>()
        };
        let [with, without] = [true, false].map(hits_count);
        assert!(with + 2 >= without, "{metric:?}: {with} instead of {without}");
    }
}

#[test]
fn the_inner_product_finds_the_best_among_vectors_of_different_lengths() {
    let format = VectorFormat { element: ElementType::Float32, dimensions: 128, metric: Metric::InnerProduct };
    let mut random = Random::new(1);
    let mut vector = || encode(format.element, &[(); 128].map(|()| random.unit()));
    let mut index = VectorIndex::new(format, Some(GraphOptions { links_count: 16, candidates_count: 100 }));
    let rows: Vec<u32> = (0..1500).map(|label| index.insert(&vector(), label)).collect();
    while index.has_work() {
        index.work();
    }
    let hits_count = |query: Vec<u8>| {
        let query = Vector::new(format, &query);
        let mut exact: Vec<f64> = rows.iter().map(|row| index.distance(query, *row)).collect();
        exact.sort_by(f64::total_cmp);
        index.search(query, 10, usize::MAX, &|_| true).unwrap().iter().filter(|one| one.distance <= exact[9]).count()
    };
    let hits_count: usize = (0..30).map(|_| vector()).map(hits_count).sum();
    assert!(hits_count >= 225, "{hits_count} of 300");
}

#[test]
fn only_vectors_that_sketches_tell_apart_get_an_estimate() {
    let format = VectorFormat { element: ElementType::Float64, dimensions: 100, metric: Metric::L2 };
    let mut random = Random::new(1);
    let [one, other] = [(); 2].map(|()| [(); 100].map(|()| random.unit() - 0.5));
    let rows = Rows::new(format, true);
    let sketch = |numbers: &[f64]| rows.sketch_of(&encode(format.element, numbers)).unwrap();
    let estimate = |numbers: &[f64]| sketch::estimate(&sketch(&one), &sketch(numbers), format.metric);
    let exact: f64 = one.iter().zip(other).map(|(one, other)| (one - other).powi(2)).sum();
    assert!((estimate(&other).unwrap() / exact - 1.0).abs() < 0.01);
    for numbers in [one, one.map(|number| number + 0.001), [0.0; 100], [f64::NAN; 100], [1e300; 100], [1e-44; 100]] {
        assert_eq!(estimate(&numbers), None, "{}", numbers[0]);
    }
}

#[test]
fn most_or_all_vectors_can_be_removed() {
    let mut model = Model::linked(1000);
    model.remove_random(900);
    model.assert_sound();
    model.remove_random(100);
    assert_eq!(model.search(&[0; 24], 10), []);
    model.add_random(200);
    model.assert_sound();
}

#[test]
fn many_copies_of_a_vector_hide_no_others() {
    let mut model = Model::new(OPTIONS);
    let copied = model.vector();
    for _ in 0..400 {
        model.add(&copied);
        model.add_random(1);
    }
    model.assert_sound();
    model.remove_random(400);
    model.assert_sound();
    assert!(model.search(&copied, 30).iter().all(|found| found.distance == 0.0));
}

#[test]
fn each_vector_is_linked_or_waits_after_any_operations() {
    for links_count in [0, 3, 1000] {
        let options = GraphOptions { links_count, candidates_count: links_count };
        let mut model = Model::new(options);
        for _ in 0..30 {
            let mut bytes = Vec::new();
            let mut writer = GraphWriter::new();
            for _ in 0..100 {
                match model.random.below(12) {
                    0 => model.add_random(1),
                    1 => {
                        let odd = [0.0, 1.0, f64::NAN, f64::INFINITY][model.random.below(4) as usize];
                        model.add(&encode(FORMAT.element, &[odd; 6]));
                    }
                    2 | 3 => model.remove_random(1),
                    4 => drop(writer.step(&model.index, &mut bytes)),
                    _ => model.work(),
                }
                assert_eq!(model.index.linked_count() + model.index.unlinked_labels().count(), model.rows.len());
            }
            assert!(model.search(&[0; 24], 5).iter().all(|found| model.rows.contains_key(&found.label)));
            model.settle();
            model = model.reloaded(options);
            model.index.adopt(bytes);
        }
    }
}

#[test]
fn an_insertion_of_a_long_vector_takes_several_steps_and_can_be_cancelled() {
    let format = VectorFormat { element: ElementType::Float64, dimensions: DIMENSIONS_MAX, metric: Metric::L2 };
    let mut index = VectorIndex::new(format, Some(OPTIONS));
    for label in 0..16 {
        index.insert(&vec![label as u8; format.bytes()], label);
    }
    while index.insertion.is_none() {
        assert!(index.has_work());
        index.work();
    }
    index.remove(index.insertion.as_ref().unwrap().node);
    while index.has_work() {
        index.work();
    }
    assert_eq!(index.linked_count(), 15);
}

#[test]
fn a_stored_graph_is_adopted_without_an_insertion() {
    let mut model = Model::linked(600);
    (0..20).for_each(|_| model.add(&[0; 24]));
    model.remove_random(50);
    model.settle();
    let mut reloaded = model.reloaded(OPTIONS);
    reloaded.index.adopt(model.stored());
    reloaded.assert_sound();
    assert_eq!(reloaded.index.graph_changes(), 0);
}

#[test]
fn a_stored_graph_serves_an_index_with_some_other_vectors() {
    let mut model = Model::linked(600);
    let stored = model.stored();
    model.remove_random(60);
    model.add_random(60);
    let mut reloaded = model.reloaded(OPTIONS);
    reloaded.index.adopt(stored);
    reloaded.assert_sound();
    assert!((60..150).contains(&reloaded.index.graph_changes()), "{}", reloaded.index.graph_changes());
}

#[test]
fn a_damaged_graph_or_other_options_give_an_ordinary_build() {
    let model = Model::linked(400);
    let stored = model.stored();
    let damaged = |offset: usize| [&stored[..offset], &[!stored[offset]], &stored[offset + 1..]].concat();
    let other = GraphOptions { links_count: 7, ..OPTIONS };
    for (options, bytes, insertions_min) in [
        (other, stored.clone(), 400),
        (OPTIONS, damaged(2), 400),
        (OPTIONS, damaged(stored.len() - 1), 1),
        (OPTIONS, stored[..100].to_vec(), 400),
    ] {
        let mut reloaded = model.reloaded(options);
        reloaded.index.adopt(bytes);
        reloaded.assert_sound();
        assert!(reloaded.index.graph_changes() >= insertions_min);
    }
}
