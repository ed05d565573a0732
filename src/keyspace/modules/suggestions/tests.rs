//! Compares suggestions with a plain list.

use std::collections::BTreeMap;

use super::*;
use crate::base::random::Random;
use crate::search::query::Pattern;

fn any_text(random: &mut Random, length_max: u64) -> String {
    (0..=random.below(length_max)).map(|_| ['a', 'b', 'B', 'ä'][random.below(4) as usize]).collect()
}

#[test]
fn the_best_suggestions_are_those_of_a_plain_list() {
    let mut random = Random::new(1);
    let mut all = Suggestions::default();
    let mut scores: BTreeMap<String, f32> = BTreeMap::new();
    for _ in 0..1500 {
        let text = any_text(&mut random, 4);
        if random.below(3) == 0 {
            all.remove(text.as_bytes());
            scores.remove(&text);
        } else {
            let score = random.below(20) as f32 - 3.5;
            all.add(text.as_bytes(), score, true, None);
            *scores.entry(text).or_default() += score;
        }
        assert!((0..all.count()).all(|index| scores.contains_key(str::from_utf8(all.nth(index).text()).unwrap())));
        assert_eq!(all.count(), scores.len());

        let prefix = any_text(&mut random, 3).to_lowercase();
        let is_fuzzy = random.below(2) == 0;
        let near = Pattern::Fuzzy(prefix.chars().collect(), is_fuzzy.into());
        let is_found = |text: &&String| {
            let folded = text.to_lowercase();
            (0..=folded.len()).filter_map(|end| folded.get(..end)).any(|beginning| near.matches(beginning.as_bytes()))
        };
        let found = all.best(prefix.as_bytes(), is_fuzzy, usize::MAX);
        let mut texts: Vec<&[u8]> = found.iter().map(|(suggestion, _)| suggestion.text()).collect();
        let best: Vec<&[u8]> =
            all.best(prefix.as_bytes(), is_fuzzy, 3).iter().map(|(suggestion, _)| suggestion.text()).collect();
        assert_eq!(best, texts[..texts.len().min(3)], "{prefix}");
        assert!(found.is_sorted_by(|one, next| one.1 >= next.1));
        texts.sort();
        assert!(texts.into_iter().eq(scores.keys().filter(is_found).map(String::as_bytes)), "{prefix}");
    }
}
