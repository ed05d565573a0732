//! Vector sets against a plain map.

use std::collections::BTreeMap;

use super::*;
use crate::base::random::Random;

type Model = BTreeMap<Vec<u8>, (Vec<u8>, Vec<u8>)>;

fn assert_holds(set: &VectorSet, model: &Model) {
    assert!(set.elements_from(Bound::Unbounded).map(Element::name).eq(model.keys().map(Vec::as_slice)));
    assert_eq!(set.attributes_count(), model.values().filter(|(_, attributes)| !attributes.is_empty()).count());
    for (name, (vector, attributes)) in model {
        let row = set.find(name).unwrap();
        assert_eq!(set.vectors.bytes(row), vector);
        assert_eq!(set.element(row).attributes().unwrap_or_default(), attributes);
        assert!(set.graph.links(row, 0).iter().all(|link| set.graph.are_linked(*link, row, 0)));
    }
    let query = set.shape().encode(&[1.0; 5]);
    let search = Search { count: model.len() - 1, width: Some(1), filter: None };
    assert_eq!(crate::base::steps::complete(set.nearest(&query, &search)).len(), search.count);
}

#[test]
fn a_set_follows_its_changes_and_a_shared_copy_does_not() {
    let mut random = Random::new(1);
    for quantization in Quantization::ALL {
        let mut set = Box::new(VectorSet::new(Shape { dimensions: 5, quantization, links_count: 4 }, None));
        let mut model = Model::new();
        let mut earlier = None;
        for step in 0..1500 {
            let name = random.below(200).to_string().into_bytes();
            match (set.find(&name), random.below(3)) {
                (Some(row), 0) => {
                    set.remove(row);
                    model.remove(&name);
                }
                (Some(row), 1) => {
                    let attributes = vec![b'x'; random.below(3) as usize];
                    set.set_attributes(row, &attributes);
                    model.entry(name).or_default().1 = attributes;
                }
                (known, _) => {
                    let vector = set.shape().encode(&[(); 5].map(|()| random.unit() as f32 - 0.5));
                    assert_eq!(set.put(&name, &vector, 20).1, known.is_none());
                    model.entry(name).or_default().0 = vector.bytes;
                }
            }
            if step == 700 {
                earlier = Some((ModuleType::share(&mut set), model.clone()));
            }
        }
        assert_holds(&set, &model);
        while !set.dismantle(&mut 10) {}
        let (copy, model) = earlier.unwrap();
        assert_holds(&copy, &model);
    }
}

#[test]
fn deep_expressions_and_attributes_need_no_stack() {
    let expression = format!("{}.a{}", "(".repeat(100_000), ")".repeat(100_000));
    let attributes = format!(r#"{{"b":{}{},"a":1}}"#, "[".repeat(100_000), "]".repeat(100_000));
    assert!(Filter::parse(expression.as_bytes()).unwrap().matches(attributes.as_bytes()));
}
