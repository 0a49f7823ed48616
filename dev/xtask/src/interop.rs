//! Tasks that need Milena's own crates. They are programs of crate `interop`, so that the other tasks start without
//! building Milena.

use crate::program;

pub fn run(arguments: &[String]) -> Result<(), String> {
    start("interop", arguments)
}

pub fn compat(arguments: &[String]) -> Result<(), String> {
    start("compat", arguments)
}

pub fn replace(arguments: &[String]) -> Result<(), String> {
    start("replace", arguments)
}

fn start(task: &str, arguments: &[String]) -> Result<(), String> {
    let words: Vec<String> = [&[task.to_owned()], arguments].concat();
    program::run("milena-interop", &[], &words)
}
