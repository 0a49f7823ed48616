use milena_schemas::text::unescaped;

#[test]
fn only_visible_non_ascii_characters_are_unescaped() {
    assert_eq!(
        unescaped(r#""Z\u00fcrich \u6771\u4EAC \ud83d\ude00""#),
        "\"Zürich 東京 😀\""
    );
    let unchanged = r#""\\u00fc \u0022 \u0007 \u202e \ud83d \n \é \u00f" \"#;
    assert_eq!(unescaped(unchanged), unchanged);
}
