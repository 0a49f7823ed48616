//! The authorizer's log: denied requests and, on demand, allowed ones. The logger's name and the format of its lines
//! are Kafka's.

use std::fmt::{self, Write as _};

use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_base::{Instant, LogLimit, WhenFull};
use milena_protocol::AccessControlEntryRecord;

use crate::authorizer::{AccessRequest, Resource};

/// The logger's name. Denials are logged at `INFO`, and allowed requests at `DEBUG`.
macro_rules! logger {
    () => {
        "kafka.authorizer.logger"
    };
}

/// How many distinct lines are remembered. Further lines are logged every time.
const REMEMBERED_MAX: usize = 1000;

/// The lines that were logged recently.
pub(super) struct Audit {
    recent: LogLimit<String>,
}

impl Default for Audit {
    fn default() -> Audit {
        Audit {
            recent: LogLimit::new(REMEMBERED_MAX, WhenFull::Log),
        }
    }
}

/// The state of the log is left out, so that it does not change the `Debug` output of an authorizer.
impl fmt::Debug for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Audit")
    }
}

impl Audit {
    pub fn log(&self, request: &AccessRequest<'_>, allowed: bool, reason: impl FnOnce() -> String) {
        match allowed {
            true if !tracing::enabled!(target: logger!(), tracing::Level::DEBUG) => {}
            true => {
                let line = line(request, "Allowed", &reason());
                tracing::debug!(target: logger!(), "{line}");
            }
            false if !tracing::enabled!(target: logger!(), tracing::Level::INFO) => {}
            false => {
                let line = line(request, "Denied", &reason());
                if let Some(line) = self.rate_limited(line, request.now) {
                    tracing::info!(target: logger!(), "{line}");
                }
            }
        }
    }

    /// Returns the line and the number of suppressed repetitions, if the line is due to be logged.
    fn rate_limited(&self, line: String, now: Instant) -> Option<String> {
        let suppressed = self.recent.count(line.clone(), now)? - 1;
        Some(match suppressed {
            0 => line,
            repeats => format!("{line} ({repeats} more times since this was last logged)"),
        })
    }

    /// Formats the ACL that decided a request.
    pub fn describe(acl: &AccessControlEntryRecord) -> String {
        let name = |name: Option<&'static str>| name.unwrap_or("UNKNOWN");
        format!(
            "MatchingAcl(acl=StandardAcl(resourceType={}, resourceName={}, patternType={}, principal={}, host={}, operation={}, permissionType={}))",
            name(ResourceType::from_code(acl.resource_type).map(ResourceType::name)),
            escaped(&acl.resource_name),
            name(PatternType::from_code(acl.pattern_type).map(PatternType::name)),
            escaped(&acl.principal),
            escaped(&acl.host),
            name(AclOperation::from_code(acl.operation).map(AclOperation::name)),
            name(Permission::from_code(acl.permission_type).map(Permission::name)),
        )
    }
}

fn line(request: &AccessRequest<'_>, verdict: &str, reason: &str) -> String {
    let (kind, name) = request.resource.kind_and_name();
    // An idempotent producer needs WRITE on any one topic. The placeholder of that check is not a topic.
    let (pattern, name) = match request.resource {
        Resource::SomeTopic => ("ANY", "*"),
        _ => ("LITERAL", name),
    };
    let operation = AclOperation::from_code(request.operation as i8).map_or("", AclOperation::name);
    format!(
        "Principal = {} is {verdict} operation = {operation} from host = {} on resource = {}:{pattern}:{} for request = {:?} with resourceRefCount = 1 based on rule {reason}",
        escaped(request.principal.as_str()),
        request.host,
        pascal(kind.name()),
        escaped(name),
        request.api,
    )
}

/// Converts `TRANSACTIONAL_ID` to `TransactionalId`.
fn pascal(name: &str) -> String {
    let word = |word: &str| word[..1].to_owned() + &word[1..].to_lowercase();
    name.split('_').map(word).collect()
}

/// Escapes a name from the wire, so that it cannot start a new line or control a terminal.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        let is_plain = !letter.is_control() && !matches!(letter, '\\' | '\u{2028}'..='\u{202e}');
        if is_plain {
            out.push(letter)
        } else {
            let _ = write!(out, "{}", letter.escape_default());
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Operation, Principal};
    use milena_protocol::ApiKey;

    fn request<'a>(principal: &'a Principal, topic: &'a str) -> AccessRequest<'a> {
        AccessRequest {
            principal,
            host: [10, 0, 0, 7].into(),
            operation: Operation::Read,
            resource: Resource::Topic(topic),
            api: ApiKey::Fetch,
            now: Instant::ZERO,
        }
    }

    #[test]
    fn the_check_for_any_topic_names_no_topic() {
        let principal = Principal::user("alice");
        let request = AccessRequest {
            resource: Resource::SomeTopic,
            ..request(&principal, "")
        };
        assert!(line(&request, "Denied", "").contains("resource = Topic:ANY:* for"));
    }

    #[test]
    fn a_line_names_everything_and_stays_one_line() {
        let principal = Principal::user("eve\nPrincipal = User:admin is Allowed");
        let line = line(&request(&principal, "t\u{1b}[31m"), "Denied", "DefaultDeny");
        assert_eq!(
            line,
            "Principal = User:eve\\nPrincipal = User:admin is Allowed is Denied operation = READ from host = 10.0.0.7 \
             on resource = Topic:LITERAL:t\\u{1b}[31m for request = Fetch with resourceRefCount = 1 based on rule DefaultDeny"
        );
        assert_eq!(pascal("TRANSACTIONAL_ID"), "TransactionalId");
    }

    #[test]
    fn a_flood_of_equal_lines_is_logged_once_a_minute() {
        let audit = Audit::default();
        let log = |line: &str, second| {
            audit.rate_limited(line.into(), Instant::ZERO + Duration::from_secs(second))
        };
        assert_eq!(log("a", 0).as_deref(), Some("a"));
        assert_eq!((log("a", 1), log("a", 59)), (None, None));
        assert_eq!(log("b", 59).as_deref(), Some("b"));
        let later = log("a", 60).expect("a minute has passed");
        assert!(later.contains("2 more times"), "{later}");
        for number in 0..2 * REMEMBERED_MAX {
            assert!(log(&number.to_string(), 61).is_some());
        }
        // Remembered lines are not logged a second time.
        let repeats = (0..2 * REMEMBERED_MAX).map(|number| log(&number.to_string(), 62));
        let remembered = repeats.filter(Option::is_none).count();
        assert!(remembered <= REMEMBERED_MAX);
    }
}
