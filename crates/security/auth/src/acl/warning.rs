//! ACLs that are valid, but almost certainly not what the administrator meant.

use milena_base::acl::{PatternType, WILDCARD};

/// Returns a warning if a resource pattern uses `*` in a position where it is an ordinary character.
pub fn pattern_warning(pattern_type: PatternType, name: &str) -> Option<String> {
    let prefix = name.strip_suffix(WILDCARD)?;
    let advice = match (pattern_type, prefix) {
        (PatternType::Prefixed, "") => {
            "To match all resources, use the literal name '*'.".to_owned()
        }
        (PatternType::Prefixed | PatternType::Literal, _) if !prefix.is_empty() => {
            format!(
                "To match all names that begin with '{prefix}', use the prefixed pattern '{prefix}'."
            )
        }
        _ => return None,
    };
    Some(format!(
        "The '*' in the {pattern_type} pattern '{name}' is not a wildcard. {advice}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_is_a_wildcard_only_as_a_whole_literal_name() {
        use PatternType::{Literal, Prefixed};
        for (pattern_type, name, warns) in [
            (Prefixed, "*", true),
            (Prefixed, "orders*", true),
            (Literal, "orders*", true),
            (Literal, "*", false),
            (Prefixed, "orders", false),
        ] {
            assert_eq!(
                pattern_warning(pattern_type, name).is_some(),
                warns,
                "{pattern_type} {name}"
            );
        }
    }
}
