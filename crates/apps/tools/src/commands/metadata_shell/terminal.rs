//! The shell in a terminal, with line editing, history and completion.

use std::io::ErrorKind;

use milena_cli::output::out;
use rustyline::completion::Completer;
use rustyline::config::BellStyle;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Context, Editor, Helper, Result};

use super::commands::{Outcome, Shell};

/// The editor panics if the number of completions that it lists does not fit into 16 bits.
const COMPLETIONS_MAX: usize = 30_000;

struct ShellHelper<'a>(&'a mut Shell);

impl Helper for ShellHelper<'_> {}
impl Highlighter for ShellHelper<'_> {}
impl Validator for ShellHelper<'_> {}

impl Hinter for ShellHelper<'_> {
    type Hint = String;
}

impl Completer for ShellHelper<'_> {
    type Candidate = String;

    fn complete(&self, line: &str, cursor: usize, _: &Context) -> Result<(usize, Vec<String>)> {
        let text = &line[..cursor];
        let mut words = self.0.completions(text);
        if words.len() > COMPLETIONS_MAX {
            // The words are sorted, so keeping the last one keeps their common prefix.
            words.drain(COMPLETIONS_MAX - 1..words.len() - 1);
        }
        Ok((text.rfind(' ').map_or(0, |blank| blank + 1), words))
    }
}

/// Runs commands until `exit` or the end of input.
pub fn serve(shell: &mut Shell) -> Result<()> {
    let config = Config::builder()
        .auto_add_history(true)
        .max_history_size(usize::MAX)?
        .history_ignore_dups(false)?
        .completion_type(CompletionType::List)
        .completion_show_all_if_ambiguous(true)
        .completion_prompt_limit(COMPLETIONS_MAX)
        .bell_style(BellStyle::None)
        // Each pasted line is a command of its own.
        .bracketed_paste(false);
    let mut editor = Editor::with_config(config.build())?;
    editor.set_helper(Some(ShellHelper(shell)));
    loop {
        let line = match editor.readline(">> ") {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Io(error)) if error.kind() == ErrorKind::InvalidData => {
                out("The input is not valid UTF-8.\n");
                continue;
            }
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(error),
        };
        let columns = editor.dimensions().map(|(columns, _)| columns.into());
        let ShellHelper(shell) = editor.helper_mut().expect("it was set");
        shell.columns = columns;
        match shell.run_line(&line) {
            Outcome::Exit => return Ok(()),
            Outcome::Output(text) => out(text),
        }
    }
}
