//! The command line of `cargo xtask interop`.

use std::num::NonZeroUsize;

use super::{LONG_FORMS, MORE_PARTS, PARTS, Part, runner};

pub struct Selection {
    pub parts: Vec<&'static str>,
    pub jobs: NonZeroUsize,
}

/// Without a name, it selects the parts of CI, or with `--long` all long forms.
pub fn parse(arguments: &[String]) -> Result<Selection, String> {
    let is_long = arguments.iter().any(|word| word == "--long");
    let mut parts = Vec::new();
    let mut jobs = runner::JOBS_DEFAULT;
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--long" => {}
            "--jobs" => {
                let number = words.next().and_then(|number| number.parse().ok());
                jobs = number.ok_or("--jobs requires a positive number")?;
            }
            name if is_long => parts.push(long_form(find(name)?.0)?),
            name => parts.push(find(name)?.0),
        }
    }
    if parts.is_empty() {
        let table = if is_long { LONG_FORMS } else { PARTS };
        parts.extend(table.iter().map(|part| part.0));
    }
    Ok(Selection { parts, jobs })
}

pub fn find(name: &str) -> Result<&'static (&'static str, &'static str, Part), String> {
    let parts = || PARTS.iter().chain(MORE_PARTS);
    let found = parts().chain(LONG_FORMS).find(|part| part.0 == name);
    found.ok_or_else(|| {
        let names: Vec<&str> = parts().map(|part| part.0).collect();
        format!("unknown part {name:?}; the parts are {}", names.join(", "))
    })
}

fn long_form(name: &str) -> Result<&'static str, String> {
    let found = find(&format!("{name} --long"));
    found
        .map(|part| part.0)
        .map_err(|_| format!("the part {name} has no long form"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(line: &str) -> Result<Vec<&'static str>, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(&words).map(|selection| selection.parts)
    }

    #[test]
    fn each_listed_line_selects_its_run() {
        for (line, ..) in LONG_FORMS.iter().chain(MORE_PARTS) {
            assert_eq!(select(line), Ok(vec![*line]));
        }
        assert_eq!(select("--long --jobs 1 walk"), Ok(vec!["walk --long"]));
        assert!(select("bytes --long").is_err());
    }
}
