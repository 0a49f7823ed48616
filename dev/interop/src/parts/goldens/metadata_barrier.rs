//! Apache Kafka responds to a metadata change before its broker has applied it, so the next command can see the old
//! state. The barrier waits for the broker. A Milena node with both roles needs none, because it applies the change
//! first.

use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use crate::parts::node_dir::NodeDir;
use crate::parts::server::{self, Server, Vendor};

/// Longer than the timeout in `MetadataBarrier.java`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

pub struct MetadataBarrier {
    port: u16,
}

impl MetadataBarrier {
    /// Starts Apache Kafka with a barrier.
    pub fn start(node_dir: &NodeDir) -> Result<(Server, MetadataBarrier), String> {
        let [port] = milena_testkit::free_ports();
        let mut command = server::wrapped_kafka(node_dir.release, "MetadataBarrier")?;
        command.arg(port.to_string()).arg(node_dir.properties());
        let server = Server::spawn(Vendor::Kafka, command, node_dir.port, &node_dir.log())?;
        Ok((server, MetadataBarrier { port }))
    }

    /// Waits until the broker has applied the metadata that is committed now.
    pub fn wait(&self) -> Result<(), String> {
        match self.request() {
            Ok(response) if response == "applied" => Ok(()),
            Ok(response) => Err(format!("the metadata barrier responded with {response:?}")),
            Err(error) => Err(format!("the metadata barrier failed: {error}")),
        }
    }

    fn request(&self) -> io::Result<String> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        io::read_to_string(stream)
    }
}
