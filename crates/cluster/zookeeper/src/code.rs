//! What ZooKeeper answers instead of a result.

use std::fmt;

/// An error code. The first two are told by this end: ZooKeeper never sends them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// The connection ended before the answer: nobody knows whether a change was made.
    ConnectionLoss,
    /// No server answered in time.
    TimedOut,
    NoNode,
    NoAuth,
    BadVersion,
    NoChildrenForEphemerals,
    NodeExists,
    NotEmpty,
    SessionExpired,
    SessionMoved,
    Other(i32),
}

const CODES: &[(i32, Code, &str)] = &[
    (-4, Code::ConnectionLoss, "the connection was lost"),
    (-7, Code::TimedOut, "there was no answer in time"),
    (-101, Code::NoNode, "there is no such node"),
    (
        -102,
        Code::NoAuth,
        "it takes rights that this node does not have",
    ),
    (-103, Code::BadVersion, "somebody else has changed the node"),
    (
        -108,
        Code::NoChildrenForEphemerals,
        "an ephemeral node has no children",
    ),
    (-110, Code::NodeExists, "the node is there already"),
    (-111, Code::NotEmpty, "the node has children"),
    (-112, Code::SessionExpired, "the session has expired"),
    (
        -118,
        Code::SessionMoved,
        "the session has moved to another server",
    ),
];

impl Code {
    pub fn of(number: i32) -> Code {
        let known = CODES.iter().find(|(n, _, _)| *n == number);
        known.map_or(Code::Other(number), |(_, code, _)| *code)
    }

    pub fn number(self) -> i32 {
        let known = CODES.iter().find(|(_, code, _)| *code == self);
        match (self, known) {
            (Code::Other(number), _) => number,
            (_, Some((number, _, _))) => *number,
            (_, None) => 0,
        }
    }

    /// Whether ZooKeeper was not heard: what was asked may be asked again.
    pub fn is_unheard(self) -> bool {
        matches!(
            self,
            Code::ConnectionLoss | Code::TimedOut | Code::SessionExpired | Code::SessionMoved
        )
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = CODES.iter().find(|(_, code, _)| code == self);
        match known {
            Some((_, _, text)) => f.write_str(text),
            None => write!(f, "error {}", self.number()),
        }
    }
}
