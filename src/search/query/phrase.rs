//! Phrases with stop words. An index lacks these words, so the text of each candidate decides.

use crate::search::document::{Document, Item};
use crate::search::schema::Definition;
use crate::search::text::for_each_word;

/// Words that must follow each other in one text.
#[derive(Clone, Debug)]
pub struct Phrase {
    /// The indexes of the fields that are searched.
    pub fields: Vec<usize>,
    /// In lower case. At least one.
    pub words: Vec<Vec<u8>>,
}

impl Phrase {
    /// Whether one of the fields of a document has the phrase.
    pub fn is_in(&self, definition: &Definition, document: &dyn Document) -> bool {
        let mut is_found = false;
        for field in &self.fields {
            document.select(&definition.fields[*field].path, &mut |item| is_found = is_found || self.is_in_item(item));
        }
        is_found
    }

    fn is_in_item(&self, item: Item<'_>) -> bool {
        let mut is_found = false;
        match item {
            Item::Text(text) => {
                // The lengths of the beginnings of the phrase with which the text so far ends.
                let mut lengths: Vec<usize> = Vec::new();
                for_each_word(text, &mut Vec::new(), &mut |word, _| {
                    lengths.push(0);
                    lengths.retain_mut(|length| {
                        *length += 1;
                        self.words.get(*length - 1).is_some_and(|wanted| wanted == word)
                    });
                    is_found |= lengths.first() == Some(&self.words.len());
                });
            }
            Item::Array(elements) => elements.for_each(&mut |element| {
                is_found = is_found || matches!(element, Item::Text(_)) && self.is_in_item(element);
            }),
            _ => {}
        }
        is_found
    }
}
