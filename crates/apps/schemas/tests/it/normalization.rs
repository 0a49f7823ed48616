//! Normalizing a Protobuf schema preserves its descriptor.

use milena_base::Prng;
use milena_schemas::Format::Protobuf;

use super::parse;

/// The fields are in order, so that normalization moves nothing in the descriptor.
const DECLARATIONS: &str = r#"package p; import "google/protobuf/descriptor.proto";
message Rule { optional int32 n = 1; repeated string tags = 2; optional Rule one = 3; repeated Rule many = 4;
  optional double d = 5; extensions 10; }
extend Rule { repeated Rule more = 10; }
extend google.protobuf.MessageOptions { optional Rule rule = 5000; repeated Rule rules = 5001; }"#;
const NUMBERS: [&str; 7] = ["1.50", "1e30", "-0.0", "0.00001", "7", "-inf", "2e-3"];

fn pick<'a>(prng: &mut Prng, choices: &[&'a str]) -> &'a str {
    choices[prng.below(choices.len() as u64) as usize]
}

fn literal(prng: &mut Prng, depth: u32) -> String {
    let mut members = vec![
        format!("n: {}", pick(prng, &["0x10", "1", "-2"])),
        format!("d: {}", pick(prng, &NUMBERS)),
        format!(
            "tags: {}",
            pick(prng, &["'a'", "['b', 'a']", "['a']", "[]"])
        ),
    ];
    for key in ["many", "one", "many", "[p.more]"]
        .into_iter()
        .filter(|_| depth < 2)
    {
        members.push(format!("{key} {}", literal(prng, depth + 1)));
    }
    members.retain(|_| prng.chance(1, 2));
    format!("{{ {} }}", members.join(" "))
}

/// Sets no singular field twice, because protoc rejects that.
fn options(prng: &mut Prng) -> String {
    let mut statements = vec![format!("(rule).one.d = {}", pick(prng, &NUMBERS))];
    for _ in 0..prng.below(6) {
        let name = pick(prng, &["(rule)", "(p.rule).one", "(.p.rule).one.one"]);
        statements.push(match prng.below(4) {
            0 => format!("{name}.tags = {}", pick(prng, &["'a'", "'b'"])),
            1 => format!("{name}.many = {}", literal(prng, 0)),
            2 => format!("{name}.(more) = {}", literal(prng, 1)),
            _ => format!("(rules) = {}", literal(prng, 0)),
        });
    }
    statements
        .iter()
        .flat_map(|it| ["option ", it, ";\n"])
        .collect()
}

#[test]
fn random_files_keep_their_descriptors() {
    let prng = &mut Prng::new(1);
    for _ in 0..100 {
        let (options, default) = (options(prng), pick(prng, &["A = 0;", "A = 5;"]));
        let values = format!("option allow_alias = true; {default} Z = 1; B = 1;");
        let text = format!("{DECLARATIONS} message M {{ {options} }} enum E {{ {values} }}");
        let schema = parse(Protobuf, &text);
        let normalized = parse(Protobuf, &schema.normalized_text().unwrap());
        assert_eq!(
            normalized.formatted("serialized"),
            schema.formatted("serialized"),
            "{text}"
        );
        assert_eq!(normalized.normalized_text().unwrap(), normalized.text());
    }
}

#[test]
fn the_text_stays_valid_for_protoc() {
    let text = format!("{DECLARATIONS} message M {{ message p {{}} option (rule).d = 1e30; }}");
    let normalized = parse(Protobuf, &text).normalized_text().unwrap();
    assert!(
        normalized.contains("option (.p.rule) = {\n    d: 1e30\n"),
        "{normalized}"
    );
}

#[test]
fn the_texts_of_other_normalizers_are_known() {
    let options =
        "option (rule).many = { n: 1 }; option (rule).many = { n: 2 }; option (rule).d = 0.12345;";
    let schema = parse(
        Protobuf,
        &format!("{DECLARATIONS} message M {{ {options} }}"),
    );
    let texts = schema.known_texts(true).unwrap();
    let option = |text: &String| -> String {
        let rest = text.split_once("(p.rule) =").unwrap().1;
        rest.split(';').next().unwrap().split_whitespace().collect()
    };
    assert_eq!(
        texts.iter().map(option).collect::<Vec<_>>(),
        [
            "{d:0.12345,many:[{n:1},{n:2}]}",
            "{d:0.12345,many:{n:[1,2]}}",
            "{d:0.123,many:[{n:1},{n:2}]}"
        ]
    );
}
