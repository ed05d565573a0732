//! The names that nodes have given their commands with `rename-command`, where the environment says them.
//!
//! `SLOTCORE_RENAME_COMMAND` has them in the form that a node reads: `CLUSTER its-name`, further ones on lines of their own that begin
//! with `rename-command`.

use crate::base::text::{lines, trim};
use crate::base::words::split_words;
use crate::config::process_variable;

pub const VARIABLE: &str = "SLOTCORE_RENAME_COMMAND";

/// Pairs: a command's own name, and the one that it has at the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names(Vec<[Vec<u8>; 2]>);

impl Names {
    /// What the environment says.
    pub fn from_environment() -> Names {
        process_variable(VARIABLE).map_or_else(Names::default, |text| Names::read(&text))
    }

    /// Lines that name no two words are passed over: the node complains about them.
    fn read(text: &[u8]) -> Names {
        let pair = |line: &[u8]| {
            let mut words = split_words(line)?;
            words.retain(|word| !word.eq_ignore_ascii_case(b"rename-command"));
            <[Vec<u8>; 2]>::try_from(words).ok()
        };
        Names(lines(text).map(trim).filter_map(pair).collect())
    }

    /// A request with the name that its command has at the nodes.
    pub fn apply<'w>(
        &'w self,
        words: impl ExactSizeIterator<Item = &'w [u8]>,
    ) -> impl ExactSizeIterator<Item = &'w [u8]> {
        let name_of = |word: &'w [u8]| {
            let renamed = self.0.iter().find(|[own, _]| own.eq_ignore_ascii_case(word));
            renamed.map_or(word, |[_, name]| name.as_slice())
        };
        words.enumerate().map(move |(at, word)| if at == 0 { name_of(word) } else { word })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_have_the_names_that_the_nodes_read() {
        let names = Names::read(b"cluster \"my cluster\"\nrename-command CONFIG ''\nnonsense\n");
        let apply = |words: &[&str]| {
            let words = names.apply(words.iter().map(|word| word.as_bytes()));
            words.map(|word| String::from_utf8_lossy(word).into_owned()).collect::<Vec<_>>()
        };
        assert_eq!(apply(&["CLUSTER", "CLUSTER"]), ["my cluster", "CLUSTER"]);
        assert_eq!(
            (apply(&["Config"]), apply(&["PING", "config"])),
            (vec![String::new()], vec!["PING".to_owned(), "config".to_owned()])
        );
        assert_eq!(Names::read(b""), Names::default());
    }
}
