//! Runs the tests of crate `milena` that are too slow for the regular suite. Each has a separate command and reads its
//! parameters from environment variables.

use milena_xtask::files;
use milena_xtask::release::cargo;

pub struct LongTest {
    /// Its path in the crate's tests.
    pub path: &'static str,
    /// Options and the variables that the test reads them from.
    pub numbers: &'static [(&'static str, &'static str)],
    /// The message to report if the test fails.
    pub failure: &'static str,
}

impl LongTest {
    pub fn run(&self, arguments: &[String]) -> Result<(), String> {
        let numbers = self.parse(arguments)?;
        let status = cargo()
            .args(["test", "--quiet", "--package", "milena", "--test", "it"])
            .args(["--", "--ignored", "--exact", "--nocapture", self.path])
            .envs(numbers)
            .current_dir(files::root())
            .status();
        match status {
            Ok(status) if status.success() => Ok(()),
            Ok(_) => Err(self.failure.to_owned()),
            Err(error) => Err(format!("cargo test: {error}")),
        }
    }

    /// Converts the options to environment variables.
    fn parse(&self, arguments: &[String]) -> Result<Vec<(&'static str, String)>, String> {
        let mut numbers = Vec::new();
        let mut words = arguments.iter();
        while let Some(word) = words.next() {
            let known = self.numbers.iter().find(|(flag, _)| flag == word);
            let value = words.next().filter(|text| text.parse::<u64>().is_ok());
            let (Some((_, variable)), Some(value)) = (known, value) else {
                let flags: Vec<&str> = self.numbers.iter().map(|(flag, _)| *flag).collect();
                return Err(format!(
                    "{word}: it takes {} with a number",
                    flags.join(", ")
                ));
            };
            numbers.push((*variable, value.clone()));
        }
        Ok(numbers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_numbers_of_the_environment() {
        let test = LongTest {
            path: "a::test",
            numbers: &[("--seed", "SEED"), ("--nodes", "NODES")],
            failure: "it failed",
        };
        let parse = |text: &str| {
            let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
            test.parse(&words)
        };
        assert_eq!(parse(""), Ok(Vec::new()));
        assert_eq!(parse("--nodes 3"), Ok(vec![("NODES", "3".to_owned())]));
        assert!(parse("--nodes").is_err() && parse("--nodes x").is_err());
        assert!(parse("--minutes 3").is_err());
    }
}
