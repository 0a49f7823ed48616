//! Measures the messages and writes of many small requests, between processes that do nothing else.
//!
//!   messages RECORDS_PER_SECOND SECONDS SCRATCH_DIRECTORY
//!
//! It starts three nodes, plays the clients of `bench/applications`, and prints the nodes' CPU seconds as one JSON
//! object. Each message follows from an earlier one as in Kafka's protocol, and has the size that it has there.

mod clients;
mod node;
mod wire;

use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

const NODES: usize = 3;
const PARTITIONS: usize = 48;

fn main() -> io::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [role, scratch] if role == "node" => node::run(scratch.as_ref()),
        [rate, seconds, scratch] => measure(parse(rate)?, parse(seconds)?, scratch),
        _ => Err(io::Error::other(
            "usage: messages RECORDS_PER_SECOND SECONDS SCRATCH_DIRECTORY",
        )),
    }
}

fn parse<T: std::str::FromStr>(text: &str) -> io::Result<T> {
    let invalid = |_| io::Error::other(format!("{text:?} is not a valid number"));
    text.parse().map_err(invalid)
}

/// A node prints its port, reads all three ports, and prints its CPU seconds when its input is closed.
fn measure(rate: u32, seconds: u32, scratch: &str) -> io::Result<()> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["node", scratch]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let nodes = (0..NODES).map(|_| command.spawn());
    let mut nodes = nodes.collect::<io::Result<Vec<_>>>()?;
    let ports = nodes.iter_mut().map(read_line);
    let ports = ports.collect::<io::Result<Vec<_>>>()?;
    for node in &mut nodes {
        let input = node.stdin.as_mut().expect("the input is a pipe");
        writeln!(input, "{}", ports.join(" "))?;
    }
    let ports = ports.iter().map(|port| parse(port));
    // The connections stay open until the nodes have exited.
    let _connections = clients::run(&ports.collect::<io::Result<Vec<_>>>()?, rate, seconds)?;
    let mut total = 0.0;
    for node in &mut nodes {
        drop(node.stdin.take());
        total += parse::<f64>(&read_line(node)?)?;
        node.wait()?;
    }
    println!("{{\"messages\": {total}}}");
    Ok(())
}

/// A node prints one line at a time, so the buffer loses nothing.
fn read_line(node: &mut Child) -> io::Result<String> {
    let mut line = String::new();
    BufReader::new(node.stdout.as_mut().expect("the output is a pipe")).read_line(&mut line)?;
    Ok(line.trim_end().to_owned())
}
