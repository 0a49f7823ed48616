//! Encodes and decodes requests and responses, for the client and for the simulated ZooKeeper.

use crate::code::Code;
use crate::jute::{Malformed, Reader, Writer};
use crate::nodes::{BROKER_CONFIGS, CONSUMERS, TOKENS, USERS};

/// Matches any znode version.
pub const ANY_VERSION: i32 = -1;

/// The lifetime of a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Persistent,
    /// The znode is deleted when the session that created it ends.
    Ephemeral,
}

/// A request. A watch fires once, when the node changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Create {
        path: String,
        data: Option<Vec<u8>>,
        mode: Mode,
    },
    Delete {
        path: String,
        version: i32,
    },
    Exists {
        path: String,
        watch: bool,
    },
    Get {
        path: String,
        watch: bool,
    },
    Set {
        path: String,
        data: Option<Vec<u8>>,
        version: i32,
    },
    Children {
        path: String,
        watch: bool,
    },
    /// Asserts a znode's version within a [`Request::Multi`].
    Check {
        path: String,
        version: i32,
    },
    /// Changes that are applied atomically.
    Multi(Vec<Request>),
}

/// The metadata of a znode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    pub created_zxid: i64,
    pub modified_zxid: i64,
    pub created_ms: i64,
    pub modified_ms: i64,
    pub version: i32,
    pub children_version: i32,
    pub acl_version: i32,
    /// The session that owns an ephemeral node; 0 for a persistent one.
    pub owner: i64,
    pub data_length: i32,
    pub children: i32,
    pub children_zxid: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The path of a new node.
    Created(String),
    Done,
    Stat(Stat),
    Data(Option<Vec<u8>>, Stat),
    Children(Vec<String>, Stat),
    Multi(Vec<Response>),
}

/// A watch event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub path: String,
}

pub(crate) const CLOSE: i32 = -11;
pub(crate) const PING: i32 = 11;
pub(crate) const SASL: i32 = 102;
const CREATE: i32 = 1;
const DELETE: i32 = 2;
const EXISTS: i32 = 3;
const GET: i32 = 4;
const SET: i32 = 5;
const CHILDREN: i32 = 12;
const CHECK: i32 = 13;
const MULTI: i32 = 14;
/// The operation type of an error result, and of the terminator of a multi.
const NO_OPERATION: i32 = -1;
/// The result of the operations in a multi request that were not attempted or were rolled back.
const NOT_TRIED: i32 = -2;
const EPHEMERAL: i32 = 1;
const ALL_PERMISSIONS: i32 = 31;
const READ: i32 = 1;
/// Only brokers may read the nodes below these paths.
const SECRET: [&str; 3] = [USERS, BROKER_CONFIGS, TOKENS];

impl Request {
    pub(crate) fn operation(&self) -> i32 {
        match self {
            Request::Create { .. } => CREATE,
            Request::Delete { .. } => DELETE,
            Request::Exists { .. } => EXISTS,
            Request::Get { .. } => GET,
            Request::Set { .. } => SET,
            Request::Children { .. } => CHILDREN,
            Request::Check { .. } => CHECK,
            Request::Multi(_) => MULTI,
        }
    }

    /// With `owned`, new nodes get an ACL that makes their creator the owner.
    pub(crate) fn write(&self, chroot: &str, owned: bool, to: &mut Writer) {
        // Inside the chroot, the chroot itself is `/`.
        let whole = |path: &str| match (chroot, path) {
            ("", path) => path.to_owned(),
            (chroot, "/") => chroot.to_owned(),
            (chroot, path) => format!("{chroot}{path}"),
        };
        match self {
            Request::Create { path, data, mode } => {
                to.string(&whole(path)).buffer(data.as_deref());
                write_acl(path, owned, to);
                to.int(i32::from(*mode == Mode::Ephemeral) * EPHEMERAL);
            }
            Request::Delete { path, version } | Request::Check { path, version } => {
                to.string(&whole(path)).int(*version);
            }
            Request::Exists { path, watch }
            | Request::Get { path, watch }
            | Request::Children { path, watch } => {
                to.string(&whole(path)).boolean(*watch);
            }
            Request::Set {
                path,
                data,
                version,
            } => {
                to.string(&whole(path))
                    .buffer(data.as_deref())
                    .int(*version);
            }
            Request::Multi(requests) => {
                for request in requests {
                    to.int(request.operation()).boolean(false).int(-1);
                    request.write(chroot, owned, to);
                }
                to.int(NO_OPERATION).boolean(true).int(-1);
            }
        }
    }

    pub(crate) fn read(operation: i32, from: &mut Reader<'_>) -> Result<Request, Malformed> {
        if operation == MULTI {
            let mut requests = Vec::new();
            loop {
                let (operation, is_end) = (from.int()?, from.boolean()?);
                from.int()?;
                if is_end {
                    return Ok(Request::Multi(requests));
                }
                requests.push(Request::read(operation, from)?);
            }
        }
        let path = from.string()?;
        Ok(match operation {
            CREATE => {
                let data = from.buffer()?;
                for _ in 0..from.int()?.max(0) {
                    from.int()?;
                    from.string()?;
                    from.string()?;
                }
                let mode = match from.int()? {
                    0 => Mode::Persistent,
                    EPHEMERAL => Mode::Ephemeral,
                    _ => return Err(Malformed("sequential nodes are not supported")),
                };
                Request::Create { path, data, mode }
            }
            DELETE => Request::Delete {
                path,
                version: from.int()?,
            },
            EXISTS => Request::Exists {
                path,
                watch: from.boolean()?,
            },
            GET => Request::Get {
                path,
                watch: from.boolean()?,
            },
            SET => Request::Set {
                path,
                data: from.buffer()?,
                version: from.int()?,
            },
            CHILDREN => Request::Children {
                path,
                watch: from.boolean()?,
            },
            CHECK => Request::Check {
                path,
                version: from.int()?,
            },
            _ => return Err(Malformed("unknown operation")),
        })
    }
}

/// Writes the ACL of a new node, as Kafka brokers do with `zookeeper.set.acl`.
fn write_acl(path: &str, owned: bool, to: &mut Writer) {
    // Old consumers write their offsets directly to ZooKeeper.
    if !owned || path.starts_with(CONSUMERS) {
        to.int(1).int(ALL_PERMISSIONS).string("world").string("anyone");
        return;
    }
    let is_secret = SECRET.iter().any(|secret| path.starts_with(secret));
    to.int(if is_secret { 1 } else { 2 });
    to.int(ALL_PERMISSIONS).string("auth").string("");
    if !is_secret {
        to.int(READ).string("world").string("anyone");
    }
}

impl Stat {
    fn write(&self, to: &mut Writer) {
        to.long(self.created_zxid).long(self.modified_zxid);
        to.long(self.created_ms).long(self.modified_ms);
        to.int(self.version).int(self.children_version);
        to.int(self.acl_version).long(self.owner);
        to.int(self.data_length).int(self.children);
        to.long(self.children_zxid);
    }

    fn read(from: &mut Reader<'_>) -> Result<Stat, Malformed> {
        Ok(Stat {
            created_zxid: from.long()?,
            modified_zxid: from.long()?,
            created_ms: from.long()?,
            modified_ms: from.long()?,
            version: from.int()?,
            children_version: from.int()?,
            acl_version: from.int()?,
            owner: from.long()?,
            data_length: from.int()?,
            children: from.int()?,
            children_zxid: from.long()?,
        })
    }
}

impl Response {
    /// Decodes the body of a response.
    pub(crate) fn read(
        operation: i32,
        chroot: &str,
        from: &mut Reader<'_>,
    ) -> Result<Result<Response, Code>, Malformed> {
        Ok(Ok(match operation {
            CREATE => Response::Created(within(chroot, from.string()?)),
            DELETE | CHECK => Response::Done,
            EXISTS | SET => Response::Stat(Stat::read(from)?),
            GET => Response::Data(from.buffer()?, Stat::read(from)?),
            CHILDREN => Response::Children(from.strings()?, Stat::read(from)?),
            MULTI => return Response::read_multi(chroot, from),
            _ => return Err(Malformed("a response does not match its request")),
        }))
    }

    /// If one operation fails, all fail. The result is that operation's error code.
    fn read_multi(chroot: &str, from: &mut Reader<'_>) -> Result<Result<Response, Code>, Malformed> {
        let mut responses = Vec::new();
        let mut culprit = None;
        loop {
            let (operation, is_end) = (from.int()?, from.boolean()?);
            from.int()?;
            if is_end {
                return Ok(culprit.map_or(Ok(Response::Multi(responses)), Err));
            }
            if operation != NO_OPERATION {
                responses.extend(Response::read(operation, chroot, from)?);
                continue;
            }
            let code = from.int()?;
            if code != 0 && code != NOT_TRIED {
                culprit = Some(Code::of(code));
            }
        }
    }

    pub(crate) fn write(&self, to: &mut Writer) {
        match self {
            Response::Created(path) => {
                to.string(path);
            }
            Response::Done => {}
            Response::Stat(stat) => stat.write(to),
            Response::Data(data, stat) => {
                to.buffer(data.as_deref());
                stat.write(to);
            }
            Response::Children(names, stat) => {
                to.int(names.len() as i32);
                names.iter().for_each(|name| {
                    to.string(name);
                });
                stat.write(to);
            }
            Response::Multi(responses) => {
                for response in responses {
                    let operation = match response {
                        Response::Created(_) => CREATE,
                        Response::Stat(_) => SET,
                        _ => DELETE,
                    };
                    to.int(operation).boolean(false).int(0);
                    response.write(to);
                }
                to.int(NO_OPERATION).boolean(true).int(-1);
            }
        }
    }

    /// Encodes the response to a multi in which one operation failed.
    pub(crate) fn write_failed(count: usize, culprit: usize, code: Code, to: &mut Writer) {
        for at in 0..count {
            let code = match at.cmp(&culprit) {
                std::cmp::Ordering::Less => 0,
                std::cmp::Ordering::Equal => code.number(),
                std::cmp::Ordering::Greater => NOT_TRIED,
            };
            to.int(NO_OPERATION).boolean(false).int(code).int(code);
        }
        to.int(NO_OPERATION).boolean(true).int(-1);
    }
}

/// A path relative to the chroot.
pub(crate) fn within(chroot: &str, path: String) -> String {
    match path.strip_prefix(chroot) {
        Some("") => "/".to_owned(),
        Some(rest) => rest.to_owned(),
        None => path,
    }
}
