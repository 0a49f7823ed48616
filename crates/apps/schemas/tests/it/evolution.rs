//! If a schema is called backward compatible, it reads the data that was written with the old schema.
//!
//! The generators avoid the changes that Confluent's rules accept although they can break a reader: a Protobuf field
//! that changes between `bytes` and `string` or stops being a packed list, overlapping branches of `oneOf`, and a newly
//! required property that has a default or no schema.

use milena_base::Prng;
use milena_schemas::Format;

use super::{parse, reasons};

/// Two generators with the same `shared` seed make mostly the same choices.
struct Choices {
    shared: Prng,
    noise: Prng,
}

impl Choices {
    fn new(seed: u64, side: u64) -> Choices {
        Choices {
            shared: Prng::new(3 * seed),
            noise: Prng::new(3 * seed + side),
        }
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        let (shared, independent) = (
            self.shared.below(all.len() as u64),
            self.noise.below(all.len() as u64),
        );
        all[if self.noise.chance(1, 8) {
            independent
        } else {
            shared
        } as usize]
    }
}

const FIELD_TYPES: [(&str, &str); 11] = [
    ("int32", "-5"),
    ("int64", "\"77\""),
    ("bool", "true"),
    ("E", "\"B\""),
    ("sint32", "-3"),
    ("fixed32", "9"),
    ("sfixed64", "\"-9\""),
    ("float", "1.5"),
    ("double", "2.5"),
    ("string", "\"text\""),
    ("N", "{\"x\":\"y\"}"),
];

/// A schema and a record that sets every field.
fn protobuf(mut choices: Choices) -> (String, String) {
    let (mut fields, mut values) = (String::new(), Vec::new());
    for number in 1..=4 {
        let (kind, value) = choices.pick(&FIELD_TYPES);
        let (field, value) = match choices.pick(&[0, 0, 1, 2, 3]) {
            0 => (format!("optional {kind}"), value.into()),
            1 => (format!("repeated {kind}"), format!("[{value},{value}]")),
            2 => (format!("map<string, {kind}>"), format!("{{\"k\":{value}}}")),
            _ => continue,
        };
        fields += &format!("{field} f{number} = {number};");
        values.push(format!("\"f{number}\":{value}"));
    }
    let rest = "message N { string x = 1; } enum E { A = 0; B = 1; }";
    (
        format!("syntax = \"proto3\"; message M {{ {fields} }} {rest}"),
        format!("{{{}}}", values.join(",")),
    )
}

#[test]
fn compatible_protobuf_schemas_read_old_records() {
    let (mut read, mut rejected) = (0, 0);
    for seed in 0..600 {
        let ((old_text, record), (new_text, _)) = (
            protobuf(Choices::new(seed, 1)),
            protobuf(Choices::new(seed, 2)),
        );
        let (old, new) = (
            parse(Format::Protobuf, &old_text),
            parse(Format::Protobuf, &new_text),
        );
        if !reasons(&new, &old).is_empty() {
            rejected += 1;
        } else if old_text != new_text {
            let result = new.decode(&old.encode(&record, None).unwrap());
            assert!(result.is_ok(), "{result:?}\n{old_text}\n{new_text}");
            read += 1;
        }
    }
    assert!(read > 50 && rejected > 50, "{read} {rejected}");
}

fn json_schema(choices: &mut Choices, depth: u32) -> String {
    let kinds = if depth < 2 { "nnseoooaau" } else { "nse" };
    let (kind, [a, b]) = (
        choices.pick(kinds.as_bytes()),
        [0, 1].map(|_| choices.pick(&[0, 1, 2])),
    );
    let optional = |all: [&'static str; 2], index: usize| *all.get(index).unwrap_or(&"");
    let mut inner = || {
        json_schema(
            &mut Choices {
                shared: choices.shared.fork(),
                noise: choices.noise.fork(),
            },
            depth + 1,
        )
    };
    match kind {
        b'n' => {
            let bound = optional([r#","maximum":1"#, r#","maximum":2"#], a);
            format!(
                r#"{{"type":"{}"{bound}}}"#,
                if b == 0 { "integer" } else { "number" }
            )
        }
        b's' => format!(
            r#"{{"type":"string"{}}}"#,
            optional([r#","minLength":1"#, r#","minLength":2"#], a)
        ),
        b'e' => format!(
            r#"{{"enum":[1{}]}}"#,
            optional([",null", r#",null,"a""#], a)
        ),
        b'a' => format!(
            r#"{{"type":"array","items":{}{}}}"#,
            inner(),
            optional([r#","maxItems":1"#, r#","uniqueItems":true"#], a)
        ),
        b'u' => format!(r#"{{"anyOf":[{},{}]}}"#, inner(), inner()),
        _ => {
            let (first, second) = (inner(), format!(r#","b":{}"#, inner()));
            let second = if choices.pick(&[true, false]) {
                &second
            } else {
                ""
            };
            let rest = optional(
                [
                    r#","additionalProperties":false"#,
                    r#","additionalProperties":{"type":"number"}"#,
                ],
                a,
            );
            format!(
                r#"{{"type":"object","properties":{{"a":{first}{second}}}{rest}{}}}"#,
                optional([r#","required":["a"]"#, ""], b)
            )
        }
    }
}

fn json_value(prng: &mut Prng, depth: u32) -> String {
    let scalars = ["null", "1", "2", "1.5", "3", "\"\"", "\"a\"", "\"ab\""];
    match prng.below(if depth < 2 { 4 } else { 1 }) {
        0 | 1 => scalars[prng.below(8) as usize].into(),
        2 => format!(
            "[{}]",
            (0..prng.below(3))
                .map(|_| json_value(prng, depth + 1))
                .collect::<Vec<_>>()
                .join(",")
        ),
        _ => {
            let member = |key| {
                prng.chance(1, 2)
                    .then(|| format!("\"{key}\":{}", json_value(prng, depth + 1)))
            };
            format!(
                "{{{}}}",
                ["a", "b", "c"]
                    .into_iter()
                    .filter_map(member)
                    .collect::<Vec<_>>()
                    .join(",")
            )
        }
    }
}

#[test]
fn compatible_json_schemas_accept_old_records() {
    let mut prng = Prng::new(1);
    let values: Vec<String> = (0..300).map(|_| json_value(&mut prng, 0)).collect();
    let mut checked = 0;
    for seed in 0..1500 {
        let [old, new] =
            [1, 2].map(|side| parse(Format::Json, &json_schema(&mut Choices::new(seed, side), 0)));
        if old.text() != new.text() && reasons(&new, &old).is_empty() {
            for value in values.iter().filter(|it| old.encode(it, None).is_ok()) {
                assert!(
                    new.encode(value, None).is_ok(),
                    "{value}\n{}\n{}",
                    old.text(),
                    new.text()
                );
                checked += 1;
            }
        }
    }
    assert!(checked > 1000, "{checked}");
}
