//! A table that scrolls, and that leaves out its least important columns in a narrow terminal.

use ratatui::buffer::Buffer;
use ratatui::layout::{Alignment, Constraint, Margin, Rect};
use ratatui::style::Style;
use ratatui::text::{Line, Span};
use ratatui::widgets::{
    self, Block, Padding, Row, Scrollbar, ScrollbarOrientation, ScrollbarState, StatefulWidget, TableState,
};

use super::SELECTED;
use crate::admin::top::app::Cursor;
use crate::base::sorting::CompactSort;

/// A column is never wider than this, unless it gets the rest of the line.
const COLUMN_WIDTH_MAX: usize = 48;
/// From this width on, columns are two blanks apart and not one.
const ROOMY_WIDTH: u16 = 90;

/// One column, whose cells are made of items of type `T`.
pub struct Column<'a, T> {
    title: &'static str,
    /// Columns with higher ranks are left out first.
    rank: u8,
    /// Keeps the columns in place while figures change.
    width_min: usize,
    alignment: Alignment,
    takes_rest: bool,
    cell: Box<dyn Fn(&T) -> Line<'static> + 'a>,
}

impl<'a, T> Column<'a, T> {
    /// A column as wide as its widest cell.
    pub fn text<L: Into<Line<'static>>>(title: &'static str, rank: u8, cell: impl Fn(&T) -> L + 'a) -> Self {
        let cell = Box::new(move |item: &T| cell(item).into());
        Column { title, rank, width_min: title.len(), alignment: Alignment::Left, takes_rest: false, cell }
    }

    /// A column that is aligned to the right, and at least `width` wide.
    pub fn figure<L: Into<Line<'static>>>(
        title: &'static str,
        rank: u8,
        width: usize,
        cell: impl Fn(&T) -> L + 'a,
    ) -> Self {
        Column { width_min: width.max(title.len()), alignment: Alignment::Right, ..Column::text(title, rank, cell) }
    }

    /// A column that gets the rest of the line, and at least `width`.
    pub fn rest<L: Into<Line<'static>>>(
        title: &'static str,
        rank: u8,
        width: usize,
        cell: impl Fn(&T) -> L + 'a,
    ) -> Self {
        Column { width_min: width, takes_rest: true, ..Column::text(title, rank, cell) }
    }

    fn width(&self, items: &[T]) -> usize {
        let cells = items.iter().filter(|_| !self.takes_rest).map(|item| (self.cell)(item).width());
        cells.fold(self.width_min, usize::max).min(COLUMN_WIDTH_MAX)
    }
}

/// Where a table is drawn.
pub struct Place<'a> {
    pub block: Block<'static>,
    pub area: Rect,
    pub cursor: &'a mut Cursor,
    /// The row of the cursor is marked.
    pub has_focus: bool,
}

/// Draws a row for each of `items`, as far as they fit, and scrolls to the cursor.
pub fn draw<T>(columns: &[Column<'_, T>], items: &[T], place: Place<'_>, buffer: &mut Buffer) {
    let by_index = columns.iter().map(|Column { title, rank, width_min, alignment, takes_rest, cell }| Column {
        title,
        rank: *rank,
        width_min: *width_min,
        alignment: *alignment,
        takes_rest: *takes_rest,
        cell: Box::new(move |index: &usize| cell(&items[*index])),
    });
    draw_by_index(&Vec::from_iter(by_index), &Vec::from_iter(0..items.len()), place, buffer);
}

/// The body of [`draw`]. Its items are indexes, so that it is compiled only once.
fn draw_by_index(columns: &[Column<'_, usize>], items: &[usize], place: Place<'_>, buffer: &mut Buffer) {
    let Place { block, area, cursor, has_focus } = place;
    let block = block.padding(Padding::horizontal(1));
    let inner = block.inner(area);
    let page_rows = usize::from(inner.height.saturating_sub(1));
    cursor.fit(items.len(), page_rows);
    let spacing = if inner.width >= ROOMY_WIDTH { 2 } else { 1 };
    let shown = choose(columns, items, usize::from(inner.width), usize::from(spacing));
    let row = |item: &usize| {
        Row::new(shown.iter().map(|(column, width)| {
            let cell = (column.cell)(item);
            if column.takes_rest { shortened(cell, *width) } else { cell.alignment(column.alignment) }
        }))
    };
    let titles = shown.iter().map(|(column, _)| Line::from(column.title).alignment(column.alignment));
    let widths = shown.iter().map(|(_, width)| Constraint::Length(*width as u16));
    let table = widgets::Table::new(items.iter().skip(cursor.offset).take(page_rows).map(row), widths)
        .header(Row::new(titles).style(Style::new().dim()))
        .column_spacing(spacing)
        .row_highlight_style(SELECTED)
        .block(block);
    let mut state = TableState::new().with_selected(has_focus.then(|| cursor.row - cursor.offset));
    table.render(area, buffer, &mut state);
    draw_scrollbar(cursor.offset, items.len(), page_rows, area.inner(Margin::new(0, 1)), buffer);
}

/// Draws a thumb on the right edge of `area`, unless all `rows` are shown.
pub fn draw_scrollbar(offset: usize, rows: usize, page_rows: usize, area: Rect, buffer: &mut Buffer) {
    if rows > page_rows && !area.is_empty() {
        let mut state = ScrollbarState::new(rows - page_rows + 1).position(offset).viewport_content_length(page_rows);
        let scrollbar = Scrollbar::new(ScrollbarOrientation::VerticalRight)
            .thumb_symbol("┃")
            .thumb_style(Style::new().cyan().not_dim());
        scrollbar.begin_symbol(None).end_symbol(None).track_symbol(None).render(area, buffer, &mut state);
    }
}

/// Returns the columns that fit into `width`, each with its own width. The first of the lowest rank is always shown.
fn choose<'c, 'a, T>(
    columns: &'c [Column<'a, T>],
    items: &[T],
    width: usize,
    spacing: usize,
) -> Vec<(&'c Column<'a, T>, usize)> {
    let mut by_rank: Vec<(usize, &Column<'a, T>)> = columns.iter().enumerate().collect();
    by_rank.compact_sort_by_key(|(_, column)| column.rank);
    let (mut chosen, mut left) = (Vec::new(), width + spacing);
    for (place, column) in by_rank {
        let needed = column.width(items).min(width);
        let Some(rest) = left.checked_sub(needed + spacing) else { break };
        chosen.push((place, column, needed));
        left = rest;
    }
    chosen.compact_sort_by_key(|(place, ..)| *place);
    chosen
        .into_iter()
        .map(|(_, column, needed)| (column, if column.takes_rest { needed + left } else { needed }))
        .collect()
}

/// Cuts `line` to `width` cells, with an ellipsis where something is missing.
pub fn shortened(line: Line<'static>, width: usize) -> Line<'static> {
    if line.width() <= width {
        return line;
    }
    let mut left = width.saturating_sub(1);
    let graphemes = line.styled_graphemes(Style::new());
    let spans = graphemes.map(|grapheme| Span::styled(grapheme.symbol.to_owned(), grapheme.style));
    let kept = spans.take_while(|span| left.checked_sub(span.width()).inspect(|rest| left = *rest).is_some());
    kept.chain(["…".into()]).collect()
}
