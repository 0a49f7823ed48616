//! A line editor with history and completion. It does no terminal I/O.

/// A key on the keyboard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    Char(char),
    Enter,
    Tab,
    Backspace,
    Delete,
    Left,
    Right,
    LineStart,
    LineEnd,
    Up,
    Down,
    /// Ctrl-U, Ctrl-K and Ctrl-W: delete the text before the cursor, the text after it, and the word before it.
    CutBefore,
    CutAfter,
    CutWord,
    /// Ctrl-C.
    Interrupt,
    /// Ctrl-D.
    EndOfInput,
    Other,
}

/// The result of a key.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyResult {
    /// The line has changed.
    Edited,
    Entered(String),
    Interrupted,
    Ended,
    /// There are several completions.
    Choices(Vec<String>),
}

/// The current line and the history.
#[derive(Debug)]
pub struct Editor<'a> {
    line: Vec<char>,
    /// The position of the cursor.
    at: usize,
    before: &'a [String],
    /// The index of the line in the history that is shown; its length for the new line.
    shown: usize,
    /// The new line, saved while a history entry is shown.
    new: Vec<char>,
}

/// Reads a key from the terminal's bytes; `None` at the end of input.
pub fn key(mut next: impl FnMut() -> Option<u8>) -> Option<Key> {
    Some(match next()? {
        b'\r' | b'\n' => Key::Enter,
        b'\t' => Key::Tab,
        0x7f | 0x08 => Key::Backspace,
        0x01 => Key::LineStart,
        0x02 => Key::Left,
        0x03 => Key::Interrupt,
        0x04 => Key::EndOfInput,
        0x05 => Key::LineEnd,
        0x06 => Key::Right,
        0x0b => Key::CutAfter,
        0x0e => Key::Down,
        0x10 => Key::Up,
        0x15 => Key::CutBefore,
        0x17 => Key::CutWord,
        0x1b => escaped(next)?,
        first @ 0x20..0x7f => Key::Char(first.into()),
        first @ 0xc0.. => letter(first, next)?,
        _ => Key::Other,
    })
}

/// `ESC [ A`, `ESC O A`, `ESC [ 3 ~` and the like.
fn escaped(mut next: impl FnMut() -> Option<u8>) -> Option<Key> {
    if !matches!(next()?, b'[' | b'O') {
        return Some(Key::Other);
    }
    let mut number = 0;
    loop {
        match next()? {
            digit @ b'0'..=b'9' => number = u32::from(digit - b'0'),
            b';' => {}
            last => {
                return Some(match (last, number) {
                    (b'A', _) => Key::Up,
                    (b'B', _) => Key::Down,
                    (b'C', _) => Key::Right,
                    (b'D', _) => Key::Left,
                    (b'H', _) | (b'~', 1 | 7) => Key::LineStart,
                    (b'F', _) | (b'~', 4 | 8) => Key::LineEnd,
                    (b'~', 3) => Key::Delete,
                    _ => Key::Other,
                });
            }
        }
    }
}

/// Reads a multi-byte character.
fn letter(first: u8, mut next: impl FnMut() -> Option<u8>) -> Option<Key> {
    let mut bytes = vec![first];
    for _ in 1..first.leading_ones().min(4) {
        bytes.push(next()?);
    }
    let text = String::from_utf8_lossy(&bytes);
    Some(text.chars().next().map_or(Key::Other, Key::Char))
}

impl<'a> Editor<'a> {
    pub fn new(before: &'a [String]) -> Editor<'a> {
        Editor {
            line: Vec::new(),
            at: 0,
            before,
            shown: before.len(),
            new: Vec::new(),
        }
    }

    /// Handles a key. `complete` returns the completions for the last word of a text.
    pub fn press(&mut self, key: Key, complete: impl Fn(&str) -> Vec<String>) -> KeyResult {
        match key {
            Key::Char(letter) => {
                self.line.insert(self.at, letter);
                self.at += 1;
            }
            Key::Enter => return KeyResult::Entered(self.line.iter().collect()),
            Key::Interrupt => return KeyResult::Interrupted,
            Key::EndOfInput if self.line.is_empty() => return KeyResult::Ended,
            Key::Tab => return self.complete(complete),
            Key::Backspace if self.at > 0 => self.cut(self.at - 1, self.at),
            Key::Delete | Key::EndOfInput if self.at < self.line.len() => {
                self.cut(self.at, self.at + 1)
            }
            Key::Left => self.at = self.at.saturating_sub(1),
            Key::Right => self.at = self.line.len().min(self.at + 1),
            Key::LineStart => self.at = 0,
            Key::LineEnd => self.at = self.line.len(),
            Key::CutBefore => self.cut(0, self.at),
            Key::CutAfter => self.cut(self.at, self.line.len()),
            Key::CutWord => self.cut(self.word_start(), self.at),
            Key::Up if self.shown > 0 => self.show(self.shown - 1),
            Key::Down if self.shown < self.before.len() => self.show(self.shown + 1),
            _ => {}
        }
        KeyResult::Edited
    }

    /// The part of the line that fits into the terminal, and the column of the cursor.
    pub fn view(&self, columns: usize) -> (String, usize) {
        let first = (self.at + 1).saturating_sub(columns);
        let seen = self.line.iter().skip(first).take(columns).collect();
        (seen, self.at - first)
    }

    fn cut(&mut self, from: usize, to: usize) {
        self.line.drain(from..to);
        self.at = from;
    }

    fn word_start(&self) -> usize {
        let before = &self.line[..self.at];
        let end = before.iter().rposition(|letter| *letter != ' ');
        let blank = before[..end.unwrap_or(0)]
            .iter()
            .rposition(|letter| *letter == ' ');
        blank.map_or(0, |blank| blank + 1)
    }

    fn show(&mut self, which: usize) {
        if self.shown == self.before.len() {
            self.new = std::mem::take(&mut self.line);
        }
        self.shown = which;
        self.line = match self.before.get(which) {
            Some(line) => line.chars().collect(),
            None => std::mem::take(&mut self.new),
        };
        self.at = self.line.len();
    }

    /// Completes the last word to the common prefix of all completions.
    fn complete(&mut self, complete: impl Fn(&str) -> Vec<String>) -> KeyResult {
        let text: String = self.line[..self.at].iter().collect();
        let start = text.rfind(' ').map_or(0, |blank| blank + 1);
        let typed = text[start..].chars().count();
        let choices = complete(&text);
        let Some(first) = choices.first() else {
            return KeyResult::Edited;
        };
        let agree = |count: &usize| {
            let head: String = first.chars().take(*count).collect();
            choices.iter().all(|choice| choice.starts_with(&head))
        };
        let all = (0..=first.chars().count()).rev().find(agree).unwrap_or(0);
        if all <= typed && choices.len() > 1 {
            return KeyResult::Choices(choices);
        }
        let more: Vec<char> = first.chars().take(all).skip(typed).collect();
        let at = self.at;
        self.at += more.len();
        self.line.splice(at..at, more);
        KeyResult::Edited
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORDS: [&str; 3] = ["configs/", "cluster/", "topics/"];

    fn complete(text: &str) -> Vec<String> {
        let word = text.rsplit(' ').next().unwrap_or_default();
        let words = WORDS.iter().filter(|other| other.starts_with(word));
        words.map(ToString::to_string).collect()
    }

    /// Types the bytes. Returns the result of the last key, and the line with `|` at the cursor.
    fn typed(before: &[&str], bytes: &str) -> (KeyResult, String) {
        let before: Vec<String> = before.iter().map(ToString::to_string).collect();
        let mut editor = Editor::new(&before);
        let mut bytes = bytes.bytes();
        let mut last = KeyResult::Edited;
        while let Some(key) = key(|| bytes.next()) {
            last = editor.press(key, complete);
        }
        let (mut seen, column) = editor.view(80);
        let at = seen.char_indices().nth(column).map(|(at, _)| at);
        seen.insert(at.unwrap_or(seen.len()), '|');
        (last, seen)
    }

    #[test]
    fn keys_edit_the_line() {
        let cases = [
            ("ls x\x7fy", "ls y|"),
            ("ls\x1b[D\x1b[Dc\x1b[C ", "cl |s"),
            ("ab\x01c\x05d", "cabd|"),
            ("one two \x17x", "one x|"),
            ("one two\x1b[D\x0b", "one tw|"),
            ("one two\x1b[D\x15", "|o"),
            ("ab\x1b[H\x1b[3~", "|b"),
            ("gr\u{fc}n\x1b[D\x7f", "gr|n"),
        ];
        for (bytes, line) in cases {
            assert_eq!(
                typed(&[], bytes),
                (KeyResult::Edited, line.into()),
                "{bytes:?}"
            );
        }
        assert_eq!(typed(&[], "ls\r").0, KeyResult::Entered("ls".into()));
        assert_eq!(typed(&[], "ls\x03").0, KeyResult::Interrupted);
        assert_eq!(typed(&[], "\x04").0, KeyResult::Ended);
    }

    #[test]
    fn browsing_history_preserves_the_new_line() {
        let before = ["ls", "pwd"];
        assert_eq!(typed(&before, "ca\x1b[A").1, "pwd|");
        assert_eq!(typed(&before, "ca\x1b[A\x1b[A\x1b[A").1, "ls|");
        assert_eq!(typed(&before, "ca\x1b[A\x1b[A\x1b[B\x1b[B").1, "ca|");
    }

    #[test]
    fn a_word_is_completed_to_the_common_prefix() {
        assert_eq!(typed(&[], "ls t\t").1, "ls topics/|");
        let choices = vec!["configs/".into(), "cluster/".into()];
        assert_eq!(typed(&[], "ls c\t").0, KeyResult::Choices(choices));
        assert_eq!(typed(&[], "ls x\t").1, "ls x|");
    }

    #[test]
    fn a_long_line_scrolls_to_the_cursor() {
        let mut editor = Editor::new(&[]);
        for letter in "abcdefgh".chars() {
            editor.press(Key::Char(letter), complete);
        }
        assert_eq!(editor.view(4), ("fgh".into(), 3));
        editor.press(Key::LineStart, complete);
        assert_eq!(editor.view(4), ("abcd".into(), 0));
    }
}
