//! `cargo xtask soak`: creates, closes and expires all kinds of state concurrently for minutes, and checks for drift and
//! leaks. It runs an ignored test, in `crates/milena/tests/it/soak`.

use std::num::NonZeroU32;
use std::process::{Command, Stdio};

use milena_xtask::files;
use milena_xtask::release::{cargo, run_checked};

const TEST: &str = "soak::transient_clients_leak_no_resources";
/// The options, and the variables from which the test reads them.
const OPTIONS: [(&str, &str); 4] = [
    ("--nodes", "MILENA_SOAK_NODES"),
    ("--minutes", "MILENA_SOAK_MINUTES"),
    ("--seed", "MILENA_SOAK_SEED"),
    ("--rate", "MILENA_SOAK_RATE"),
];

pub fn run(arguments: &[String]) -> Result<(), String> {
    let variables = parse(arguments)?;
    // A filter that matches no test would succeed.
    let listed = test().arg("--list").stderr(Stdio::inherit()).output();
    let listed = listed.map_err(|error| format!("cargo test: {error}"))?;
    if !String::from_utf8_lossy(&listed.stdout).contains(TEST) {
        return Err(format!("the test {TEST} was not built"));
    }
    run_checked(test().arg("--nocapture").envs(variables))
}

fn test() -> Command {
    let mut command = cargo();
    command
        .args(["test", "--quiet", "--package", "milena", "--test", "it"])
        .args(["--", "--ignored", "--exact", TEST])
        .current_dir(files::root());
    command
}

/// Converts the options to environment variables.
fn parse(arguments: &[String]) -> Result<Vec<(&'static str, String)>, String> {
    let mut variables = Vec::new();
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        if word == "--binary" {
            let name = words
                .next()
                .ok_or("--binary needs the path of a Milena binary")?;
            let path = std::fs::canonicalize(name).map_err(|error| format!("{name}: {error}"))?;
            variables.push(("MILENA_SOAK_BINARY", path.display().to_string()));
            continue;
        }
        let known = OPTIONS.iter().find(|(flag, _)| flag == word);
        let value = words
            .next()
            .filter(|text| text.parse::<NonZeroU32>().is_ok());
        let (Some((_, variable)), Some(value)) = (known, value) else {
            let flags = OPTIONS.map(|(flag, _)| flag).join(", ");
            return Err(format!(
                "{word}: it takes --binary FILE, and {flags} with a positive number"
            ));
        };
        variables.push((*variable, value.clone()));
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_numbers_of_the_environment() {
        let parse = |text: &str| {
            let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
            parse(&words)
        };
        assert_eq!(parse(""), Ok(Vec::new()));
        assert_eq!(
            parse("--nodes 3"),
            Ok(vec![("MILENA_SOAK_NODES", "3".to_owned())])
        );
        assert!(parse("--nodes").is_err() && parse("--nodes x").is_err());
        assert!(parse("--binary").is_err() && parse("--binary missing").is_err());
        assert!(parse("--rate 0").is_err());
        assert!(parse("--hours 3").is_err());
    }
}
