//! Tells whether a regular expression is only a text or a choice of texts, perhaps between `^` and `$`.
//!
//! In such a pattern, Redis applies NOCASE also to bytes that are written as `\xHH`. In any other, it does not. The rules here
//! follow the replies of Redis 8.8.

use std::ops::Range;

/// A part of a pattern. A bracket is a group of alternatives.
#[derive(Clone, Copy, PartialEq)]
pub enum Piece {
    Byte,
    /// Alternatives, each of which is a text.
    Choice,
    Start,
    End,
    Or,
    Open {
        captures: bool,
    },
    Other,
}

/// The pieces of a pattern so far. A closed group has been replaced by its content.
#[derive(Default)]
pub struct Shape {
    pieces: Vec<Piece>,
    /// The pieces of the capturing group that was closed last.
    captured: Range<usize>,
}

impl Shape {
    pub fn push(&mut self, piece: Piece) {
        self.pieces.push(piece);
    }

    /// Closes the innermost open group, or else the whole pattern, which counts as a capturing group.
    pub fn close_group(&mut self) {
        let open = self.pieces.iter().rposition(|piece| matches!(piece, Piece::Open { .. }));
        let captures = open.is_none_or(|at| self.pieces[at] == Piece::Open { captures: true });
        let is_captured = self.captured == (open.map_or(0, |at| at + 1)..self.pieces.len());
        let start = open.inspect(|at| _ = self.pieces.remove(*at)).unwrap_or(0);
        let content = &self.pieces[start..];
        if content.is_empty() || captures && is_captured {
            self.pieces.push(Piece::Other);
        } else if content.contains(&Piece::Or) {
            let is_choice = content.split(|piece| *piece == Piece::Or).all(is_text_or_choice);
            self.pieces.truncate(start);
            self.pieces.push(if is_choice { Piece::Choice } else { Piece::Other });
        }
        self.captured = if captures || is_captured { start..self.pieces.len() } else { 0..0 };
    }

    /// Judges the whole pattern. All its groups must be closed.
    pub fn has_only_texts(mut self) -> bool {
        self.close_group();
        let pieces = self.pieces.strip_prefix(&[Piece::Start]).unwrap_or(&self.pieces);
        is_text_or_choice(pieces.strip_suffix(&[Piece::End]).unwrap_or(pieces))
    }
}

fn is_text_or_choice(pieces: &[Piece]) -> bool {
    pieces == [Piece::Choice] || !pieces.is_empty() && pieces.iter().all(|piece| *piece == Piece::Byte)
}
