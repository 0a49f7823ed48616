//! Compares crate `schemas` with Apache Avro's Java library, which Confluent's registry calls: which schemas are valid,
//! their stored text, the reasons for incompatibility, and the binary encoding of random values.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use milena_base::Prng;
use milena_schemas::{Budget, Error, Format, Schema};

use super::java;

const PAIRS: u64 = 4000;
const POM: &str = "<project><modelVersion>4.0.0</modelVersion><groupId>x</groupId><artifactId>x</artifactId>\
    <version>1</version><dependencies><dependency><groupId>org.apache.avro</groupId><artifactId>avro</artifactId>\
    <version>1.12.2</version></dependency></dependencies></project>";
/// The column of an operation that failed.
const FAILED: &str = "!";

pub fn run() -> Result<(), String> {
    let pairs: Vec<[String; 2]> = (0..PAIRS)
        .map(|seed| [1, 2].map(|side| generate(seed, side)))
        .collect();
    let results = run_java(&java::target_dir().join("interop/avro"), &pairs)?;
    let rows: Vec<Vec<&str>> = results
        .lines()
        .map(|line| line.split('\t').collect())
        .collect();
    if rows.len() != pairs.len() || rows.iter().any(|row| row.len() != 4) {
        return Err("Java's results are incomplete".into());
    }
    let mut differences = 0;
    for (pair, row) in pairs.iter().zip(&rows) {
        if let Err(difference) = compare(pair, row) {
            differences += 1;
            if differences <= 10 {
                println!("{difference}\n  reader: {}\n  writer: {}", pair[0], pair[1]);
            }
        }
    }
    let count = |column: usize, text: &str| rows.iter().filter(|row| row[column] == text).count();
    let (compatible, invalid, values) = (
        count(2, ""),
        count(2, FAILED),
        rows.len() - count(3, FAILED),
    );
    println!("{PAIRS} pairs: {compatible} compatible, {invalid} invalid; {values} values");
    if differences > 0 {
        return Err(format!("{differences} pairs differ from Java's results"));
    }
    if compatible
        .min(values)
        .min(rows.len() - compatible - invalid)
        < 500
    {
        return Err("the generated pairs cover too few cases".into());
    }
    Ok(())
}

fn run_java(dir: &Path, pairs: &[[String; 2]]) -> Result<String, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", dir.display());
    let run = |command: &mut Command| {
        let status = command.current_dir(dir).status().map_err(failed)?;
        status
            .success()
            .then_some(())
            .ok_or(format!("{command:?} failed"))
    };
    fs::create_dir_all(dir).map_err(failed)?;
    if fs::read_to_string(dir.join("fetched")).ok().as_deref() != Some(POM) {
        fs::write(dir.join("pom.xml"), POM).map_err(failed)?;
        run(Command::new("mvn").args([
            "-q",
            "-B",
            "dependency:copy-dependencies",
            "-DoutputDirectory=libs",
        ]))?;
        fs::write(dir.join("fetched"), POM).map_err(failed)?;
    }
    let lines: String = pairs.iter().map(|pair| pair.join("\t") + "\n").collect();
    fs::write(dir.join("pairs.tsv"), lines).map_err(failed)?;
    let source = java::root().join("dev/interop/java/AvroSchemas.java");
    let options = [
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        "-cp",
        "libs/*",
    ];
    run(Command::new("java")
        .args(options)
        .arg(source)
        .args(["pairs.tsv", "results.tsv"]))?;
    fs::read_to_string(dir.join("results.tsv")).map_err(failed)
}

fn check_equal(description: &str, actual: &str, expected: &str) -> Result<(), String> {
    (actual == expected)
        .then_some(())
        .ok_or_else(|| format!("{description} differs\n  ours:   {actual}\n  Java's: {expected}"))
}

fn compare(pair: &[String; 2], row: &[&str]) -> Result<(), String> {
    let parsed = pair
        .each_ref()
        .map(|text| Schema::parse(Format::Avro, text, &[]));
    for (schema, expected) in parsed.iter().zip(row) {
        check_equal(
            "the text",
            schema.as_ref().map_or(FAILED, Schema::text),
            expected,
        )?;
    }
    let [Ok(reader), Ok(writer)] = parsed else {
        return Ok(());
    };
    let found = reader
        .check_reads(&writer, &mut Budget::for_compatibility())
        .map_err(|it| it.to_string())?;
    if row[2] == FAILED {
        // Java throws for an ambiguous alias, and Confluent's registry reports that as incompatible.
        check_equal(
            "compatibility",
            if found.is_empty() {
                "compatible"
            } else {
                FAILED
            },
            FAILED,
        )?;
    } else {
        let sorted = |kinds: BTreeSet<&str>| Vec::from_iter(kinds).join(",");
        let actual = sorted(found.iter().map(|it| it.kind.as_str()).collect());
        check_equal(
            "compatibility",
            &actual,
            &sorted(row[2].split(',').collect()),
        )?;
    }
    // Confluent's serializers frame a top-level `bytes` value differently from Avro itself.
    let is_bytes = writer.text() == "\"bytes\"" || writer.text().starts_with("{\"type\":\"bytes\"");
    if row[3] == FAILED || is_bytes {
        return Ok(());
    }
    let byte = |at: usize| u8::from_str_radix(&row[3][2 * at..2 * at + 2], 16).unwrap_or_default();
    let bytes: Vec<u8> = (0..row[3].len() / 2).map(byte).collect();
    match writer
        .decode(&bytes)
        .and_then(|json| writer.encode(&json, None))
    {
        Err(Error::Limit(_)) => Ok(()),
        recoded => check_equal(
            "the value",
            &format!("{recoded:?}"),
            &format!("Ok({bytes:?})"),
        ),
    }
}

/// The two sides of a seed make mostly the same choices, so that they are versions of one schema.
fn generate(seed: u64, side: u64) -> String {
    let mut generator = Generator {
        noise: Prng::new(seed * 3 + side),
        defined: Vec::new(),
    };
    generator.schema(&mut Prng::new(seed * 3), "T", 0, false).0
}

struct Generator {
    noise: Prng,
    defined: Vec<String>,
}

/// Types with a matching default value.
const SIMPLE: &[(&str, &str)] = &[
    (r#""null""#, "null"),
    (r#""boolean""#, "true"),
    (r#""int""#, "-7"),
    (r#"{"type": "long"}"#, "12345678901"),
    (r#""float""#, "1.50"),
    (r#""double""#, "1e10"),
    (r#"{"type": "double", "doc": "dropped"}"#, "0.00001"),
    (r#""bytes""#, r#""\u00ff\u0001""#),
    (r#""string""#, r#""a\"\/é\n""#),
    (
        r#"{"avro.java.string": "String", "type": "string"}"#,
        r#""""#,
    ),
    (
        r#"{"logicalType": "timestamp-millis", "type": "long"}"#,
        "0",
    ),
    (
        // Java's random bytes must fit: unlike Java, Milena rejects a value beyond the precision.
        r#"{"scale": 2, "type": "bytes", "precision": 200, "logicalType": "decimal"}"#,
        r#""x""#,
    ),
];
const EXTRAS: &[&str] = &[
    "",
    "",
    "",
    r#""doc": "d\t", "#,
    r#""z": {"b": [1.0, 2E3], "a": null}, "a": 1, "#,
];

impl Generator {
    fn pick<T: Copy>(&mut self, shared: &mut Prng, choices: &[T]) -> T {
        let index = shared.below(choices.len() as u64);
        let index = if self.noise.chance(1, 25) {
            self.noise.below(choices.len() as u64)
        } else {
            index
        };
        choices[index as usize]
    }

    /// Returns a schema and a default value, which does not always match it.
    fn schema(
        &mut self,
        shared: &mut Prng,
        name: &str,
        depth: u32,
        is_branch: bool,
    ) -> (String, &'static str) {
        let shared = &mut shared.fork();
        let kinds = match depth {
            0 => "rrrrrrruams",
            1 | 2 => "ssssrreefamuun",
            _ => "sssef",
        };
        let extra = self.pick(shared, EXTRAS);
        match self.pick(shared, kinds.as_bytes()) {
            kind @ (b'r' | b'e' | b'f') => self.named(shared, kind, name, depth, extra),
            kind @ (b'a' | b'm') => {
                let inner = self.schema(shared, &format!("{name}i"), depth + 1, false).0;
                let (kind, key, default) = if kind == b'a' {
                    ("array", "items", "[]")
                } else {
                    ("map", "values", "{}")
                };
                (
                    format!(r#"{{{extra}"{key}": {inner}, "type": "{kind}"}}"#),
                    default,
                )
            }
            b'u' if !is_branch => {
                let count = self.pick(shared, &[1, 1, 2]);
                let branches: Vec<String> = (0..count)
                    .map(|it| {
                        self.schema(shared, &format!("{name}b{it}"), depth + 1, true)
                            .0
                    })
                    .collect();
                (format!(r#"["null", {}]"#, branches.join(", ")), "null")
            }
            b'n' if !self.defined.is_empty() && !is_branch => {
                let earlier = &self.defined[shared.below(self.defined.len() as u64) as usize];
                (format!(r#"["null", "{earlier}"]"#), "null")
            }
            _ => {
                let (schema, default) = self.pick(shared, SIMPLE);
                (schema.into(), default)
            }
        }
    }

    fn named(
        &mut self,
        shared: &mut Prng,
        kind: u8,
        base: &str,
        depth: u32,
        extra: &str,
    ) -> (String, &'static str) {
        let name = format!("{base}{}", self.pick(shared, &["", "", "", "X"]));
        let namespace = self.pick(shared, &[None, None, Some("a"), Some("a.b"), Some("")]);
        let mut head = match namespace {
            Some(namespace) if !namespace.is_empty() && shared.chance(1, 2) => {
                format!(r#""name": "{namespace}.{name}""#)
            }
            Some(namespace) => format!(r#""namespace": "{namespace}", "name": "{name}""#),
            None => format!(r#""name": "{name}""#),
        };
        self.defined.extend(
            namespace
                .filter(|it| !it.is_empty())
                .map(|namespace| format!("{namespace}.{name}")),
        );
        if self.pick(shared, &[false, false, true]) {
            head += &format!(r#", "aliases": ["{base}X", "a.{base}", "{base}"]"#);
        }
        let (body, default) = match kind {
            b'e' => {
                let symbols = self.pick(shared, &[r#""A""#, r#""A", "B""#, r#""C", "A", "B""#]);
                let default = self.pick(shared, &["", r#", "default": "A""#]);
                (
                    format!(r#""symbols": [{symbols}], "type": "enum"{default}"#),
                    r#""A""#,
                )
            }
            b'f' => (
                format!(r#""size": {}, "type": "fixed""#, self.pick(shared, &[1, 2])),
                r#""ab""#,
            ),
            _ => {
                let count = self.pick(shared, &[1, 2, 3, 4]);
                let fields: Vec<String> = (0..count)
                    .map(|it| self.field(shared, base, it, depth))
                    .collect();
                (
                    format!(r#""fields": [{}], "type": "record""#, fields.join(", ")),
                    "",
                )
            }
        };
        (format!("{{{extra}{body}, {head}}}"), default)
    }

    fn field(&mut self, shared: &mut Prng, owner: &str, index: u32, depth: u32) -> String {
        let (schema, default) = self.schema(shared, &format!("{owner}f{index}"), depth + 1, false);
        let mut out = format!(r#"{{{}"type": {schema}, "#, self.pick(shared, EXTRAS));
        out += self.pick(
            shared,
            &[
                "",
                "",
                r#""order": "ascending", "#,
                r#""order": "IGNORE", "#,
            ],
        );
        if self.pick(shared, &[false, true]) && !default.is_empty() {
            let default = if self.noise.chance(1, 50) {
                "3"
            } else {
                default
            };
            out += &format!(r#""default": {default}, "#);
        }
        if self.pick(shared, &[false, false, true]) {
            out += &format!(r#""aliases": ["old{index}", "other"], "#);
        }
        out + &format!(
            r#""name": "{}{index}"}}"#,
            self.pick(shared, &["f", "f", "old"])
        )
    }
}
