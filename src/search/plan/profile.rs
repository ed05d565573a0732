//! FT.PROFILE: reads it, and writes its reply in the form of Redis 8.
//!
//! Clauses are matched together, so none has a time of its own. Their documents are counted after the query, each by a
//! plan of its own. The one entry of `Shards` has the sums of all shards.

use super::options::Options;
use super::{Output, Plan, Request, aggregate, search};
use crate::resp::{Reply, ReplyBuffer, RespVersion};
use crate::search::error::{SearchResult, refuse};
use crate::search::query::{Leaf, Node, Query, explain_in_line};
use crate::search::rows::{Collect, Sorting, Stage};
use crate::search::schema::Definition;
use crate::search::words::Words;

/// The most clauses that are listed. Each takes a query.
const CLAUSES_MAX: usize = 32;

/// What is known of a query, and has been measured so far.
#[derive(Clone, Debug)]
pub struct Profile {
    /// Without its KNN.
    query: Query,
    /// Level by level, the root first.
    clauses: Vec<Clause>,
    /// The types of all stages.
    stage_kinds: Vec<&'static str>,
    /// For the stages that have ended: the rows that each has passed on, and its time in microseconds.
    stages: Vec<(usize, u64)>,
    clock_us: fn() -> u64,
    /// The reading of the clock at the end of the last step.
    last_us: u64,
    parsing_us: u64,
    reply_us: u64,
}

#[derive(Clone, Debug)]
struct Clause {
    node: Node,
    /// Of a leaf or a phrase with stop words, as FT.EXPLAIN shows it.
    term: Option<String>,
    /// The indexes of its operands, unless they are not listed.
    children: Option<std::ops::Range<usize>>,
    documents_count: u64,
}

/// Reads `<SEARCH | AGGREGATE> [LIMITED] QUERY query [option ...]`.
pub fn parse<'a>(mut words: Words<'a>, definition: &Definition, options: Options<'a>) -> SearchResult<Request> {
    let is_search = words.take("SEARCH");
    if !is_search && !words.take("AGGREGATE") {
        refuse!("No `SEARCH` or `AGGREGATE` provided");
    }
    let is_limited = words.take("LIMITED");
    if !words.take("QUERY") {
        refuse!("The QUERY keyword is expected");
    }
    let request = (if is_search { search::parse } else { aggregate::parse })(words, definition, options)?;
    if matches!(request.output, Output::Aggregate { cursor: Some(_), .. }) {
        refuse!("FT.PROFILE does not support cursor");
    }
    Ok(Request { profile: Some(Box::new(Profile::new(&request, definition, is_limited))), ..request })
}

impl Profile {
    /// `is_limited` leaves out the operands of unions.
    fn new(request: &Request, definition: &Definition, is_limited: bool) -> Profile {
        let mut query = request.plans[0].query.clone();
        query.vectors.pop_if(|clause| clause.count.is_some());
        let mut clauses = vec![Clause::new(&query.root, &query, definition)];
        for at in 0..CLAUSES_MAX {
            let Some(Clause { node, .. }) = clauses.get(at) else { break };
            let children = clauses.len()..clauses.len() + operands(node).len();
            if children.end <= CLAUSES_MAX && !(is_limited && matches!(node, Node::Or(_))) {
                let new = Vec::from_iter(operands(node).iter().map(|node| Clause::new(node, &query, definition)));
                clauses.extend(new);
                clauses[at].children = Some(children);
            }
        }
        let stage_kinds = [&request.plans[0].stage].into_iter().chain(&request.stages).map(stage_kind).collect();
        Profile {
            query,
            clauses,
            stage_kinds,
            stages: Vec::new(),
            clock_us: || 0,
            last_us: 0,
            parsing_us: 0,
            reply_us: 0,
        }
    }

    /// Begins to measure with a monotonic clock in microseconds. It showed `begun_us` before the command was read.
    pub fn start(&mut self, clock_us: fn() -> u64, begun_us: u64) {
        self.clock_us = clock_us;
        self.last_us = begun_us;
        self.parsing_us = self.lap_us();
    }

    fn lap_us(&mut self) -> u64 {
        let now_us = (self.clock_us)();
        now_us.saturating_sub(std::mem::replace(&mut self.last_us, now_us))
    }

    /// Notes that the next stage has ended with so many rows. The first one includes the search in the index.
    pub fn note_stage(&mut self, rows_count: usize) {
        let duration_us = self.lap_us();
        self.stages.push((rows_count, duration_us));
    }

    /// The plan whose total is the number of documents of a clause. The query's own plan has the index 0, and these follow.
    pub fn plan(&self, index: usize) -> Option<Plan> {
        let query = Query { root: self.clauses.get(index.checked_sub(1)?)?.node.clone(), ..self.query.clone() };
        let stage = Stage::sorting(Sorting { kept_count: Some(0), ..Sorting::default() });
        Some(Plan { counts_all: true, ..Plan::new(query, stage) })
    }

    /// Returns the whole reply, with the query's own `results`. `count` returns the total of a plan with its index.
    ///
    /// # Errors
    /// Those of `count`.
    pub async fn finish<E>(
        &mut self,
        mut results: ReplyBuffer,
        resp: RespVersion,
        mut count: impl AsyncFnMut(usize, Plan) -> Result<u64, E>,
    ) -> Result<ReplyBuffer, E> {
        self.reply_us = self.lap_us();
        for index in 1..=self.clauses.len() {
            self.clauses[index - 1].documents_count = count(index, self.plan(index).expect("it is a clause's")).await?;
        }
        let mut buffer = ReplyBuffer::new();
        let reply = &mut Reply::new(&mut buffer, resp);
        let has_names = resp == RespVersion::V3;
        reply.raw(if has_names { b"%2\r\n+Results\r\n" } else { b"*2\r\n" });
        reply.append(&mut results);
        has_names.then(|| reply.simple("Profile"));
        reply.map(2);
        reply.simple("Shards");
        reply.array(1);
        self.write_figures(reply);
        reply.simple("Coordinator");
        reply.map(0);
        Ok(buffer)
    }

    fn write_figures(&self, reply: &mut Reply<'_>) {
        let stages_us: u64 = self.stages.iter().map(|(_, duration_us)| duration_us).sum();
        reply.map(5);
        write_time(reply, "Total profile time", self.parsing_us + stages_us + self.reply_us);
        write_time(reply, "Parsing time", self.parsing_us);
        write_time(reply, "Reply time", self.reply_us);
        reply.simple("Iterators profile");
        self.write_clause(reply, &self.clauses[0]);
        reply.simple("Result processors profile");
        reply.array(self.stages.len());
        for (kind, (rows_count, duration_us)) in self.stage_kinds.iter().zip(&self.stages) {
            reply.map(3);
            reply.simple("Type");
            reply.simple(kind);
            write_time(reply, "Time", *duration_us);
            reply.simple("Counter");
            reply.integer(*rows_count as i64);
        }
    }

    fn write_clause(&self, reply: &mut Reply<'_>, clause: &Clause) {
        let kind = clause_kind(&clause.node, &self.query);
        let operands_count = operands(&clause.node).len();
        reply.map(2 + usize::from(clause.term.is_some()) + usize::from(operands_count > 0));
        reply.simple("Type");
        reply.simple(kind);
        if let Some(term) = &clause.term {
            reply.simple("Term");
            reply.bulk(term.as_bytes());
        }
        reply.simple("Counter");
        reply.integer(clause.documents_count.cast_signed());
        if operands_count == 0 {
            return;
        }
        reply.simple("Child iterators");
        let Some(children) = clause.children.clone() else {
            let kind = if matches!(clause.node, Node::Or(_)) { "union" } else { "clause" };
            return reply.simple(&format!("The number of iterators in the {kind} is {operands_count}"));
        };
        reply.array(children.len());
        self.clauses[children].iter().for_each(|child| self.write_clause(reply, child));
    }
}

impl Clause {
    fn new(node: &Node, query: &Query, definition: &Definition) -> Clause {
        let term = match node {
            Node::Weighted(_, node) => return Clause::new(node, query, definition),
            Node::Leaf(_) | Node::Checked(..) => Some(explain_in_line(node, query, definition)),
            _ => None,
        };
        Clause { node: node.clone(), term, children: None, documents_count: 0 }
    }
}

fn operands(node: &Node) -> &[Node] {
    match node {
        Node::And(nodes, _) | Node::Or(nodes) => nodes,
        Node::Not(node) | Node::Optional(node) | Node::Weighted(_, node) | Node::Checked(_, node) => {
            std::slice::from_ref(node)
        }
        Node::Nothing | Node::All | Node::Leaf(_) => &[],
    }
}

fn clause_kind(node: &Node, query: &Query) -> &'static str {
    match node {
        Node::Nothing => "EMPTY",
        Node::All => "WILDCARD",
        Node::And(..) => "INTERSECT",
        Node::Or(_) => "UNION",
        Node::Not(_) => "NOT",
        Node::Optional(_) => "OPTIONAL",
        Node::Checked(..) => "PHRASE",
        Node::Weighted(_, node) => clause_kind(node, query),
        Node::Leaf(leaf) => match query.leaves[*leaf] {
            Leaf::Text { .. } => "TEXT",
            Leaf::Tags { .. } => "TAG",
            Leaf::Numbers { .. } => "NUMERIC",
            Leaf::Area { .. } => "GEO",
            Leaf::Missing { .. } => "MISSING",
            Leaf::Near(_) => "VECTOR",
            Leaf::Keys(_) => "ID-LIST",
        },
    }
}

fn stage_kind(stage: &Stage) -> &'static str {
    match &stage.collect {
        Collect::Group(_) => "Grouper",
        Collect::Sort(sorting) if sorting.keys.is_empty() => "Pager/Limiter",
        Collect::Sort(_) => "Sorter",
    }
}

/// Writes a name, and the time in milliseconds.
fn write_time(reply: &mut Reply<'_>, name: &str, duration_us: u64) {
    reply.simple(name);
    reply.double(duration_us as f64 / 1000.0);
}
