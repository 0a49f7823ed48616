//! Fuzzes a text as a JAAS file and as the value of `sasl.jaas.config`.

use milena_auth::jaas::{JaasFile, parse_line};

const TEXTS: [&str; 3] = [
    "a.PlainLoginModule REQUIRED /* ours */\n username=alice password='a \"b\";' // the end\n;",
    r#"M sufficient user_bob="c\"d\\\101"; N requisite;"#,
    r#"KafkaServer { A required x="}"; B optional; }; "internal.KafkaServer" { C required; };"#,
];

pub fn seeds() -> Vec<Vec<u8>> {
    TEXTS.map(Vec::from).to_vec()
}

pub fn parse(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let file = JaasFile::parse(&text).ok();
    let section = file.as_ref().and_then(|file| file.section("KafkaServer"));
    parse_line(section.unwrap_or(&text)).is_ok()
}
