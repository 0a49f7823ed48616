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
    pub(crate) fn write(&self, chroot: &str, owned: bool, writer: &mut Writer) {
        // Inside the chroot, the chroot itself is `/`.
        let full_path = |path: &str| match (chroot, path) {
            ("", path) => path.to_owned(),
            (chroot, "/") => chroot.to_owned(),
            (chroot, path) => format!("{chroot}{path}"),
        };
        match self {
            Request::Create { path, data, mode } => {
                writer.string(&full_path(path)).buffer(data.as_deref());
                write_acl(path, owned, writer);
                writer.int(i32::from(*mode == Mode::Ephemeral) * EPHEMERAL);
            }
            Request::Delete { path, version } | Request::Check { path, version } => {
                writer.string(&full_path(path)).int(*version);
            }
            Request::Exists { path, watch }
            | Request::Get { path, watch }
            | Request::Children { path, watch } => {
                writer.string(&full_path(path)).boolean(*watch);
            }
            Request::Set {
                path,
                data,
                version,
            } => {
                writer
                    .string(&full_path(path))
                    .buffer(data.as_deref())
                    .int(*version);
            }
            Request::Multi(requests) => {
                for request in requests {
                    writer.int(request.operation()).boolean(false).int(-1);
                    request.write(chroot, owned, writer);
                }
                writer.int(NO_OPERATION).boolean(true).int(-1);
            }
        }
    }

    pub(crate) fn read(operation: i32, reader: &mut Reader<'_>) -> Result<Request, Malformed> {
        if operation == MULTI {
            let mut requests = Vec::new();
            loop {
                let operation = reader.int()?;
                let is_end = reader.boolean()?;
                reader.int()?;
                if is_end {
                    return Ok(Request::Multi(requests));
                }
                requests.push(Request::read(operation, reader)?);
            }
        }
        let path = reader.string()?;
        Ok(match operation {
            CREATE => {
                let data = reader.buffer()?;
                for _ in 0..reader.int()?.max(0) {
                    reader.int()?;
                    reader.string()?;
                    reader.string()?;
                }
                let mode = match reader.int()? {
                    0 => Mode::Persistent,
                    EPHEMERAL => Mode::Ephemeral,
                    _ => return Err(Malformed("sequential nodes are not supported")),
                };
                Request::Create { path, data, mode }
            }
            DELETE => Request::Delete {
                path,
                version: reader.int()?,
            },
            EXISTS => Request::Exists {
                path,
                watch: reader.boolean()?,
            },
            GET => Request::Get {
                path,
                watch: reader.boolean()?,
            },
            SET => Request::Set {
                path,
                data: reader.buffer()?,
                version: reader.int()?,
            },
            CHILDREN => Request::Children {
                path,
                watch: reader.boolean()?,
            },
            CHECK => Request::Check {
                path,
                version: reader.int()?,
            },
            _ => return Err(Malformed("unknown operation")),
        })
    }
}

/// Writes the ACL of a new node, as Kafka brokers do with `zookeeper.set.acl`.
fn write_acl(path: &str, owned: bool, writer: &mut Writer) {
    // Old consumers write their offsets directly to ZooKeeper.
    if !owned || path.starts_with(CONSUMERS) {
        writer
            .int(1)
            .int(ALL_PERMISSIONS)
            .string("world")
            .string("anyone");
        return;
    }
    let is_secret = SECRET.iter().any(|secret| path.starts_with(secret));
    writer.int(if is_secret { 1 } else { 2 });
    writer.int(ALL_PERMISSIONS).string("auth").string("");
    if !is_secret {
        writer.int(READ).string("world").string("anyone");
    }
}

impl Stat {
    fn write(&self, writer: &mut Writer) {
        writer.long(self.created_zxid).long(self.modified_zxid);
        writer.long(self.created_ms).long(self.modified_ms);
        writer.int(self.version).int(self.children_version);
        writer.int(self.acl_version).long(self.owner);
        writer.int(self.data_length).int(self.children);
        writer.long(self.children_zxid);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Stat, Malformed> {
        Ok(Stat {
            created_zxid: reader.long()?,
            modified_zxid: reader.long()?,
            created_ms: reader.long()?,
            modified_ms: reader.long()?,
            version: reader.int()?,
            children_version: reader.int()?,
            acl_version: reader.int()?,
            owner: reader.long()?,
            data_length: reader.int()?,
            children: reader.int()?,
            children_zxid: reader.long()?,
        })
    }
}

impl Response {
    /// Decodes the body of a response.
    pub(crate) fn read(
        operation: i32,
        chroot: &str,
        reader: &mut Reader<'_>,
    ) -> Result<Result<Response, Code>, Malformed> {
        Ok(Ok(match operation {
            CREATE => Response::Created(strip_chroot(chroot, reader.string()?)),
            DELETE | CHECK => Response::Done,
            EXISTS | SET => Response::Stat(Stat::read(reader)?),
            GET => Response::Data(reader.buffer()?, Stat::read(reader)?),
            CHILDREN => Response::Children(reader.strings()?, Stat::read(reader)?),
            MULTI => return Response::read_multi(chroot, reader),
            _ => return Err(Malformed("a response does not match its request")),
        }))
    }

    /// If one operation fails, all fail. The result is that operation's error code.
    fn read_multi(
        chroot: &str,
        reader: &mut Reader<'_>,
    ) -> Result<Result<Response, Code>, Malformed> {
        let mut responses = Vec::new();
        let mut failure = None;
        loop {
            let operation = reader.int()?;
            let is_end = reader.boolean()?;
            reader.int()?;
            if is_end {
                return Ok(failure.map_or(Ok(Response::Multi(responses)), Err));
            }
            if operation != NO_OPERATION {
                responses.extend(Response::read(operation, chroot, reader)?);
                continue;
            }
            let code = reader.int()?;
            if code != 0 && code != NOT_TRIED {
                failure = Some(Code::from_number(code));
            }
        }
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        match self {
            Response::Created(path) => {
                writer.string(path);
            }
            Response::Done => {}
            Response::Stat(stat) => stat.write(writer),
            Response::Data(data, stat) => {
                writer.buffer(data.as_deref());
                stat.write(writer);
            }
            Response::Children(names, stat) => {
                writer.int(names.len() as i32);
                names.iter().for_each(|name| {
                    writer.string(name);
                });
                stat.write(writer);
            }
            Response::Multi(responses) => {
                for response in responses {
                    let operation = match response {
                        Response::Created(_) => CREATE,
                        Response::Stat(_) => SET,
                        _ => DELETE,
                    };
                    writer.int(operation).boolean(false).int(0);
                    response.write(writer);
                }
                writer.int(NO_OPERATION).boolean(true).int(-1);
            }
        }
    }

    /// Encodes the response to a multi in which one operation failed.
    pub(crate) fn write_failed(count: usize, failed_index: usize, code: Code, writer: &mut Writer) {
        for at in 0..count {
            let code = match at.cmp(&failed_index) {
                std::cmp::Ordering::Less => 0,
                std::cmp::Ordering::Equal => code.number(),
                std::cmp::Ordering::Greater => NOT_TRIED,
            };
            writer.int(NO_OPERATION).boolean(false).int(code).int(code);
        }
        writer.int(NO_OPERATION).boolean(true).int(-1);
    }
}

/// A path relative to the chroot.
pub(crate) fn strip_chroot(chroot: &str, path: String) -> String {
    match path.strip_prefix(chroot) {
        Some("") => "/".to_owned(),
        Some(rest) => rest.to_owned(),
        None => path,
    }
}
