//! The primary code of Double Metaphone (Lawrence Philips, 2000), which words that sound alike have in common.
//!
//! It has the rules for single words of ASCII letters. In a code, `0` stands for "th", and `X` for "sh".

/// The length of a code.
const CODE_BYTES_MAX: usize = 4;

/// What a letter adds to the code, and how many letters that covers.
type Sound = (&'static str, usize);

/// A word in upper case, and the letter that is being coded.
struct Word {
    letters: Vec<u8>,
    at: usize,
    /// It looks Slavic or Germanic, so that the rules for French and Italian do not apply.
    is_slavic: bool,
}

/// The code of a word of ASCII letters. It has at most four bytes, and is empty if all letters are silent.
pub fn code_of(letters: &str) -> Vec<u8> {
    let upper = letters.to_ascii_uppercase();
    let is_slavic = upper.contains(['W', 'K']) || upper.contains("CZ");
    let mut word = Word { letters: upper.into_bytes(), at: 0, is_slavic };
    word.at = usize::from(word.has(0, "GN KN PN WR PS"));
    let mut code = Vec::new();
    while word.at < word.letters.len() && code.len() < CODE_BYTES_MAX {
        let (sound, letters_count) = word.sound();
        code.extend_from_slice(sound.as_bytes());
        word.at += letters_count;
    }
    code.truncate(CODE_BYTES_MAX);
    code
}

impl Word {
    /// Whether one of the `options`, which spaces separate, begins at this distance from the current letter.
    fn has(&self, distance: isize, options: &str) -> bool {
        let rest = self.at.checked_add_signed(distance).and_then(|at| self.letters.get(at..)).unwrap_or_default();
        options.as_bytes().split(|byte| *byte == b' ').any(|option| rest.starts_with(option))
    }

    fn begins_with(&self, options: &str) -> bool {
        self.has(-self.at.cast_signed(), options)
    }

    fn is_vowel(&self, distance: isize) -> bool {
        self.has(distance, "A E I O U Y")
    }

    /// Whether the word ends with the letter at this distance.
    fn ends_at(&self, distance: usize) -> bool {
        self.at + distance + 1 == self.letters.len()
    }

    /// A sound that also covers the next letter, if that is one of `silent`.
    fn covering(&self, sound: &'static str, silent: &str) -> Sound {
        (sound, 1 + usize::from(self.has(1, silent)))
    }

    fn sound(&self) -> Sound {
        let is_first = self.at == 0;
        match self.letters[self.at] {
            b'B' => self.covering("P", "B"),
            b'C' => self.sound_of_c(),
            b'D' if self.has(1, "GI GE GY") => ("J", 3),
            b'D' if self.has(1, "G") => ("TK", 2),
            b'D' => self.covering("T", "T D"),
            b'F' => self.covering("F", "F"),
            b'G' if self.has(1, "H") => (self.sound_of_gh(), 2),
            b'G' => self.sound_of_g(),
            b'H' if (is_first || self.is_vowel(-1)) && self.is_vowel(1) => ("H", 2),
            b'J' if self.has(0, "JOSE") => (if self.letters.len() == 4 { "H" } else { "J" }, 1),
            b'J' if is_first || self.ends_at(0) => self.covering("J", "J"),
            b'J' if self.has(1, "L T K S N M B Z") || self.has(-1, "S K L") => self.covering("", "J"),
            b'J' => self.covering("J", "J"),
            b'K' => self.covering("K", "K"),
            b'L' => self.covering("L", "L"),
            b'M' if self.has(-1, "UMB") && (self.ends_at(1) || self.has(2, "ER")) => ("M", 2),
            b'M' => self.covering("M", "M"),
            b'N' => self.covering("N", "N"),
            b'P' if self.has(1, "H") => ("F", 2),
            b'P' => self.covering("P", "P B"),
            b'Q' => self.covering("K", "Q"),
            b'R' if self.at > 3 && self.ends_at(0) && self.has(-2, "IE") => {
                (if self.is_slavic || self.has(-4, "ME MA") { "R" } else { "" }, 1)
            }
            b'R' => self.covering("R", "R"),
            b'S' => self.sound_of_s(),
            b'T' if self.has(1, "ION IA CH") => ("X", 3),
            b'T' if self.has(1, "H TH") => (if self.has(2, "OM AM") || self.begins_with("SCH") { "T" } else { "0" }, 2),
            b'T' => self.covering("T", "T D"),
            b'V' => self.covering("F", "V"),
            b'W' if self.has(1, "R") => ("R", 2),
            b'W' if is_first && (self.is_vowel(1) || self.has(1, "H")) => ("A", 1),
            b'W' if self.has(1, "ICZ ITZ") && !self.begins_with("SCH") => ("TS", 4),
            b'X' if is_first => ("S", 1),
            b'X' if self.ends_at(0) && self.has(-2, "AU OU") => ("", 1),
            b'X' => self.covering("KS", "C X"),
            b'Z' if self.has(1, "H") => ("J", 2),
            b'Z' => self.covering("S", "Z"),
            _ if is_first && self.is_vowel(0) => ("A", 1),
            _ => ("", 1),
        }
    }

    fn sound_of_c(&self) -> Sound {
        match () {
            () if self.has(1, "H") => (if self.is_hard_ch() { "K" } else { "X" }, 2),
            () if self.at == 0 && self.has(0, "CAESAR") => ("S", 2),
            () if self.has(1, "Z") && !self.has(-2, "WICZ") => ("S", 2),
            () if self.has(1, "CIA") => ("X", 3),
            () if self.has(1, "C") && !(self.at == 1 && self.has(-1, "M")) => match self.has(2, "I E H") {
                true if self.has(2, "HU") => ("K", 2),
                true if self.at == 1 && self.has(-1, "A") || self.has(-1, "UCCEE UCCES") => ("KS", 3),
                true => ("X", 3),
                false => ("K", 2),
            },
            () if self.has(1, "I E Y") => ("S", 2),
            () if self.has(1, "CE CI") => ("K", 1),
            () => self.covering("K", "C G K Q"),
        }
    }

    /// As in "Bach", "chemist" and "orchestra".
    fn is_hard_ch(&self) -> bool {
        let is_first = self.at == 0;
        let is_german = self.at > 1 && !self.is_vowel(-2) && self.has(-1, "A");
        let is_greek = is_first && self.has(2, "ARAC ARIS OR YM IA EM") && !self.has(2, "ORE");
        let precedes_consonant = self.has(2, "L R N M B H F V W") || self.ends_at(1);
        is_german && (!self.has(2, "I E") || self.has(-2, "BACHER MACHER"))
            || is_greek
            || self.has(2, "IA")
            || self.at > 1 && self.has(2, "T S")
            || !is_first && (self.has(2, "AE") || self.begins_with("SCH MC"))
            || self.has(-2, "ORCHES ARCHIT ORCHID")
            || (is_first || self.has(-1, "A O U E")) && precedes_consonant
    }

    fn sound_of_gh(&self) -> &'static str {
        match () {
            () if self.at == 0 && self.has(2, "I") => "J",
            () if !self.is_vowel(-1) => "K",
            () if self.has(-2, "B H D") || self.has(-3, "B H D") || self.has(-4, "B H") => "",
            () if self.has(-1, "U") && self.has(-3, "C G L R T") => "F",
            () if self.has(-1, "I") => "",
            () => "K",
        }
    }

    fn sound_of_g(&self) -> Sound {
        let is_soft_ger = self.begins_with("DANGER RANGER MANGER") || self.has(-1, "E I RGY OGY");
        match () {
            () if self.has(1, "N") && (self.is_slavic || self.at == 1 && self.is_vowel(-1)) => ("KN", 2),
            () if self.has(1, "N") => (if self.has(2, "EY") { "KN" } else { "N" }, 2),
            () if self.has(1, "LI") && !self.is_slavic => ("KL", 2),
            () if self.at == 0 && self.has(1, "Y ES EP EB EL EY IB IL IN IE EI ER") => ("K", 2),
            () if self.has(1, "ER Y") && !is_soft_ger => ("K", 2),
            () if self.has(1, "E I Y") || self.has(-1, "AGGI OGGI") => {
                (if self.begins_with("SCH") || self.has(1, "ET") { "K" } else { "J" }, 2)
            }
            () => self.covering("K", "G"),
        }
    }

    fn sound_of_s(&self) -> Sound {
        match () {
            () if self.has(-1, "ISL YSL") => ("", 1),
            () if self.at == 0 && self.has(0, "SUGAR") => ("X", 1),
            () if self.has(1, "HEIM HOEK HOLM HOLZ") => ("S", 2),
            () if self.has(1, "H") => ("X", 2),
            () if self.has(1, "IO IA CI CE CY") => ("S", 3),
            () if self.has(1, "CH") && !self.has(3, "OO UY ED EM") => ("X", 3),
            () if self.has(1, "C") => ("SK", 3),
            () if self.ends_at(0) && self.has(-2, "AI OI") => ("", 1),
            () => self.covering("S", "S Z"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::code_of;

    #[test]
    fn words_have_their_codes() {
        let examples = "\
            john:JN jon:JN smith:SM0 schmidt:XMT knight:NT psalm:SLM wright:RT xavier:SF caesar:SSR chemist:KMST \
            chore:XR church:XRX bach:PK bacher:PKR michael:MKL orchestra:ARKS mchugh:MK czerny:SRN focaccia:FKX \
            accident:AKST succeed:SKST bellocchio:PLX bacchus:PKS mcclellan:MKLL edge:AJ edgar:ATKR ghislane:JLN \
            ghost:KST hugh:H laugh:LF tough:TF night:NT agnes:AKNS sign:SN cagney:KKN tagliaro:TKLR gelato:KLT \
            danger:TNJR biology:PLJ biaggi:PJ budget:PJT jose:HS raj:RJ sjoberg:SPRK thumb:0M dumber:TMR phone:FN \
            campbell:KMPL rogier:RJ hochmeier:HKMR island:ALNT sugar:XKR holmsheim:HLMS mansion:MNSN school:SKL \
            schenker:XNKR science:SNS scale:SKL artois:ART nation:NXN match:MX thomas:TMS what:AT wasserman:ASRM \
            filipowicz:FLPT breaux:PR zhao:J pizza:PS h:";
        for (word, code) in examples.split_whitespace().filter_map(|example| example.split_once(':')) {
            assert_eq!(code_of(word), code.as_bytes(), "{word}");
        }
    }
}
