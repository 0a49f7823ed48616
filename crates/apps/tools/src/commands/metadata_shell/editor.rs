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
    cursor: usize,
    history: &'a [String],
    /// The index of the line in the history that is shown; its length for the new line.
    history_index: usize,
    /// The new line, saved while a history entry is shown.
    draft: Vec<char>,
}

/// Reads a key from the terminal's bytes; `None` at the end of input.
pub fn read_key(mut next: impl FnMut() -> Option<u8>) -> Option<Key> {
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
        0x1b => read_escape_sequence(next)?,
        first @ 0x20..0x7f => Key::Char(first.into()),
        first @ 0xc0.. => read_char(first, next)?,
        _ => Key::Other,
    })
}

/// `ESC [ A`, `ESC O A`, `ESC [ 3 ~` and the like.
fn read_escape_sequence(mut next: impl FnMut() -> Option<u8>) -> Option<Key> {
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
fn read_char(first: u8, mut next: impl FnMut() -> Option<u8>) -> Option<Key> {
    let mut bytes = vec![first];
    for _ in 1..first.leading_ones().min(4) {
        bytes.push(next()?);
    }
    let text = String::from_utf8_lossy(&bytes);
    Some(text.chars().next().map_or(Key::Other, Key::Char))
}

impl<'a> Editor<'a> {
    pub fn new(history: &'a [String]) -> Editor<'a> {
        Editor {
            line: Vec::new(),
            cursor: 0,
            history,
            history_index: history.len(),
            draft: Vec::new(),
        }
    }

    /// Handles a key. `complete` returns the completions for the last word of a text.
    pub fn press(&mut self, key: Key, complete: impl Fn(&str) -> Vec<String>) -> KeyResult {
        match key {
            Key::Char(c) => {
                self.line.insert(self.cursor, c);
                self.cursor += 1;
            }
            Key::Enter => return KeyResult::Entered(self.line.iter().collect()),
            Key::Interrupt => return KeyResult::Interrupted,
            Key::EndOfInput if self.line.is_empty() => return KeyResult::Ended,
            Key::Tab => return self.complete(complete),
            Key::Backspace if self.cursor > 0 => self.cut(self.cursor - 1, self.cursor),
            Key::Delete | Key::EndOfInput if self.cursor < self.line.len() => {
                self.cut(self.cursor, self.cursor + 1)
            }
            Key::Left => self.cursor = self.cursor.saturating_sub(1),
            Key::Right => self.cursor = self.line.len().min(self.cursor + 1),
            Key::LineStart => self.cursor = 0,
            Key::LineEnd => self.cursor = self.line.len(),
            Key::CutBefore => self.cut(0, self.cursor),
            Key::CutAfter => self.cut(self.cursor, self.line.len()),
            Key::CutWord => self.cut(self.word_start(), self.cursor),
            Key::Up if self.history_index > 0 => self.show(self.history_index - 1),
            Key::Down if self.history_index < self.history.len() => {
                self.show(self.history_index + 1)
            }
            _ => {}
        }
        KeyResult::Edited
    }

    /// The part of the line that fits into the terminal, and the column of the cursor.
    pub fn view(&self, columns: usize) -> (String, usize) {
        let first = (self.cursor + 1).saturating_sub(columns);
        let visible = self.line.iter().skip(first).take(columns).collect();
        (visible, self.cursor - first)
    }

    fn cut(&mut self, from: usize, to: usize) {
        self.line.drain(from..to);
        self.cursor = from;
    }

    fn word_start(&self) -> usize {
        let before = &self.line[..self.cursor];
        let end = before.iter().rposition(|c| *c != ' ');
        let blank = before[..end.unwrap_or(0)].iter().rposition(|c| *c == ' ');
        blank.map_or(0, |blank| blank + 1)
    }

    fn show(&mut self, index: usize) {
        if self.history_index == self.history.len() {
            self.draft = std::mem::take(&mut self.line);
        }
        self.history_index = index;
        self.line = match self.history.get(index) {
            Some(line) => line.chars().collect(),
            None => std::mem::take(&mut self.draft),
        };
        self.cursor = self.line.len();
    }

    /// Completes the last word to the common prefix of all completions.
    fn complete(&mut self, complete: impl Fn(&str) -> Vec<String>) -> KeyResult {
        let text: String = self.line[..self.cursor].iter().collect();
        let start = text.rfind(' ').map_or(0, |blank| blank + 1);
        let typed_length = text[start..].chars().count();
        let choices = complete(&text);
        let Some(first) = choices.first() else {
            return KeyResult::Edited;
        };
        let is_common_prefix = |count: &usize| {
            let head: String = first.chars().take(*count).collect();
            choices.iter().all(|choice| choice.starts_with(&head))
        };
        let common_length = (0..=first.chars().count())
            .rev()
            .find(is_common_prefix)
            .unwrap_or(0);
        if common_length <= typed_length && choices.len() > 1 {
            return KeyResult::Choices(choices);
        }
        let suffix: Vec<char> = first
            .chars()
            .take(common_length)
            .skip(typed_length)
            .collect();
        let at = self.cursor;
        self.cursor += suffix.len();
        self.line.splice(at..at, suffix);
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
    fn type_keys(history: &[&str], bytes: &str) -> (KeyResult, String) {
        let history: Vec<String> = history.iter().map(ToString::to_string).collect();
        let mut editor = Editor::new(&history);
        let mut bytes = bytes.bytes();
        let mut last = KeyResult::Edited;
        while let Some(key) = read_key(|| bytes.next()) {
            last = editor.press(key, complete);
        }
        let (mut visible, column) = editor.view(80);
        let at = visible.char_indices().nth(column).map(|(at, _)| at);
        visible.insert(at.unwrap_or(visible.len()), '|');
        (last, visible)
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
                type_keys(&[], bytes),
                (KeyResult::Edited, line.into()),
                "{bytes:?}"
            );
        }
        assert_eq!(type_keys(&[], "ls\r").0, KeyResult::Entered("ls".into()));
        assert_eq!(type_keys(&[], "ls\x03").0, KeyResult::Interrupted);
        assert_eq!(type_keys(&[], "\x04").0, KeyResult::Ended);
    }

    #[test]
    fn browsing_history_preserves_the_new_line() {
        let history = ["ls", "pwd"];
        assert_eq!(type_keys(&history, "ca\x1b[A").1, "pwd|");
        assert_eq!(type_keys(&history, "ca\x1b[A\x1b[A\x1b[A").1, "ls|");
        assert_eq!(type_keys(&history, "ca\x1b[A\x1b[A\x1b[B\x1b[B").1, "ca|");
    }

    #[test]
    fn a_word_is_completed_to_the_common_prefix() {
        assert_eq!(type_keys(&[], "ls t\t").1, "ls topics/|");
        let choices = vec!["configs/".into(), "cluster/".into()];
        assert_eq!(type_keys(&[], "ls c\t").0, KeyResult::Choices(choices));
        assert_eq!(type_keys(&[], "ls x\t").1, "ls x|");
    }

    #[test]
    fn a_long_line_scrolls_to_the_cursor() {
        let mut editor = Editor::new(&[]);
        for c in "abcdefgh".chars() {
            editor.press(Key::Char(c), complete);
        }
        assert_eq!(editor.view(4), ("fgh".into(), 3));
        editor.press(Key::LineStart, complete);
        assert_eq!(editor.view(4), ("abcd".into(), 0));
    }
}
