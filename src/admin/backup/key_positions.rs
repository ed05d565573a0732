//! Finds the keys of a request. The target says where each command has them, so this file needs no table of commands.
//!
//! It is asked once for each command. A question for each request would limit `import --follow` to one write for each
//! round trip, so that is left to the few commands whose keys follow a keyword, such as `SORT ... STORE`.

use std::collections::HashMap;

use super::pipeline::Pipeline;
use crate::admin::Failure;
use crate::admin::reply::Reply;
use crate::base::number::parse_u64;

/// Some keys of a request, `step` words apart. The numbers are indexes of words, and the command's name has 0.
#[derive(Clone, Copy)]
enum Span {
    /// `last` counts from the end if it is negative.
    Fixed { first: usize, last: i64, step: usize },
    /// The word at `count_at` is the number of keys.
    Counted { count_at: usize, first: usize, step: usize },
}

/// Where a command has its keys, as COMMAND INFO says.
enum Positions {
    Spans(Vec<Span>),
    /// They depend on the subcommand.
    BySubcommand,
    /// Only COMMAND GETKEYS can tell.
    Movable,
    /// The target has no such command.
    Unknown,
}

/// What the target has said about its commands, by their names.
#[derive(Default)]
pub struct KeyPositions {
    commands: HashMap<Vec<u8>, Positions>,
}

impl KeyPositions {
    /// Whether the target has the command `name`.
    ///
    /// # Errors
    /// The target is gone, or refuses COMMAND INFO.
    pub fn is_known(&mut self, name: &[u8], pipeline: &mut Pipeline) -> Result<bool, Failure> {
        Ok(!matches!(self.positions(name, pipeline)?, Positions::Unknown))
    }

    /// Returns the keys of a request, or `None` if the target has no such command.
    ///
    /// # Errors
    /// Those of `is_known`.
    pub fn keys_of<'w>(
        &mut self,
        request: &[&'w [u8]],
        pipeline: &mut Pipeline,
    ) -> Result<Option<Vec<&'w [u8]>>, Failure> {
        let mut positions = self.positions(request.first().copied().unwrap_or_default(), pipeline)?;
        if let (Positions::BySubcommand, [name, subcommand, ..]) = (positions, request) {
            positions = self.positions(&[*name, *subcommand].join(&b'|'), pipeline)?;
        }
        Ok(match positions {
            Positions::Unknown => None,
            Positions::Spans(spans) => Some(spans.iter().flat_map(|span| span.keys(request)).collect()),
            Positions::Movable | Positions::BySubcommand => {
                let named = pipeline.ask_any(&[&[&b"COMMAND"[..], b"GETKEYS"], request].concat())?;
                let in_request = |key: &Reply| request.iter().copied().find(|word| *word == key.bytes());
                Some(named.items().iter().filter_map(in_request).collect())
            }
        })
    }

    fn positions(&mut self, name: &[u8], pipeline: &mut Pipeline) -> Result<&Positions, Failure> {
        if !self.commands.contains_key(name) {
            let reply = pipeline.ask_any(&[b"COMMAND", b"INFO", name])?;
            if let Reply::Error(_) = reply {
                return Err(Failure::line(format!("the target refuses COMMAND INFO: {}", reply.text())));
            }
            self.commands.insert(name.to_vec(), Positions::parse(reply.items().first().map_or(&[], Reply::items)));
        }
        Ok(&self.commands[name])
    }
}

impl Positions {
    /// Reads what COMMAND INFO has for one command.
    fn parse(command: &[Reply]) -> Positions {
        match command {
            [_, _, flags, ..] if flags.items().iter().any(|flag| flag.bytes() == b"movablekeys") => {
                let specifications = command.get(8).map_or(&[][..], Reply::items);
                let spans: Option<Vec<Span>> = specifications.iter().map(Span::parse).collect();
                spans.filter(|spans| !spans.is_empty()).map_or(Positions::Movable, Positions::Spans)
            }
            [_, _, _, _, _, _, _, _, _, subcommands, ..] if !subcommands.items().is_empty() => Positions::BySubcommand,
            [_, _, _, first, Reply::Integer(last), step, ..] => {
                let span = index(first).filter(|first| *first > 0).zip(index(step));
                Positions::Spans(Vec::from_iter(span.map(|(first, step)| Span::Fixed { first, last: *last, step })))
            }
            _ => Positions::Unknown,
        }
    }
}

impl Span {
    /// Reads a key specification. Returns `None` unless it begins at a fixed word, with a fixed or a given number of keys.
    fn parse(specification: &Reply) -> Option<Span> {
        let begin = index(specification.field("begin_search")?.field("spec")?.field("index")?)?;
        let find = specification.field("find_keys")?;
        let number = |name| index(find.field("spec")?.field(name)?);
        let from_begin = |name| number(name)?.checked_add(begin);
        let step = number("keystep")?;
        match find.field("type")?.bytes() {
            b"range" => Some(Span::Fixed { first: begin, last: i64::try_from(from_begin("lastkey")?).ok()?, step }),
            b"keynum" => {
                Some(Span::Counted { count_at: from_begin("keynumidx")?, first: from_begin("firstkey")?, step })
            }
            _ => None,
        }
    }

    fn keys<'r, 'w>(self, request: &'r [&'w [u8]]) -> impl Iterator<Item = &'w [u8]> + use<'r, 'w> {
        let (first, end, step) = match self {
            Span::Fixed { first, last, step } => {
                let last = if last < 0 { request.len() as i64 + last } else { last };
                (first, usize::try_from(last.saturating_add(1)).unwrap_or(0), step)
            }
            Span::Counted { count_at, first, step } => {
                let count = request.get(count_at).and_then(|count| usize::try_from(parse_u64(count)?).ok());
                (first, first.saturating_add(count.unwrap_or(0).saturating_mul(step)), step)
            }
        };
        request.iter().copied().take(end).skip(first).step_by(step.max(1))
    }
}

fn index(reply: &Reply) -> Option<usize> {
    usize::try_from(reply.count()?).ok()
}
