//! The findings: the first ones in a box of the overview, and all of them on a page of their own.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Borders, Padding, Paragraph, Widget};

use super::table::{draw_scrollbar, shortened};
use super::{panel, with_remark};
use crate::admin::monitor::model::{Finding, Severity};
use crate::admin::top::app::Cursor;

/// The lines of one finding in the overview.
pub const BRIEF_LINES: usize = 2;
const INDENT: &str = "  ";

/// Draws the title and the command of as many findings as fit.
pub fn draw_brief(findings: &[Finding], area: Rect, buffer: &mut Buffer) {
    let block = panel("Findings").padding(Padding::horizontal(1));
    let inner = block.inner(area);
    let shown = findings.len().min(usize::from(inner.height) / BRIEF_LINES);
    let lines = findings.iter().take(shown).flat_map(|finding| {
        let mut title = title(finding);
        let advice = format!("  {}", finding.advice).dim();
        if title.width() + advice.width() <= usize::from(inner.width) {
            title.push_span(advice);
        }
        [title, Line::from(vec![INDENT.into(), "$ ".dim(), finding.command.clone().cyan()])]
    });
    let lines: Vec<Line<'_>> = lines.map(|line| shortened(line, usize::from(inner.width))).collect();
    let block = match findings.len() - shown {
        0 => block,
        more => with_remark(block, &format!("{more} more: press f")),
    };
    Paragraph::new(lines).block(block).render(area, buffer);
}

/// Draws all findings in full. The page has no side borders, and a long command continues after a backslash, so that it
/// can be copied into a shell.
pub fn draw_page(findings: &[Finding], cursor: &mut Cursor, area: Rect, buffer: &mut Buffer) {
    let block = panel(&format!("Findings ({})", findings.len())).borders(Borders::TOP).padding(Padding::horizontal(1));
    let inner = block.inner(area);
    let width = usize::from(inner.width).saturating_sub(INDENT.len() + " \\".len());
    let mut lines = Vec::new();
    for finding in findings {
        lines.push(shortened(title(finding), usize::from(inner.width)));
        lines.extend(wrapped(&finding.advice, width).into_iter().map(|text| Line::from(format!("{INDENT}{text}"))));
        let command = wrapped(&finding.command, width).join(" \\\n");
        lines.extend(command.lines().map(|text| Line::from(format!("{INDENT}{text}")).cyan()));
        lines.push(Line::default());
    }
    if lines.pop().is_none() {
        lines.push("Nothing needs attention.".green().into());
    }
    // The cursor is the first line that is shown.
    let (lines_count, page_rows) = (lines.len(), usize::from(inner.height));
    cursor.fit(lines_count.saturating_sub(page_rows) + 1, page_rows);
    Paragraph::new(lines.split_off(cursor.row)).block(block).render(area, buffer);
    draw_scrollbar(cursor.row, lines_count, page_rows, Rect { x: area.x, width: area.width, ..inner }, buffer);
}

fn title(finding: &Finding) -> Line<'static> {
    let (mark, style) = match finding.severity {
        Severity::Critical => ("✗ ", Style::new().red()),
        Severity::Warning => ("▲ ", Style::new().yellow()),
        Severity::Note => ("• ", Style::new()),
    };
    let risk = finding.can_lose_data.then(|| " (the command can lose data)".red());
    std::iter::once(Span::styled(format!("{mark}{}", finding.title), style.bold())).chain(risk).collect()
}

/// Breaks `text` at blanks into lines of at most `width` characters. A longer word gets a line of its own.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
