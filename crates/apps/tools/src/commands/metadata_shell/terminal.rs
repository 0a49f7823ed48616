//! The shell in a terminal. It reads single keys, and prints the line again after each of them.

use std::io::{Read, Stdin, stdin, stdout};

use milena_cli::output::out;
use rustix::termios::{
    InputModes, LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};

use super::commands::{Outcome, Shell};
use super::editor::{Editor, KeyResult, read_key};

const PROMPT: &str = ">> ";
/// The width if the terminal does not report it.
const COLUMNS: usize = 80;

/// While this value lives, the terminal is in raw mode.
struct RawMode {
    stdin: Stdin,
    original: Termios,
}

impl RawMode {
    fn new() -> Option<RawMode> {
        let stdin = stdin();
        let original = tcgetattr(&stdin).ok()?;
        let mut raw = original.clone();
        raw.local_modes
            .remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG | LocalModes::IEXTEN);
        raw.input_modes.remove(InputModes::ICRNL | InputModes::IXON);
        tcsetattr(&stdin, OptionalActions::Drain, &raw).ok()?;
        Some(RawMode { stdin, original })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = tcsetattr(&self.stdin, OptionalActions::Drain, &self.original);
    }
}

/// The width of the terminal.
pub fn columns() -> usize {
    let size = tcgetwinsize(stdout()).map_or(0, |size| size.ws_col.into());
    if size == 0 { COLUMNS } else { size }
}

/// Runs commands until `exit` or the end of input.
pub fn serve(shell: &mut Shell) {
    while let Some(line) = read_line(shell) {
        shell.columns = Some(columns());
        match shell.run_line(&line) {
            Outcome::Exit => return,
            Outcome::Output(text) => out(text),
        }
    }
}

fn read_line(shell: &Shell) -> Option<String> {
    let raw = RawMode::new()?;
    let mut bytes = raw.stdin.lock().bytes();
    let mut editor = Editor::new(shell.history_lines());
    loop {
        let (visible, cursor) = editor.view(columns().saturating_sub(PROMPT.len() + 1).max(1));
        let column = PROMPT.len() + cursor;
        out(format_args!("\r{PROMPT}{visible}\x1b[K\r\x1b[{column}C"));
        let key = read_key(|| bytes.next()?.ok())?;
        match editor.press(key, |text| shell.completions(text)) {
            KeyResult::Edited => {}
            KeyResult::Choices(words) => out(format_args!("\n{}", shell.table(&words))),
            KeyResult::Entered(line) => {
                out("\n");
                return Some(line);
            }
            KeyResult::Interrupted => {
                out("\n");
                return Some(String::new());
            }
            KeyResult::Ended => {
                out("\n");
                return None;
            }
        }
    }
}
