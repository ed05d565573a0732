//! What a coordinator and a shard say to each other, in the terms of `codec`.
//!
//! ```text
//! request   FT._SHARD, question, and then the words of the client's command, which the shard reads itself
//! question  1, user, RESP version, default dialect, digest of the catalog, part, scope
//! part      0 for all of the command | 1, plan | 2, plan, row of statistics | 3 for figures | 4 for deleting
//!           | 5, plan, row of statistics | 6, count, row ... | 7 for the check before deleting | 8, database
//! answer    0, total, coverage, row ... | 1 if the catalogs differ | 2, error
//! ```

use crate::base::immutable::Immutable;
use crate::resp::{Args, RespVersion, write_request};
use crate::search::codec::{Reader, put_bytes, put_number};
use crate::search::error::{SearchError, SearchResult};
use crate::search::plan::Defaults;
use crate::search::rows::Row;
use crate::search::scan::{Coverage, Scope, Share, Statistics};

use super::port::Port;

const VERSION: u64 = 1;
/// The error for a question that a node does not understand.
const UNREADABLE: &str = "ERR this node cannot read the request";

/// Who has sent a command, and what it means there.
#[derive(Clone, Debug)]
pub struct Asker {
    pub user: Box<[u8]>,
    pub resp: RespVersion,
    pub defaults: Defaults,
    /// That of the coordinator's catalog.
    pub digest: u64,
}

/// What a shard is to do of a command. Plans are named by their indexes.
#[derive(Clone, Debug)]
pub enum Part {
    /// A replica asks its primary for the client's reply.
    Whole,
    Count(usize),
    Rows(usize, Statistics),
    Figures,
    Delete,
    /// Like [`Part::Rows`], without the shown columns.
    Keys(usize, Statistics),
    /// The shown columns of the only plan, for these rows.
    Load(Immutable<[Row]>),
    /// Only the checks of [`Part::Delete`].
    MayDelete,
    /// The time series of this database that the command selects.
    Series(usize),
}

/// The first argument of FT._SHARD.
#[derive(Clone, Debug)]
pub struct Question {
    pub asker: Asker,
    pub part: Part,
    pub scope: Scope,
}

/// A shard's reply to a question for a part.
pub(super) enum Answer {
    Share(Share),
    CatalogsDiffer,
    Refused(SearchError),
}

impl Question {
    /// The whole request in RESP.
    pub(super) fn to_request(&self, command: Args<'_>) -> Vec<u8> {
        let Asker { user, resp, defaults, digest } = &self.asker;
        let mut out = Vec::new();
        put_number(VERSION, &mut out);
        put_bytes(user, &mut out);
        [u64::from(*resp == RespVersion::V3), defaults.dialect as u64, *digest]
            .into_iter()
            .for_each(|number| put_number(number, &mut out));
        match &self.part {
            Part::Whole => out.push(0),
            Part::Count(plan) => out.extend([1, *plan as u8]),
            Part::Rows(plan, statistics) | Part::Keys(plan, statistics) => {
                out.extend([if matches!(self.part, Part::Rows(..)) { 2 } else { 5 }, *plan as u8]);
                statistics.to_row().encode(&mut out);
            }
            Part::Figures => out.push(3),
            Part::Delete => out.push(4),
            Part::Load(rows) => {
                out.push(6);
                put_number(rows.len() as u64, &mut out);
                rows.iter().for_each(|row| row.encode(&mut out));
            }
            Part::MayDelete => out.push(7),
            Part::Series(db) => [8, *db as u64].into_iter().for_each(|number| put_number(number, &mut out)),
        }
        self.scope.encode(&mut out);
        let words: Vec<&[u8]> = [&b"FT._SHARD"[..], &out].into_iter().chain(command.iter()).collect();
        let mut request = Vec::new();
        write_request(&mut request, words.into_iter());
        request
    }

    /// # Errors
    /// The bytes are damaged, or of another release.
    pub fn decode(bytes: &[u8]) -> SearchResult<Question> {
        Question::read(&mut Reader(bytes)).ok_or_else(|| SearchError(UNREADABLE.to_owned()))
    }

    fn read(reader: &mut Reader<'_>) -> Option<Question> {
        reader.number().filter(|version| *version == VERSION)?;
        let asker = Asker {
            user: reader.bytes()?.into(),
            resp: if reader.number()? == 1 { RespVersion::V3 } else { RespVersion::V2 },
            defaults: Defaults { dialect: reader.number().filter(|dialect| (1..=4).contains(dialect))? as usize },
            digest: reader.number()?,
        };
        let part = match reader.number()? {
            0 => Part::Whole,
            1 => Part::Count(reader.number()?.try_into().ok()?),
            kind @ (2 | 5) => {
                let plan = reader.number()?.try_into().ok()?;
                let mut statistics = Statistics::default();
                statistics.add_row(&Row::decode(reader)?);
                if kind == 2 { Part::Rows(plan, statistics) } else { Part::Keys(plan, statistics) }
            }
            3 => Part::Figures,
            4 => Part::Delete,
            6 => Part::Load((0..reader.count()?).map(|_| Row::decode(reader)).collect::<Option<_>>()?),
            7 => Part::MayDelete,
            8 => Part::Series(reader.number()?.try_into().ok()?),
            _ => return None,
        };
        Some(Question { asker, part, scope: Scope::decode(reader)? })
    }
}

impl Answer {
    pub async fn encode(self, port: &Port) -> Vec<u8> {
        let share = match self {
            Answer::Share(share) => share,
            Answer::CatalogsDiffer => return vec![1],
            Answer::Refused(error) => return [&[2], error.0.as_bytes()].concat(),
        };
        let mut out = vec![0];
        put_number(share.total, &mut out);
        share.coverage.unwrap_or_default().encode(&mut out);
        for row in share.rows {
            row.encode(&mut out);
            port.pace().await;
        }
        out
    }

    /// `None` if the bytes are damaged.
    pub async fn decode(bytes: &[u8], port: &Port) -> Option<Answer> {
        let mut reader = Reader(bytes);
        match reader.number()? {
            0 => {}
            1 => return Some(Answer::CatalogsDiffer),
            _ => return Some(Answer::Refused(SearchError(String::from_utf8_lossy(reader.0).into_owned()))),
        }
        let mut share = Share {
            total: reader.number()?,
            coverage: Some(Box::new(Coverage::decode(&mut reader)?)),
            ..Share::default()
        };
        while !reader.0.is_empty() {
            share.rows.push_back(Row::decode(&mut reader)?);
            port.pace().await;
        }
        Some(Answer::Share(share))
    }
}
