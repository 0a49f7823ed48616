use milena_jmx_exporter::Config;

fn warnings(text: &str) -> Vec<String> {
    Config::parse(text).unwrap().warnings
}

#[test]
fn what_has_no_effect_is_named_without_its_value() {
    assert_eq!(warnings(""), [""; 0]);
    assert_eq!(
        warnings("ssl: false\nstartDelaySeconds: 0\nusername:"),
        [""; 0]
    );
    let text = "password: secret\nmetricCustomizers: [a]\nhttpServer: {threads: {minimum: 1}}\n\
                rules:\n- {pattern: a, type: gauge, lables: b}";
    let expected = [
        "the type gauge in rule 1 is ignored: it is not COUNTER, GAUGE or UNTYPED",
        "lables in rule 1 is ignored: it is not supported",
        "httpServer.threads is ignored: one page is written at a time",
        "metricCustomizers is ignored: it is not supported",
        "password is ignored: it is for a connection to a remote JVM",
    ];
    assert_eq!(warnings(text), expected);
}

#[test]
fn a_rule_that_would_mean_something_else_is_ignored() {
    for (pattern, name, reason) in [
        ("a++", "a", "possessive quantifiers"),
        ("(?>a)", "a", "atomic groups"),
        ("a(?i)b", "a", "flags"),
        ("[a-z&&b]", "a", "intersections"),
        ("[a[b]]", "a", "nested classes"),
        (r"\h", "a", r"\h is not supported"),
        (r"\p{IsGreek}", "a", r"\p{IsGreek} is not supported"),
        (r"\x{41}", "a", "hexadecimal"),
        ("a)|(b", "a", "unbalanced"),
        ("(a", "a", "unbalanced"),
        ("[a", "a", "ends unexpectedly"),
        ("(a)", "$2", "a group that does not exist"),
        ("(a)", "${b}", "a group that does not exist"),
    ] {
        let found = warnings(&format!(
            "rules:\n- pattern: b\n- {{pattern: '{pattern}', name: '{name}'}}"
        ));
        let [warning] = &found[..] else {
            panic!("{pattern}: {found:?}");
        };
        assert!(
            warning.starts_with(&format!("rule 2 ({pattern}) is ignored: ")),
            "{warning}"
        );
        assert!(warning.contains(reason), "{warning}");
    }
}

#[test]
fn a_protection_that_is_not_understood_is_an_error() {
    let store = "keyStore: {filename: a}";
    for (section, expected) in [
        ("yes", "httpServer is not a mapping"),
        ("{ssl: }", "httpServer.ssl.keyStore is missing"),
        ("{SSL: {}}", "httpServer.SSL is not supported"),
        (
            &format!("{{ssl: {{{store}, mutualTls: true}}}}"),
            "httpServer.ssl.mutualTls is not supported",
        ),
        (
            &format!("{{ssl: {{{store}, mutualTLS: 1}}}}"),
            "httpServer.ssl.mutualTLS is not true or false",
        ),
        (
            &format!("{{ssl: {{{store}, mutualTLS: on}}}}"),
            "httpServer.ssl.trustStore is missing",
        ),
        (
            "{authentication: }",
            "httpServer.authentication.basic is missing",
        ),
        (
            "{authentication: {plugin: {class: A}}}",
            "httpServer.authentication.plugin is not supported",
        ),
        (
            "{authentication: {basic: {username: a, password: ''}}}",
            "httpServer.authentication.basic.password is missing",
        ),
        (
            "{authentication: {basic: {username: a, algorithm: SHA-1, salt: b, passwordHash: ab}}}",
            "httpServer.authentication.basic.passwordHash is not a hash of that algorithm",
        ),
    ] {
        let config = Config::parse(&format!("httpServer: {section}")).unwrap();
        assert_eq!(config.server.err().as_deref(), Some(expected), "{section}");
    }
}

#[test]
fn lines_between_brackets_need_no_indentation() {
    for text in [
        "whitelistObjectNames: [\n  \"a:*\",\n  \"b:*\"\n]\nrules: [\n{pattern: a, lables: b}\n]\n",
        "whitelistObjectNames: [\r\n'a:*', # one\r\nb:*\r\n]\r\nrules: [{\r\npattern: a,\r\nlables: b\r\n}]",
        "rules:\n  - pattern: a\n    name: a\n    labels: {\n  c: \"d\"\n}\n    lables: b",
    ] {
        assert_eq!(
            warnings(text),
            ["lables in rule 1 is ignored: it is not supported"],
            "{text}"
        );
    }
}

#[test]
fn json_may_have_tabs_and_surrogate_pairs() {
    let text = "\u{feff}{\n\t\"ssl\":false,\n\t\"startDelaySeconds\":\t0,\n\t\"\\ud83d\\ude00\\/\":[null]\n}";
    assert_eq!(warnings(text), ["😀/ is ignored: it is not supported"]);
}

#[test]
fn a_bad_file_is_an_error() {
    let doubling = (1..40).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1));
    let bomb = "a0: &a0 x\n".to_owned() + &doubling.collect::<String>();
    for (text, expected) in [
        ("a: b\n c: d", "line 2 is not valid YAML"),
        ("a: [\n'b'\nrules: []", "is not valid YAML"),
        ("- a", "it is not a mapping"),
        ("a: 1\n---\nb: 2", "several YAML documents"),
        ("rules: a", "rules is not a list"),
        (
            "blacklistObjectNames: [kafka]",
            "kafka is not a valid MBean name",
        ),
        ("a: &a [*a]", "an alias refers to"),
        (&"- ".repeat(100_000), "nested more than"),
        (&bomb, "too large"),
    ] {
        let error = Config::parse(text).err().unwrap();
        assert!(error.contains(expected), "{error}");
    }
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(
        Config::read_text(dir.path()).unwrap_err().to_string(),
        "it is not a regular file"
    );
}
