//! How others ask a ZooKeeper: one question at a time, as they ask a disk. Behind it is a session with sockets, or a simulated one.

use crate::code::Code;
use crate::message::{Answer, Mode, Request, Stat};

/// A ZooKeeper that is asked and waited for.
pub trait Tree {
    /// # Errors
    /// ZooKeeper's refusal, or that it was not heard in time: then nobody knows whether a change was made.
    fn ask(&mut self, request: Request) -> Result<Answer, Code>;

    /// Asks all of these, and waits once where it can. The answers stand in the order of the questions.
    fn ask_all(&mut self, requests: Vec<Request>) -> Vec<Result<Answer, Code>> {
        let asked = requests.into_iter().map(|request| self.ask(request));
        asked.collect()
    }

    /// The session that ephemeral nodes live with; 0 before the first one.
    fn session(&self) -> i64;

    /// Whether a watched node has changed since the last look, or may have.
    fn has_changed(&mut self) -> bool;

    /// A node's data, `None` where it is not there.
    fn get(&mut self, path: &str) -> Result<Option<(Vec<u8>, Stat)>, Code> {
        let path = path.to_owned();
        match self.ask(Request::Get { path, watch: false }) {
            Ok(Answer::Data(data, stat)) => Ok(Some((data.unwrap_or_default(), stat))),
            Err(Code::NoNode) => Ok(None),
            Err(code) => Err(code),
            Ok(_) => Ok(None),
        }
    }

    /// The names of a node's children; none where it is not there.
    fn children(&mut self, path: &str, watch: bool) -> Result<Vec<String>, Code> {
        let path = path.to_owned();
        match self.ask(Request::Children { path, watch }) {
            Ok(Answer::Children(names, _)) => Ok(names),
            Err(Code::NoNode) => Ok(Vec::new()),
            Err(code) => Err(code),
            Ok(_) => Ok(Vec::new()),
        }
    }

    fn create(&mut self, path: &str, data: Option<Vec<u8>>, mode: Mode) -> Result<(), Code> {
        let path = path.to_owned();
        self.ask(Request::Create { path, data, mode }).map(drop)
    }

    /// Makes a persistent node without data, and its parents, where they are missing.
    fn make(&mut self, path: &str) -> Result<(), Code> {
        let ends = path.match_indices('/').skip(1).map(|(at, _)| at);
        for end in ends.chain([path.len()]) {
            match self.create(&path[..end], None, Mode::Persistent) {
                Ok(()) | Err(Code::NodeExists) => {}
                Err(code) => return Err(code),
            }
        }
        Ok(())
    }
}
