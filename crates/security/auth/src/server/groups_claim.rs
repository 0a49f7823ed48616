//! Reads the groups of an OAuth token from the claim that `sasl.oauthbearer.groups.claim.name` names.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use milena_base::Now;
use serde_json::Value;

use super::tokens::{Token, TokenRejection, Validator};
use crate::Groups;
use crate::oauth::Refresher;
use crate::oauth::jwt::Jwt;

/// Adds the groups to the tokens that another validator accepts.
pub struct WithGroups {
    validator: Arc<dyn Validator>,
    claim: String,
    has_seen_token: AtomicBool,
}

impl WithGroups {
    pub fn new(validator: Arc<dyn Validator>, claim: String) -> WithGroups {
        WithGroups {
            validator,
            claim,
            has_seen_token: AtomicBool::new(false),
        }
    }
}

impl Validator for WithGroups {
    fn check(&self, token: &str, now: Now) -> Result<Token, TokenRejection> {
        let valid = self.validator.check(token, now)?;
        let groups = read_groups(token, &self.claim).map_err(|problem| {
            TokenRejection::new(format!(
                "the token's {} claim is invalid: {problem}",
                self.claim
            ))
        })?;
        // Once a token has had the claim, its name is known to be correct.
        let is_first = !self.has_seen_token.swap(true, Ordering::Relaxed);
        if is_first && groups.is_none() {
            tracing::warn!(
                "no token has had the claim {} so far, so {:?} has no groups. If that is unexpected, check \
                 sasl.oauthbearer.groups.claim.name: a nested claim is written as realm_access.roles",
                self.claim,
                valid.subject
            );
        }
        let groups = groups.unwrap_or_default();
        Ok(Token { groups, ..valid })
    }

    fn refresher(&self) -> Option<Arc<dyn Refresher>> {
        self.validator.refresher()
    }
}

/// The claim is a list of names or a single name. Returns `None` if the token lacks it.
fn read_groups(token: &str, claim: &str) -> Result<Option<Groups>, String> {
    let token = Jwt::parse(token.trim()).ok_or("the token is not a JSON Web Token")?;
    let items = match token
        .nested_claim(claim)
        .map_err(|error| error.to_string())?
    {
        None => return Ok(None),
        Some(Value::Null) => Vec::new(),
        Some(Value::Array(items)) => items,
        Some(single) => vec![single],
    };
    let names: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
    Groups::new(names.ok_or("a group is not a string")?)
        .map(Some)
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::oauth::jwt::encode;

    fn read(claims: Value, claim: &str) -> Result<Vec<String>, String> {
        let [header, claims] =
            [json!({"alg": "none"}), claims].map(|it| encode(it.to_string().as_bytes()));
        let groups = read_groups(&format!("{header}.{claims}."), claim)?.unwrap_or_default();
        let mut names = Vec::from_iter(groups.names().map(|name| name.to_string()));
        names.sort();
        Ok(names)
    }

    #[test]
    fn a_claim_may_be_nested_and_its_name_may_have_dots() {
        let claims = json!({
            "roles": "top",
            "realm_access": {"roles": ["b", "a", "b"]},
            "resource_access": {"my.app": {"roles": ["c"]}, "other": {"roles": ["d"]}},
            "https://example.com/groups": ["e f"],
        });
        let read = |claim| read(claims.clone(), claim).unwrap();
        assert_eq!(read("roles"), ["top"]);
        assert_eq!(read("realm_access.roles"), ["a", "b"]);
        assert_eq!(read("resource_access.my.app.roles"), ["c"]);
        assert_eq!(read("https://example.com/groups"), ["e f"]);
        assert!(read("realm_access.groups").is_empty());
    }

    #[test]
    fn too_many_or_too_long_groups_are_rejected() {
        let numbered = |count| json!({"g": Vec::from_iter((0..count).map(|n: u32| n.to_string()))});
        assert_eq!(read(numbered(500), "g").unwrap().len(), 500);
        assert!(
            read(numbered(501), "g")
                .unwrap_err()
                .contains("more than 500")
        );
        read(json!({"g": ["x".repeat(256)]}), "g").unwrap();
        assert!(
            read(json!({"g": ["x".repeat(257)]}), "g")
                .unwrap_err()
                .contains("256 bytes")
        );
        read(json!({"g": ["a", 1]}), "g").unwrap_err();
    }
}
