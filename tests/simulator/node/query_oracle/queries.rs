//! Random queries, and their answers by a plain scan of the model.

use slotcore::base::random::Random;

use super::writes::{Document, LEVELS_COUNT, RANKS_COUNT, STATES_COUNT, WORDS_COUNT, vector};
use crate::node::reply::Value;

/// More than there are documents.
const ALL: usize = 1000;

/// Which documents match.
#[derive(Clone, Copy)]
enum Condition {
    All,
    State(u64),
    OtherState(u64),
    RankFrom(u64),
    Word(u64),
    Phrase,
    /// By the field with this number, which FT.ALTER has added.
    Level {
        field: u64,
        level: u64,
    },
}

/// What is made of them.
#[derive(Clone, Copy)]
enum Form {
    Search,
    Nearest {
        field: &'static str,
        rank: u64,
    },
    /// FT.AGGREGATE, which may leave out a level by FILTER.
    Rows {
        unwanted_level: Option<u64>,
        has_total: bool,
    },
    Groups,
}

pub struct Query {
    condition: Condition,
    form: Form,
    /// Otherwise any rows may fill the page.
    is_sorted: bool,
    offset: usize,
    count: usize,
    /// The rows of one read, if it has a cursor.
    page_count: Option<usize>,
}

/// What the replies to a query say, or should say. A row is its values with blanks between them.
#[derive(Debug, Default)]
pub struct Answer {
    total: Option<usize>,
    rows: Vec<String>,
}

impl Condition {
    fn draw(added_fields_count: u64, random: &mut Random) -> Condition {
        match random.below(9) {
            0 => Condition::All,
            1 => Condition::OtherState(random.below(STATES_COUNT)),
            2 => Condition::RankFrom(random.below(RANKS_COUNT)),
            3 => Condition::Word(random.below(WORDS_COUNT)),
            4 => Condition::Phrase,
            5 | 6 if added_fields_count > 0 => {
                Condition::Level { field: added_fields_count - 1, level: random.below(LEVELS_COUNT) }
            }
            _ => Condition::State(random.below(STATES_COUNT)),
        }
    }

    fn text(self) -> String {
        match self {
            Condition::All => "*".to_owned(),
            Condition::State(state) => format!("(@state:{{S{state}}})"),
            Condition::OtherState(state) => format!("(-@state:{{S{state}}})"),
            Condition::RankFrom(rank) => format!("(@rank:[{rank} inf])"),
            Condition::Word(word) => format!("(word{word})"),
            Condition::Phrase => "(\"king of spain\")".to_owned(),
            Condition::Level { field, level } => format!("(@added{field}:[{level} {level}])"),
        }
    }

    fn holds_for(self, document: &Document) -> bool {
        match self {
            Condition::All => true,
            Condition::State(state) => document.state == state,
            Condition::OtherState(state) => document.state != state,
            Condition::RankFrom(rank) => document.rank >= rank,
            Condition::Word(word) => document.word == word,
            Condition::Phrase => document.word == 0,
            Condition::Level { level, .. } => document.level == level,
        }
    }
}

impl Query {
    pub fn draw(added_fields_count: u64, may_have_cursor: bool, random: &mut Random) -> Query {
        let condition = Condition::draw(added_fields_count, random);
        let (offset, count) = [(0, 1), (0, 10), (35, 5), (0, ALL), (0, ALL)][random.below(5) as usize];
        let page_count = (may_have_cursor && random.below(3) > 0).then(|| 2 + random.below(20) as usize);
        let is_sorted = random.below(2) == 0;
        let search = Query { condition, form: Form::Search, is_sorted, offset, count, page_count: None };
        match random.below(10) {
            0 => Query { offset: 0, count: 0, ..search },
            1 => {
                let field = ["flat", "graph"][random.below(2) as usize];
                let form = Form::Nearest { field, rank: random.below(RANKS_COUNT) };
                Query { form, is_sorted: true, offset: 0, count: 10, ..search }
            }
            2 => Query { form: Form::Groups, is_sorted: false, offset: 0, count: ALL, page_count, ..search },
            3..=6 => {
                let unwanted_level = (random.below(2) == 0).then(|| random.below(LEVELS_COUNT));
                Query { form: Form::Rows { unwanted_level, has_total: random.below(3) == 0 }, page_count, ..search }
            }
            _ => search,
        }
    }

    pub fn request(&self) -> String {
        const RETURN: &str = "RETURN 4 state rank level note";
        let Query { offset, count, .. } = self;
        let condition = self.condition.text();
        let only_if = |is_wanted: bool, words| if is_wanted { words } else { "" };
        let limit = format!("LIMIT {offset} {count}");
        let start = match self.form {
            Form::Search => {
                format!("SEARCH i '{condition}' {RETURN} {} {limit}", only_if(self.is_sorted, "SORTBY rank"))
            }
            // No two ranks are equally far from this vector.
            Form::Nearest { field, rank } => format!(
                "SEARCH i '{condition}=>[KNN {count} @{field} $v {} AS far]' PARAMS 2 v {} {RETURN} SORTBY far",
                only_if(field == "graph", "EF_RUNTIME 4000"),
                vector(rank as f32 + 0.25)
            ),
            Form::Rows { unwanted_level, has_total } => format!(
                "AGGREGATE i '{condition}' {} LOAD 5 @__key @state @rank @level @note {} {} {}",
                only_if(has_total, "WITHCOUNT"),
                unwanted_level.map(|level| format!("FILTER '@level != {level}'")).unwrap_or_default(),
                only_if(self.is_sorted, "SORTBY 1 @rank"),
                only_if(self.is_sorted || *count < ALL, &limit),
            ),
            Form::Groups => format!(
                "AGGREGATE i '{condition}' LOAD 1 @level GROUPBY 1 @level REDUCE COUNT 0 AS count \
                 REDUCE SUM 1 @rank AS sum"
            ),
        };
        let cursor = self.page_count.map(|count| format!("WITHCURSOR COUNT {count}")).unwrap_or_default();
        format!("FT.{start} {cursor} DIALECT 2")
    }

    /// Adds a reply to the answer. Returns the cursor, if there is more to read.
    pub fn read(&self, reply: &Value, answer: &mut Answer) -> Option<i64> {
        let (page, cursor) = match self.page_count {
            Some(_) => (reply.items()[0].items(), reply.items()[1].integer()),
            None => (reply.items(), 0),
        };
        let (total, items) = page.split_first().expect("a total");
        assert!(cursor == 0 || self.page_count == Some(items.len()), "a page is not full: {}", self.request());
        answer.total.get_or_insert(total.integer() as usize);
        let values = |row: &Value, names: &str| {
            Vec::from_iter(names.split(' ').map(|name| row.field(name).map_or("-".to_owned(), Value::text))).join(" ")
        };
        let hit = |hit: &[Value]| format!("{} {}", hit[0].text(), values(&hit[1], "state rank level note"));
        match self.form {
            Form::Search | Form::Nearest { .. } => answer.rows.extend(items.chunks(2).map(hit)),
            Form::Rows { .. } => answer.rows.extend(items.iter().map(|row| values(row, "__key state rank level note"))),
            Form::Groups => answer.rows.extend(items.iter().map(|row| values(row, "level count sum"))),
        }
        (cursor != 0).then_some(cursor)
    }

    /// All rows before the limit.
    fn scan<'a>(&self, hashes: impl Iterator<Item = (&'a String, &'a Document)>) -> Vec<String> {
        let mut hits: Vec<_> =
            hashes.filter(|(key, it)| key.starts_with("doc:") && self.condition.holds_for(it)).collect();
        hits.sort_by_key(|(_, document)| document.rank);
        match self.form {
            Form::Search => {}
            Form::Nearest { rank, .. } => {
                hits.sort_by_key(|(_, document)| (4 * document.rank).abs_diff(4 * rank + 1));
                hits.truncate(self.count);
            }
            Form::Rows { unwanted_level, .. } => hits.retain(|(_, document)| Some(document.level) != unwanted_level),
            Form::Groups => {
                let group = |level| {
                    let ranks: Vec<u64> =
                        hits.iter().filter(|hit| hit.1.level == level).map(|hit| hit.1.rank).collect();
                    (!ranks.is_empty()).then(|| format!("{level} {} {}", ranks.len(), ranks.iter().sum::<u64>()))
                };
                return (0..LEVELS_COUNT).filter_map(group).collect();
            }
        }
        hits.iter().map(|(key, it)| format!("{key} S{} {} {} Note{}", it.state, it.rank, it.level, it.note)).collect()
    }

    /// What is wrong with an answer, if the node has just these hashes.
    pub fn faults<'a>(&self, answer: &Answer, hashes: impl Iterator<Item = (&'a String, &'a Document)>) -> Vec<String> {
        let mut rows = self.scan(hashes);
        let page: Vec<String> = rows.iter().skip(self.offset).take(self.count).cloned().collect();
        let mut faults = Vec::new();
        // As in Redis, the read of a cursor behind its last row counts none.
        let is_behind_end = self.page_count.is_some() && page.is_empty() && answer.total == Some(0);
        if answer.total != Some(rows.len())
            && !is_behind_end
            && !matches!(self.form, Form::Rows { has_total: false, .. })
        {
            faults.push(format!("the total is {:?}, not {}", answer.total, rows.len()));
        }
        if answer.rows.len() != page.len() {
            faults.push(format!("there are {} rows, not {}", answer.rows.len(), page.len()));
        }
        for row in &answer.rows {
            match rows.iter().position(|own| own == row) {
                Some(at) => _ = rows.remove(at),
                None => faults.push(format!("the row '{row}' does not exist, does not match, or comes twice")),
            }
        }
        let misplaced = answer.rows.iter().zip(&page).find(|(row, due)| self.is_sorted && row != due);
        faults.extend(misplaced.map(|(row, due)| format!("the row '{row}' has the place of '{due}'")));
        faults
    }
}
