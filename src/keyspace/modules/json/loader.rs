//! Parses the stored text of a document while that is freed, so that a large one is not in memory twice.

use super::Document;
use super::parser::{Parser, Strictness};
use crate::keyspace::modules::{Blob, Damage, Loader};
use crate::keyspace::{Collection, Object};

/// The parser, and a window of the text.
#[derive(Debug)]
pub(super) struct TextLoader {
    parser: Parser,
    window: Vec<u8>,
    /// The last two commas of the window that are outside of strings. The parser reads beyond a value up to the beginning of
    /// the next one, so it may begin those before the first comma.
    commas: [usize; 2],
    is_in_string: bool,
    is_escaped: bool,
}

impl TextLoader {
    pub fn new(text_bytes: usize) -> TextLoader {
        let parser = Parser::new(text_bytes, Strictness::Stored);
        TextLoader { parser, window: Vec::new(), commas: [0; 2], is_in_string: false, is_escaped: false }
    }

    /// Moves text from the blob to the window, and parses the values that are whole.
    fn parse_more(&mut self, blob: &mut Blob<'_>, budget_bytes: usize) -> Result<Option<Document>, Damage> {
        let known_bytes = self.window.len();
        blob.read(budget_bytes, &mut self.window);
        for (at, byte) in self.window.iter().enumerate().skip(known_bytes) {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = self.is_in_string,
                b'"' => self.is_in_string = !self.is_in_string,
                b',' if !self.is_in_string => self.commas = [self.commas[1], at],
                _ => {}
            }
        }
        let document = self.parser.run(&self.window, if blob.is_empty() { usize::MAX } else { self.commas[0] })?;
        let read_bytes = std::mem::take(&mut self.parser.at);
        self.window.drain(..read_bytes);
        self.commas = self.commas.map(|at| at.saturating_sub(read_bytes));
        Ok(document)
    }
}

impl Loader for TextLoader {
    fn go_on(&mut self, blobs: &mut [Blob<'_>], budget_bytes: usize) -> Result<Option<Object>, Damage> {
        let blob = blobs.first_mut().expect("the fields have been checked");
        let document = match blob.in_one_piece() {
            Some(text) => self.parser.run(text, self.parser.at.saturating_add(budget_bytes)),
            None => self.parse_more(blob, budget_bytes),
        };
        Ok(document.map_err(|_| "a JSON document is not well-formed")?.map(Document::into_object))
    }
}
