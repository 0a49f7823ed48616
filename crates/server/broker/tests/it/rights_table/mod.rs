//! Which rights each API looks at: every question is asked by clients that have one right alone, and by clients that have all
//! but one. `interop` asks Apache Kafka and keeps its answers in `dev/interop/rights.txt`; a test here asks Milena. Of each kind of
//! refusal one is kept whole, with its message and all that stands beside its code.

mod people;
mod questions;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use milena_base::{ErrorCode, Uuid};
use milena_protocol::{CreateAclsRequest, Json, Request, denial};

pub use people::user_names;
use people::{Right, Who};

/// The kind of listener on which something is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum On {
    Brokers,
    Controllers,
}

/// A node with an authorizer whose super user is `root`.
pub trait Node {
    /// The answer to a user of this name.
    fn ask<R: Request>(&mut self, user: &str, on: On, version: i16, request: &R) -> R::Response;

    /// Lets some time pass.
    fn wait(&mut self);
}

/// Codes that say that somebody lacks a right. All others come from behind the rights.
const REFUSALS: &[ErrorCode] = &[
    ErrorCode::TopicAuthorizationFailed,
    ErrorCode::GroupAuthorizationFailed,
    ErrorCode::ClusterAuthorizationFailed,
    ErrorCode::TransactionalIdAuthorizationFailed,
    ErrorCode::DelegationTokenAuthorizationFailed,
    ErrorCode::DelegationTokenRequestNotAllowed,
    ErrorCode::DelegationTokenOwnerMismatch,
    ErrorCode::OperationNotAttempted,
];

/// The table of a node: each question with what nobody in particular is told, and each right that changes this.
pub fn of(node: &mut impl Node) -> String {
    let mut table = Table {
        node,
        text: String::new(),
    };
    table.prepare();
    questions::ask_all(&mut table);
    table.text
}

/// See [`of`].
pub struct Table<'a, N> {
    node: &'a mut N,
    text: String,
}

impl<N: Node> Table<'_, N> {
    fn prepare(&mut self) {
        let creations = people::acls();
        let made = self.as_root(3, &CreateAclsRequest { creations });
        assert!(made.results.iter().all(|r| r.error_code == 0), "{made:?}");
    }

    pub fn as_root<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.as_user("root", version, request)
    }

    pub fn wait(&mut self) {
        self.node.wait();
    }

    /// Tries until there is something.
    pub fn until<T>(&mut self, mut find: impl FnMut(&mut Self) -> Option<T>) -> T {
        for _ in 0..600 {
            match find(self) {
                Some(found) => return found,
                None => self.wait(),
            }
        }
        panic!("it did not come in time, after:\n{}", self.text);
    }

    /// Asks everybody.
    pub fn ask<R: Request>(&mut self, what: &str, version: i16, request: &R) {
        self.ask_on(On::Brokers, what, version, request, |_| ());
    }

    pub fn ask_controllers<R: Request>(&mut self, what: &str, version: i16, request: &R) {
        self.ask_on(On::Controllers, what, version, request, |_| ());
    }

    /// The same, and `before` is done before each.
    pub fn ask_after<R: Request>(
        &mut self,
        what: &str,
        version: i16,
        request: &R,
        before: impl Fn(&mut Self),
    ) {
        self.ask_on(On::Brokers, what, version, request, before);
    }

    fn ask_on<R: Request>(
        &mut self,
        on: On,
        what: &str,
        version: i16,
        request: &R,
        before: impl Fn(&mut Self),
    ) {
        self.ask_each::<R>(what, version, |table, name, _| {
            before(table);
            table.node.ask(name, on, version, request)
        });
    }

    /// Asks each something of its own, by its number.
    pub fn ask_anew<R: Request>(&mut self, what: &str, version: i16, request: impl Fn(usize) -> R) {
        self.ask_each::<R>(what, version, |table, name, number| {
            table.as_user(name, version, &request(number))
        });
    }

    /// One question in the name of a user, which is not kept.
    pub fn as_user<R: Request>(&mut self, user: &str, version: i16, request: &R) -> R::Response {
        self.node.ask(user, On::Brokers, version, request)
    }

    /// Keeps what `ask` finds out for each user, who has a name and a number.
    pub fn ask_each<R: Request>(
        &mut self,
        what: &str,
        version: i16,
        mut ask: impl FnMut(&mut Self, &str, usize) -> R::Response,
    ) {
        let mut told: BTreeMap<Who, String> = BTreeMap::new();
        let mut refusals: BTreeMap<String, Option<Json>> = BTreeMap::new();
        for (number, who) in people::everybody().enumerate() {
            let answer = ask(self, &who.name(), number);
            let json = Json::of(&answer, version).expect("it was decoded");
            let verdict = verdict(&json);
            let kept = refusals.entry(verdict.clone());
            kept.or_insert_with(|| refusal_in(&json).map(comparable));
            told.insert(who, verdict);
        }
        let api = format!("{:?}", R::API_KEY);
        let _ = writeln!(self.text, "\n== {api} v{version}{what}");
        self.tell(&told, "with nothing", Who::Nobody, Who::Only);
        self.tell(&told, "with everything", Who::Everybody, Who::AllBut);
        let mut refusals: Vec<Json> = refusals.into_values().flatten().collect();
        refusals.dedup();
        for refusal in refusals {
            let _ = writeln!(self.text, "refused as: {refusal}");
        }
    }

    /// What one is told, and which rights make a difference to that.
    fn tell(&mut self, told: &BTreeMap<Who, String>, with: &str, who: Who, near: fn(Right) -> Who) {
        let usual = &told[&who];
        let _ = writeln!(self.text, "{with}: {usual}");
        for right in people::RIGHTS {
            let other = &told[&near(*right)];
            if other != usual {
                let _ = writeln!(self.text, "  {}: {other}", near(*right).label());
            }
        }
    }
}

/// The refusals of an answer, how much there is in it, and what it says that one may do.
fn verdict(answer: &Json) -> String {
    let mut found = Vec::new();
    look(answer, "", &mut found);
    found.dedup();
    match found.is_empty() {
        true => "allowed".into(),
        false => found.join(", "),
    }
}

fn look(json: &Json, path: &str, found: &mut Vec<String>) {
    match json {
        Json::Array(items) => items.iter().for_each(|item| look(item, path, found)),
        Json::Object(members) => {
            for (name, value) in members {
                let path = format!("{path}{}{name}", if path.is_empty() { "" } else { "." });
                match value {
                    _ if let Some(code) = refusal(name, value) => {
                        found.push(format!("{} in {path}", code.name()));
                    }
                    Json::Int(bits) if name.ends_with("AuthorizedOperations") => {
                        found.push(format!("{name} {bits}"));
                    }
                    Json::Array(items) if COUNTED.contains(&&**name) && !items.is_empty() => {
                        found.push(format!("{} {name}", items.len()));
                        look(value, &path, found);
                    }
                    other => look(other, &path, found),
                }
            }
        }
        _ => {}
    }
}

/// The code of a field that refuses.
fn refusal(name: &str, value: &Json) -> Option<ErrorCode> {
    let Json::Int(code) = value else {
        return None;
    };
    let code = i16::try_from(*code).ok().and_then(ErrorCode::from_code);
    code.filter(|code| name.ends_with("rrorCode") && REFUSALS.contains(code))
}

/// The first part of an answer that refuses.
fn refusal_in(json: &Json) -> Option<&Json> {
    match json {
        Json::Array(items) => items.iter().find_map(refusal_in),
        Json::Object(members) if members.iter().any(|(n, v)| refusal(n, v).is_some()) => Some(json),
        Json::Object(members) => members.iter().find_map(|(_, value)| refusal_in(value)),
        _ => None,
    }
}

/// Each cluster has other ids: it only counts whether one is told. And clients show the code's own sentence where a message is null;
/// where Apache Kafka prints its request object, that sentence is better.
fn comparable(json: &Json) -> Json {
    let members = match json {
        Json::Array(items) => return Json::Array(items.iter().map(comparable).collect()),
        Json::Object(members) => members,
        other => return other.clone(),
    };
    let code = members
        .iter()
        .find_map(|(name, value)| refusal(name, value));
    let is_usual =
        |text: &str| code.and_then(denial) == Some(text) || text.starts_with("Request Request(");
    let members = members.iter().map(|(name, value)| {
        let value = match (&**name, value) {
            ("topicId", Json::Text(id)) if **id != Uuid::ZERO.to_string() => {
                Json::Text("an id".into())
            }
            ("errorMessage", Json::Text(text)) if is_usual(text) => Json::Null,
            _ => comparable(value),
        };
        (name.clone(), value)
    });
    Json::Object(members.collect())
}

/// Lists from which things are left out that one may not see.
const COUNTED: &[&str] = &[
    "groups",
    "topics",
    "topicPartitions",
    "transactionStates",
    "tokens",
];
