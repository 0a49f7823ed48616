//! Names: the schema writes `TopicId`, Kafka's JSON `topicId`, Rust `topic_id`.

const KEYWORDS: &[&str] = &["type", "match", "ref", "use", "in", "move", "loop", "fn"];

/// Kafka's JSON name, which starts with a lowercase letter.
pub fn camel(name: &str) -> String {
    let mut letters = name.chars();
    match letters.next() {
        Some(first) => first.to_ascii_lowercase().to_string() + letters.as_str(),
        None => String::new(),
    }
}

/// The name of a Rust field or module. A word begins at an uppercase letter that follows a lowercase letter or a digit,
/// or that ends a run of uppercase letters. `KRaft` is one word.
pub fn snake(name: &str) -> String {
    let name = name.replace("KRaft", "Kraft").replace("kRaft", "Kraft");
    let letters: Vec<char> = name.chars().collect();
    let mut out = String::new();
    for (i, &c) in letters.iter().enumerate() {
        let follows_small = i > 0 && !letters[i - 1].is_ascii_uppercase();
        let ends_run = i > 0 && letters.get(i + 1).is_some_and(|n| n.is_ascii_lowercase());
        if c.is_ascii_uppercase() && (follows_small || ends_run) {
            out.push('_');
        }
        out.push(c.to_ascii_lowercase());
    }
    out
}

/// The snake case name, escaped for use as an identifier.
pub fn field(name: &str) -> String {
    let name = snake(name);
    if KEYWORDS.contains(&name.as_str()) {
        format!("r#{name}")
    } else {
        name
    }
}
