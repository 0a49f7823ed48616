//! A blocking interface to ZooKeeper, backed by a real session or a simulated one.

use crate::code::Code;
use crate::message::{Mode, Request, Response, Stat};

/// A blocking ZooKeeper client.
pub trait Tree {
    /// # Errors
    /// ZooKeeper's error code, or a timeout, after which the outcome of a change is unknown.
    fn call(&mut self, request: Request) -> Result<Response, Code>;

    /// Sends all requests, pipelined if possible. The responses are in request order.
    fn call_all(&mut self, requests: Vec<Request>) -> Vec<Result<Response, Code>> {
        let responses = requests.into_iter().map(|request| self.call(request));
        responses.collect()
    }

    /// The id of the session that owns ephemeral znodes, or 0 before the first session.
    fn session(&self) -> i64;

    /// Whether a watched znode may have changed since the last call.
    fn has_changed(&mut self) -> bool;

    /// A node's data, or `None` if it does not exist.
    fn get(&mut self, path: &str) -> Result<Option<(Vec<u8>, Stat)>, Code> {
        let path = path.to_owned();
        match self.call(Request::Get { path, watch: false }) {
            Ok(Response::Data(data, stat)) => Ok(Some((data.unwrap_or_default(), stat))),
            Err(Code::NoNode) => Ok(None),
            Err(code) => Err(code),
            Ok(_) => Ok(None),
        }
    }

    /// The names of a node's children; empty if it does not exist.
    fn children(&mut self, path: &str, watch: bool) -> Result<Vec<String>, Code> {
        let path = path.to_owned();
        match self.call(Request::Children { path, watch }) {
            Ok(Response::Children(names, _)) => Ok(names),
            Err(Code::NoNode) => Ok(Vec::new()),
            Err(code) => Err(code),
            Ok(_) => Ok(Vec::new()),
        }
    }

    fn create(&mut self, path: &str, data: Option<Vec<u8>>, mode: Mode) -> Result<(), Code> {
        let path = path.to_owned();
        self.call(Request::Create { path, data, mode }).map(drop)
    }

    /// Creates an empty persistent node and its parents, unless they exist.
    fn ensure_path(&mut self, path: &str) -> Result<(), Code> {
        let prefix_ends = path.match_indices('/').skip(1).map(|(at, _)| at);
        for end in prefix_ends.chain([path.len()]) {
            match self.create(&path[..end], None, Mode::Persistent) {
                Ok(()) | Err(Code::NodeExists) => {}
                Err(code) => return Err(code),
            }
        }
        Ok(())
    }
}
