//! Determines the permissions that each API checks. Every request is sent by clients with exactly one permission, and
//! by clients with all but one. `interop` records Apache Kafka's responses in `dev/interop/rights.txt`, and a test here
//! compares Milena's. One rejection of each kind is recorded in full, with its message and other fields.

mod requests;
mod users;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use milena_base::{ErrorCode, Uuid};
use milena_protocol::{CreateAclsRequest, Json, Request, authorization_message};

#[allow(unused_imports)] // `interop` does not use it
pub use requests::batch;
pub use users::user_names;
use users::{Grant, TestUser};

/// The kind of listener that receives a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Listener {
    Brokers,
    Controllers,
}

/// A node with an authorizer whose super user is `root`.
pub trait Node {
    /// Sends a request as this user and returns the response.
    fn request_as<R: Request>(
        &mut self,
        user: &str,
        listener: Listener,
        version: i16,
        request: &R,
    ) -> R::Response;

    /// Lets some time pass.
    fn wait(&mut self);
}

/// The authorization error codes. All others arise after authorization.
const AUTHORIZATION_ERRORS: &[ErrorCode] = &[
    ErrorCode::TopicAuthorizationFailed,
    ErrorCode::GroupAuthorizationFailed,
    ErrorCode::ClusterAuthorizationFailed,
    ErrorCode::TransactionalIdAuthorizationFailed,
    ErrorCode::DelegationTokenAuthorizationFailed,
    ErrorCode::DelegationTokenRequestNotAllowed,
    ErrorCode::DelegationTokenOwnerMismatch,
    ErrorCode::OperationNotAttempted,
];

/// Builds a node's table: each request's baseline result, and each permission that changes it.
pub fn build(node: &mut impl Node) -> String {
    let mut table = PermissionTable {
        node,
        text: String::new(),
    };
    table.prepare();
    requests::probe_all(&mut table);
    table.text
}

/// See [`build`].
pub struct PermissionTable<'a, N> {
    node: &'a mut N,
    text: String,
}

impl<N: Node> PermissionTable<'_, N> {
    fn prepare(&mut self) {
        let creations = users::acls();
        let created = self.as_root(3, &CreateAclsRequest { creations });
        assert!(
            created.results.iter().all(|r| r.error_code == 0),
            "{created:?}"
        );
    }

    pub fn as_root<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.as_user("root", version, request)
    }

    pub fn wait(&mut self) {
        self.node.wait();
    }

    /// Retries until `find` returns a value.
    pub fn retry_until<T>(&mut self, mut find: impl FnMut(&mut Self) -> Option<T>) -> T {
        for _ in 0..600 {
            match find(self) {
                Some(found) => return found,
                None => self.wait(),
            }
        }
        panic!("it did not come in time, after:\n{}", self.text);
    }

    /// Sends a request as every user.
    pub fn probe<R: Request>(&mut self, label: &str, version: i16, request: &R) {
        self.probe_on(Listener::Brokers, label, version, request, |_| ());
    }

    pub fn probe_controllers<R: Request>(&mut self, label: &str, version: i16, request: &R) {
        self.probe_on(Listener::Controllers, label, version, request, |_| ());
    }

    /// Like `probe`, running `setup` ahead of each request.
    pub fn probe_with_setup<R: Request>(
        &mut self,
        label: &str,
        version: i16,
        request: &R,
        setup: impl Fn(&mut Self),
    ) {
        self.probe_on(Listener::Brokers, label, version, request, setup);
    }

    fn probe_on<R: Request>(
        &mut self,
        listener: Listener,
        label: &str,
        version: i16,
        request: &R,
        setup: impl Fn(&mut Self),
    ) {
        self.probe_each::<R>(label, version, |table, name, _| {
            setup(table);
            table.node.request_as(name, listener, version, request)
        });
    }

    /// Sends a different request as each user, built from the user's number.
    pub fn probe_per_user<R: Request>(
        &mut self,
        label: &str,
        version: i16,
        request: impl Fn(usize) -> R,
    ) {
        self.probe_each::<R>(label, version, |table, name, number| {
            table.as_user(name, version, &request(number))
        });
    }

    /// Sends one request as a user, without recording it.
    pub fn as_user<R: Request>(&mut self, user: &str, version: i16, request: &R) -> R::Response {
        self.node
            .request_as(user, Listener::Brokers, version, request)
    }

    /// Records the result of `probe` for each user, identified by name and number.
    pub fn probe_each<R: Request>(
        &mut self,
        label: &str,
        version: i16,
        mut probe: impl FnMut(&mut Self, &str, usize) -> R::Response,
    ) {
        let mut outcomes: BTreeMap<TestUser, String> = BTreeMap::new();
        let mut rejections: BTreeMap<String, Option<Json>> = BTreeMap::new();
        for (number, user) in users::all_users().enumerate() {
            let response = probe(self, &user.name(), number);
            let json = Json::of(&response, version).expect("it was decoded");
            let outcome = summarize(&json);
            let entry = rejections.entry(outcome.clone());
            entry.or_insert_with(|| first_rejection(&json).map(normalize));
            outcomes.insert(user, outcome);
        }
        let api = format!("{:?}", R::API_KEY);
        let _ = writeln!(self.text, "\n== {api} v{version}{label}");
        self.write_outcomes(
            &outcomes,
            "with nothing",
            TestUser::NoGrants,
            TestUser::Only,
        );
        self.write_outcomes(
            &outcomes,
            "with everything",
            TestUser::AllGrants,
            TestUser::AllBut,
        );
        let mut rejections: Vec<Json> = rejections.into_values().flatten().collect();
        rejections.dedup();
        for rejection in rejections {
            let _ = writeln!(self.text, "refused as: {rejection}");
        }
    }

    /// Records one user's result, and the permissions that change it.
    fn write_outcomes(
        &mut self,
        outcomes: &BTreeMap<TestUser, String>,
        label: &str,
        user: TestUser,
        user_for_grant: fn(Grant) -> TestUser,
    ) {
        let baseline = &outcomes[&user];
        let _ = writeln!(self.text, "{label}: {baseline}");
        for permission in users::GRANTS {
            let other = &outcomes[&user_for_grant(*permission)];
            if other != baseline {
                let _ = writeln!(
                    self.text,
                    "  {}: {other}",
                    user_for_grant(*permission).label()
                );
            }
        }
    }
}

/// Summarizes a response: its rejections, its entry counts, and its authorized operations.
fn summarize(response: &Json) -> String {
    let mut found = Vec::new();
    collect_findings(response, "", &mut found);
    found.dedup();
    if found.is_empty() {
        "allowed".into()
    } else {
        found.join(", ")
    }
}

fn collect_findings(json: &Json, path: &str, found: &mut Vec<String>) {
    match json {
        Json::Array(items) => items
            .iter()
            .for_each(|item| collect_findings(item, path, found)),
        Json::Object(members) => {
            for (name, value) in members {
                let path = format!("{path}{}{name}", if path.is_empty() { "" } else { "." });
                match value {
                    _ if let Some(code) = authorization_error(name, value) => {
                        found.push(format!("{} in {path}", code.name()));
                    }
                    Json::Int(bits) if name.ends_with("AuthorizedOperations") => {
                        found.push(format!("{name} {bits}"));
                    }
                    Json::Array(items)
                        if FILTERED_LIST_FIELDS.contains(&&**name) && !items.is_empty() =>
                    {
                        found.push(format!("{} {name}", items.len()));
                        collect_findings(value, &path, found);
                    }
                    other => collect_findings(other, &path, found),
                }
            }
        }
        _ => {}
    }
}

/// The error code of a field, if it is an authorization error.
fn authorization_error(name: &str, value: &Json) -> Option<ErrorCode> {
    let Json::Int(code) = value else {
        return None;
    };
    let code = i16::try_from(*code).ok().and_then(ErrorCode::from_code);
    code.filter(|code| name.ends_with("rrorCode") && AUTHORIZATION_ERRORS.contains(code))
}

/// The first part of a response that has an authorization error.
fn first_rejection(json: &Json) -> Option<&Json> {
    match json {
        Json::Array(items) => items.iter().find_map(first_rejection),
        Json::Object(members)
            if members
                .iter()
                .any(|(n, v)| authorization_error(n, v).is_some()) =>
        {
            Some(json)
        }
        Json::Object(members) => members.iter().find_map(|(_, value)| first_rejection(value)),
        _ => None,
    }
}

/// Normalizes a response. Ids differ between clusters, so only their presence matters. Clients show the error code's
/// default text for a null message, which is also better than the request dump that Apache Kafka sometimes returns.
fn normalize(json: &Json) -> Json {
    let members = match json {
        Json::Array(items) => return Json::Array(items.iter().map(normalize).collect()),
        Json::Object(members) => members,
        other => return other.clone(),
    };
    let code = members
        .iter()
        .find_map(|(name, value)| authorization_error(name, value));
    let is_default_message = |text: &str| {
        code.and_then(authorization_message) == Some(text) || text.starts_with("Request Request(")
    };
    let members = members.iter().map(|(name, value)| {
        let value = match (&**name, value) {
            ("topicId", Json::Text(id)) if **id != Uuid::ZERO.to_string() => {
                Json::Text("an id".into())
            }
            ("errorMessage", Json::Text(text)) if is_default_message(text) => Json::Null,
            _ => normalize(value),
        };
        (name.clone(), value)
    });
    Json::Object(members.collect())
}

/// The lists from which unauthorized entries are omitted.
const FILTERED_LIST_FIELDS: &[&str] = &[
    "groups",
    "topics",
    "topicPartitions",
    "transactionStates",
    "tokens",
];
