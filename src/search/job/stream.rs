//! A cursor without a sorting or groups: a view, and a position in it. Each page is a scan from there.

use std::collections::VecDeque;

use super::cursors::{Cursor, Unloaded};
use super::port::Port;
use super::{Stop, Subject, Table};
use crate::base::hash::HashSet;
use crate::search::plan::Plan;
use crate::search::rows::{Collect, Row, Sorting};

/// How far a cursor has been read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position {
    /// The sequence number behind the last row.
    first_sequence: u64,
    /// The rows before that, those that LIMIT skips included.
    passed_count: usize,
}

/// Returns the rows of a cursor's next page, and for a stream the position behind them. A stream whose keys may have moved
/// to other shards becomes a cursor with rows.
pub(super) async fn next_rows(
    subject: &mut Subject,
    port: &Port,
    cursor: &Cursor,
) -> Result<(VecDeque<Row>, Option<Position>), Stop> {
    if let Some((position, Unloaded { plan, .. })) = cursor.position.get().zip(cursor.unloaded.as_ref()) {
        if let Some(((rows, total), behind)) = position.read_here(subject, port, plan, cursor.page_count.get()).await? {
            cursor.total.update(|known| known.max(total));
            return Ok((rows, Some(behind)));
        }
        let (rows, total) = position.gather_rest(subject, port, plan).await?;
        cursor.fill(port, rows, total).await;
        cursor.position.set(None);
    }
    Ok((cursor.peek_page(port).await, None))
}

impl Position {
    /// As [`Position::read`]. `None` if a value of the view is not known any more, and another shard may have its key.
    async fn read_here(
        self,
        subject: &mut Subject,
        port: &Port,
        plan: &Plan,
        count: usize,
    ) -> Result<Option<(Table, Position)>, Stop> {
        if subject.cluster.is_some() {
            subject.is_strict = true;
            let page = self.read(subject, port, plan, count).await;
            subject.is_strict = false;
            if !matches!(page, Err(Stop::Interrupted)) {
                return page.map(Some);
            }
            if !port.topology().await.is_alone() {
                return Ok(None);
            }
        }
        self.read(subject, port, plan, count).await.map(Some)
    }

    /// Runs the plan on all shards, and leaves out the keys that the view has before this position.
    async fn gather_rest(self, subject: &mut Subject, port: &Port, plan: &Plan) -> Result<Table, Stop> {
        let view = subject.view.take().expect("a stream has a view");
        let mut passed: HashSet<&[u8]> = HashSet::default();
        for member in &view.contents.members {
            let segment = &member.segment;
            for doc in member.live.docs().iter().take_while(|doc| segment.facts(*doc).sequence < self.first_sequence) {
                passed.insert(segment.key(doc));
                port.pace().await;
            }
        }
        let mut plan = plan.clone();
        let Collect::Sort(sorting) = &mut plan.stage.collect else { unreachable!("a stream has no groups") };
        let wanted = std::mem::take(&mut sorting.skipped_count)..sorting.kept_count.unwrap_or(usize::MAX);
        let (all, total) = subject.table(port, 0, plan, false).await?;
        let mut rows = VecDeque::new();
        let mut place = self.passed_count;
        for row in all {
            if !passed.contains(&*row.key) {
                rows.extend(wanted.contains(&place).then_some(row));
                place += 1;
            }
            port.pace().await;
        }
        Ok((rows, total))
    }

    /// Returns up to `count` rows without their shown columns, and the position behind them. The total is that of all rows
    /// at the first position, unless the plan filters. Otherwise it counts the rows so far.
    async fn read(self, subject: &Subject, port: &Port, plan: &Plan, count: usize) -> Result<(Table, Position), Stop> {
        let mut plan = Plan { first_sequence: self.first_sequence, ..plan.clone() };
        let Collect::Sort(Sorting { skipped_count, kept_count, .. }) = &mut plan.stage.collect else {
            unreachable!("a stream has no groups")
        };
        *skipped_count = skipped_count.saturating_sub(self.passed_count);
        let left_count = kept_count.map_or(usize::MAX, |kept_count| kept_count.saturating_sub(self.passed_count));
        *kept_count = Some(left_count.min(skipped_count.saturating_add(count)));
        let before_count = self.passed_count.saturating_add(*skipped_count);
        let (rows, total) =
            if left_count == 0 { Table::default() } else { subject.table(port, 0, plan, false).await? };
        let first_sequence = rows.back().map_or(u64::MAX, |last| last.sequence + 1);
        let next = Position { first_sequence, passed_count: before_count.saturating_add(rows.len()) };
        Ok(((rows, total.saturating_add(self.passed_count as u64)), next))
    }
}
