//! An in-memory ZooKeeper for tests, with the znodes, sessions and watches that [`crate::Request`] needs.

mod wire;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::code::Code;
use crate::message::{ANY_VERSION, Mode, Request, Response, Stat};
use crate::tree::Tree;

pub use wire::Connection;

#[derive(Clone, Debug, Default)]
struct Node {
    data: Option<Vec<u8>>,
    stat: Stat,
}

/// An in-memory ZooKeeper.
#[derive(Debug)]
pub struct ZooKeeper {
    nodes: BTreeMap<String, Node>,
    zxid: i64,
    /// The live sessions, each with its triggered watch paths.
    sessions: BTreeMap<i64, Vec<String>>,
    watches: BTreeSet<(String, i64)>,
}

impl Default for ZooKeeper {
    fn default() -> ZooKeeper {
        ZooKeeper {
            nodes: BTreeMap::from([(String::new(), Node::default())]),
            zxid: 0,
            sessions: BTreeMap::new(),
            watches: BTreeSet::new(),
        }
    }
}

/// The root is the empty path, so that the parent of any other path ends before its last slash.
fn key(path: &str) -> &str {
    path.trim_end_matches('/')
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

impl ZooKeeper {
    pub fn begin_session(&mut self) -> i64 {
        self.zxid += 1;
        self.sessions.insert(self.zxid, Vec::new());
        self.zxid
    }

    pub fn is_alive(&self, session: i64) -> bool {
        self.sessions.contains_key(&session)
    }

    /// Ends a session and deletes its ephemeral znodes.
    pub fn end_session(&mut self, session: i64) {
        self.sessions.remove(&session);
        let nodes = self.nodes.iter();
        let ephemeral = nodes.filter(|(_, node)| node.stat.owner == session && session != 0);
        let ephemeral: Vec<String> = ephemeral.map(|(path, _)| path.clone()).collect();
        for path in ephemeral {
            // Ephemeral znodes have no children.
            let _ = self.delete(&path, ANY_VERSION);
        }
    }

    pub fn end_all_sessions(&mut self) {
        let sessions: Vec<i64> = self.sessions.keys().copied().collect();
        sessions
            .into_iter()
            .for_each(|session| self.end_session(session));
    }

    /// Drops all znodes and sessions, as if the volume had been replaced.
    pub fn wipe(&mut self) {
        *self = ZooKeeper {
            zxid: self.zxid,
            ..ZooKeeper::default()
        };
    }

    /// Every path with its data, for assertions.
    pub fn dump(&self) -> BTreeMap<String, String> {
        let nodes = self.nodes.iter().skip(1);
        let text = |data: &Option<Vec<u8>>| match data {
            Some(data) => String::from_utf8_lossy(data).into_owned(),
            None => String::new(),
        };
        nodes
            .map(|(path, node)| (path.clone(), text(&node.data)))
            .collect()
    }

    /// Watched paths that have changed since the last call.
    pub fn take_changes(&mut self, session: i64) -> Vec<String> {
        self.sessions
            .get_mut(&session)
            .map(std::mem::take)
            .unwrap_or_default()
    }

    pub fn call(&mut self, session: i64, request: &Request) -> Result<Response, Code> {
        if !self.is_alive(session) {
            return Err(Code::SessionExpired);
        }
        self.execute(session, request).map_err(|(_, code)| code)
    }

    /// Executes a request. An error includes the index of the failed operation of a multi.
    fn execute(&mut self, session: i64, request: &Request) -> Result<Response, (usize, Code)> {
        let Request::Multi(requests) = request else {
            return self
                .execute_single(session, request)
                .map_err(|code| (0, code));
        };
        let before = self.nodes.clone();
        let mut responses = Vec::new();
        for (at, request) in requests.iter().enumerate() {
            match self.execute_single(session, request) {
                Ok(response) => responses.push(response),
                Err(code) => {
                    self.nodes = before;
                    return Err((at, code));
                }
            }
        }
        Ok(Response::Multi(responses))
    }

    fn execute_single(&mut self, session: i64, request: &Request) -> Result<Response, Code> {
        match request {
            Request::Create { path, data, mode } => {
                let owner = if *mode == Mode::Ephemeral { session } else { 0 };
                self.create(key(path), data.clone(), owner)?;
                Ok(Response::Created(path.clone()))
            }
            Request::Delete { path, version } => {
                self.delete(key(path), *version)?;
                Ok(Response::Done)
            }
            Request::Set {
                path,
                data,
                version,
            } => {
                self.zxid += 1;
                let zxid = self.zxid;
                let node = self.versioned(key(path), *version)?;
                node.data.clone_from(data);
                node.stat.version += 1;
                node.stat.modified_zxid = zxid;
                let stat = node.stat;
                self.trigger_watches(key(path));
                Ok(Response::Stat(stat))
            }
            Request::Check { path, version } => {
                self.versioned(key(path), *version)?;
                Ok(Response::Done)
            }
            Request::Exists { path, watch } => {
                self.watch(session, path, *watch);
                self.stat(key(path)).map(Response::Stat)
            }
            Request::Get { path, watch } => {
                let stat = self.stat(key(path))?;
                self.watch(session, path, *watch);
                Ok(Response::Data(self.nodes[key(path)].data.clone(), stat))
            }
            Request::Children { path, watch } => {
                let stat = self.stat(key(path))?;
                self.watch(session, path, *watch);
                let names = self.children(key(path)).map(str::to_owned);
                Ok(Response::Children(names.collect(), stat))
            }
            Request::Multi(_) => Err(Code::Other(-6)),
        }
    }

    fn children<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a str> {
        let names = self.nodes.keys().filter_map(move |other| {
            let name = other.strip_prefix(path)?.strip_prefix('/')?;
            (!name.contains('/')).then_some(name)
        });
        names.filter(|name| !name.is_empty())
    }

    fn stat(&self, path: &str) -> Result<Stat, Code> {
        let node = self.nodes.get(path).ok_or(Code::NoNode)?;
        Ok(Stat {
            children: self.children(path).count() as i32,
            data_length: node.data.as_ref().map_or(0, Vec::len) as i32,
            ..node.stat
        })
    }

    fn versioned(&mut self, path: &str, version: i32) -> Result<&mut Node, Code> {
        let node = self.nodes.get_mut(path).ok_or(Code::NoNode)?;
        if version == ANY_VERSION || version == node.stat.version {
            Ok(node)
        } else {
            Err(Code::BadVersion)
        }
    }

    fn create(&mut self, path: &str, data: Option<Vec<u8>>, owner: i64) -> Result<(), Code> {
        if self.nodes.contains_key(path) {
            return Err(Code::NodeExists);
        }
        let parent_node = self.nodes.get(parent(path)).ok_or(Code::NoNode)?;
        if parent_node.stat.owner != 0 {
            return Err(Code::NoChildrenForEphemerals);
        }
        self.zxid += 1;
        let stat = Stat {
            created_zxid: self.zxid,
            modified_zxid: self.zxid,
            owner,
            ..Stat::default()
        };
        self.nodes.insert(path.to_owned(), Node { data, stat });
        self.trigger_watches(path);
        self.trigger_watches(parent(path));
        Ok(())
    }

    fn delete(&mut self, path: &str, version: i32) -> Result<(), Code> {
        self.versioned(path, version)?;
        if self.children(path).next().is_some() {
            return Err(Code::NotEmpty);
        }
        self.zxid += 1;
        self.nodes.remove(path);
        self.trigger_watches(path);
        self.trigger_watches(parent(path));
        Ok(())
    }

    fn watch(&mut self, session: i64, path: &str, is_requested: bool) {
        if is_requested {
            self.watches.insert((key(path).to_owned(), session));
        }
    }

    fn trigger_watches(&mut self, path: &str) {
        let triggered = self.watches.extract_if(.., |(watched, _)| watched == path);
        for (path, session) in triggered {
            if let Some(changes) = self.sessions.get_mut(&session) {
                changes.push(path);
            }
        }
    }
}

/// A ZooKeeper that several test nodes share, each with its own session.
pub type Shared = Rc<RefCell<ZooKeeper>>;

/// A hook that runs before each request. It returns an error to simulate a crash of the node.
pub type BeforeRequest = Box<dyn FnMut(u32, &Shared) -> Result<(), Code>>;

/// A node's client of a shared ZooKeeper.
pub struct SimClient {
    zookeeper: Shared,
    session: i64,
    request_count: u32,
    before: BeforeRequest,
}

impl SimClient {
    pub fn new(zookeeper: &Shared) -> SimClient {
        SimClient::with_hook(zookeeper, Box::new(|_, _| Ok(())))
    }

    /// `before` receives the number of requests so far.
    pub fn with_hook(zookeeper: &Shared, before: BeforeRequest) -> SimClient {
        SimClient {
            session: zookeeper.borrow_mut().begin_session(),
            zookeeper: zookeeper.clone(),
            request_count: 0,
            before,
        }
    }

    pub fn request_count(&self) -> u32 {
        self.request_count
    }
}

impl Tree for SimClient {
    fn call(&mut self, request: Request) -> Result<Response, Code> {
        (self.before)(self.request_count, &self.zookeeper)?;
        self.request_count += 1;
        self.zookeeper.borrow_mut().call(self.session, &request)
    }

    fn session(&self) -> i64 {
        self.session
    }

    fn has_changed(&mut self) -> bool {
        let mut zookeeper = self.zookeeper.borrow_mut();
        !zookeeper.take_changes(self.session).is_empty()
    }
}
