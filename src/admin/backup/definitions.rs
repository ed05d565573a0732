//! For `restore`: the libraries, search indexes and aliases of the files, compared with the target's before any write.

use std::collections::BTreeSet;

use super::libraries::{first_line, name_of};
use super::pipeline::Pipeline;
use super::sample::Sample;
use crate::admin::Failure;
use crate::admin::arguments::copy::{Existing, RestoreOptions};
use crate::admin::indexes::{Definitions, arguments, described, is_missing};
use crate::admin::monitor::text::printable;
use crate::admin::output::Output;
use crate::admin::reply::Reply;

/// What a restore writes besides keys.
#[derive(Default)]
pub struct Wanted {
    /// Their code.
    pub libraries: Vec<Vec<u8>>,
    pub indexes: Definitions,
}

/// How the target differs in one kind of thing.
struct Difference {
    /// Singular and plural.
    nouns: [&'static str; 2],
    lacking: Sample,
    differing: Sample,
}

/// How the target differs in libraries, indexes and aliases.
pub struct Differences([Difference; 3]);

impl Difference {
    fn of(nouns: [&'static str; 2]) -> Difference {
        Difference { nouns, lacking: Sample::default(), differing: Sample::default() }
    }
}

impl Wanted {
    /// Asks the target, and writes nothing. Afterwards, `self` has only what `options` allow to write.
    ///
    /// # Errors
    /// The target is gone, refuses, or has no search for indexes that are to be restored.
    pub fn compare(&mut self, options: &RestoreOptions, pipeline: &mut Pipeline) -> Result<Differences, Failure> {
        let keeps = options.load.existing == Existing::Keep;
        pipeline.select(0)?;
        let libraries = self.compare_libraries(keeps, pipeline)?;
        let mut ask = |name: &[u8]| index_info(name, options.is_for_keys_only(), pipeline);

        let mut indexes = Difference::of(["search index", "search indexes"]);
        for (name, definition) in self.indexes.indexes.clone() {
            match ask(&name)?.map(|info| described::definition(&info)) {
                None => indexes.lacking.add(&name),
                Some(Ok(own)) if arguments::look_alike(&own, &definition) => {}
                Some(_) => {
                    indexes.differing.add(&name);
                    self.indexes.indexes.retain(|other, _| !keeps || *other != name);
                }
            }
        }

        let mut aliases = Difference::of(["alias", "aliases"]);
        self.indexes.aliases.retain(|_, index| self.indexes.indexes.contains_key(index));
        for (alias, index) in self.indexes.aliases.clone() {
            match ask(&alias)? {
                None => aliases.lacking.add(&alias),
                Some(info) if info.field("index_name").map(Reply::bytes) == Some(index.as_slice()) => {}
                Some(_) => {
                    aliases.differing.add(&alias);
                    self.indexes.aliases.retain(|other, _| !keeps || *other != alias);
                }
            }
        }

        if options.is_for_keys_only() {
            *self = Wanted::default();
        }
        Ok(Differences([libraries, indexes, aliases]))
    }

    /// Each primary has its own libraries, so all are asked.
    fn compare_libraries(&mut self, keeps: bool, pipeline: &mut Pipeline) -> Result<Difference, Failure> {
        let mut difference = Difference::of(["library", "libraries"]);
        if self.libraries.is_empty() {
            return Ok(difference);
        }
        let lists = pipeline.ask_primaries(&[b"FUNCTION", b"LIST", b"WITHCODE"])?;
        if let Some((node, error)) = lists.iter().find(|(_, reply)| matches!(reply, Reply::Error(_))) {
            return Err(Failure::line(format!("{node} refuses FUNCTION LIST: {}", error.text())));
        }
        let mut names = BTreeSet::new();
        self.libraries.retain(|code| {
            let name = name_of(code);
            let is_named = |library: &&Reply| library.field("library_name").map(Reply::bytes) == Some(name.as_slice());
            let found = lists.iter().filter_map(|(_, list)| list.items().iter().find(is_named)?.field("library_code"));
            let found: Vec<&[u8]> = found.map(Reply::bytes).collect();
            let differs = found.iter().any(|own| *own != code.as_slice());
            // The shards of a backup may have had different versions.
            let is_first = names.insert(name.clone());
            let shown = if name.is_empty() { first_line(code) } else { name.as_slice() };
            if differs {
                difference.differing.add(shown);
            } else if is_first && found.len() < lists.len() {
                difference.lacking.add(shown);
            }
            !keeps || is_first && !differs
        });
        Ok(difference)
    }
}

/// What FT.INFO says of an index or alias. `None` if the target lacks it, or has no search and `may_lack_search`.
fn index_info(name: &[u8], may_lack_search: bool, pipeline: &mut Pipeline) -> Result<Option<Reply>, Failure> {
    match pipeline.ask_any(&[b"FT.INFO", name])? {
        Reply::Error(error) if may_lack_search && error.starts_with(b"ERR unknown command") => Ok(None),
        reply if is_missing(&reply) => Ok(None),
        Reply::Error(error) => Err(Failure::line(format!(
            "the target refuses FT.INFO '{}': {}; --cluster-no-indexes leaves all search indexes out",
            printable(name),
            printable(&error)
        ))),
        info => Ok(Some(info)),
    }
}

impl Differences {
    /// Each kind that the target has with other contents, such as `the library 'tools'`.
    pub fn conflicts(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter(|kind| !kind.differing.is_empty()).map(|kind| kind.differing.described(kind.nouns))
    }

    /// Prints what the target lacks behind the label `lacking`, and what differs behind `differing`.
    pub fn print(&self, lacking: Option<&str>, differing: &str, output: &mut Output) {
        for kind in self.0.iter().filter(|kind| !kind.lacking.is_empty()) {
            if let Some(label) = lacking {
                output.line(&format!("{label}: {}.", kind.lacking.described(kind.nouns)));
            }
        }
        self.conflicts().for_each(|things| output.line(&format!("{differing}: {things}.")));
    }
}
