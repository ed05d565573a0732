//! A cursor without a sorting or groups: a view, and a position in it. Each page is a scan from there.

use super::port::Port;
use super::{Stop, Subject, Table};
use crate::search::plan::Plan;
use crate::search::rows::{Collect, Sorting};

/// How far a cursor has been read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position {
    /// The sequence number behind the last row.
    first_sequence: u64,
    /// The rows before that, those that LIMIT skips included.
    passed_count: usize,
}

impl Position {
    /// Returns up to `count` rows without their shown columns, and the position behind them. The total is that of all rows
    /// at the first position, unless the plan filters. Otherwise it counts the rows so far.
    pub(super) async fn read(
        self,
        subject: &Subject,
        port: &Port,
        plan: &Plan,
        count: usize,
    ) -> Result<(Table, Position), Stop> {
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
