//! Moves a directory with completed and open transactions between implementations while the producers continue.

use std::time::{Duration, Instant};

use super::Clients;
use crate::parts::form::Form;
use crate::parts::node_dir::NodeDir;
use crate::parts::server::{End, Server, Vendor};

/// Additional properties for small topics and quick transaction completion.
const PROPERTIES: &str = "\
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=4
transaction.abort.timed.out.transaction.cleanup.interval.ms=500
broker.session.timeout.ms=1000
broker.heartbeat.interval.ms=200
";
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Creates a node directory that is configured for transactions.
pub fn configured_dir() -> Result<NodeDir, String> {
    NodeDir::standalone_with(PROPERTIES)
}

pub fn run(form: Form) -> Result<(), String> {
    let changes = [
        (Vendor::Milena, Vendor::Kafka, End::Killed),
        (Vendor::Kafka, Vendor::Milena, End::Clean),
    ];
    for (first, second, end) in form.select(changes, 1) {
        let node_dir = configured_dir()?;
        node_dir.format(first)?;
        let mut scenario = Scenario {
            node_dir,
            starts: 0,
        };
        scenario
            .run(first, second, end)
            .map_err(|reason| format!("from {first:?} ({end:?}) to {second:?}: {reason}"))?;
        println!(
            "  {first:?} ends {end:?}, {second:?} goes on: 1 finished, 3 open and 1 late transaction as they should be, also back again"
        );
    }
    Ok(())
}

struct Scenario {
    node_dir: NodeDir,
    starts: usize,
}

impl Scenario {
    fn start(&mut self, vendor: Vendor) -> Result<Server, String> {
        self.starts += 1;
        let log = self
            .node_dir
            .root
            .path()
            .join(format!("{}.log", self.starts));
        Server::start(
            vendor,
            &self.node_dir.properties(),
            self.node_dir.port,
            &log,
        )
    }

    fn run(&mut self, first: Vendor, second: Vendor, end: End) -> Result<(), String> {
        let server = self.start(first)?;
        let mut clients = Clients::start(&self.node_dir.bootstrap())?;
        let with_log = |reason: String, server: &Server| {
            format!("{reason}\n-- the broker said:\n{}", server.log_tail())
        };
        before(&mut clients).map_err(|reason| with_log(reason, &server))?;
        server.end(end)?;
        let server = self.start(second)?;
        after(&mut clients).map_err(|reason| with_log(reason, &server))?;
        server.end(end)?;
        let server = self.start(first)?;
        back(&mut clients).map_err(|reason| with_log(reason, &server))?;
        server.end(End::Clean)
    }
}

fn before(clients: &mut Clients) -> Result<(), String> {
    clients.all(&[
        "topic t",
        "topic u",
        "topic v",
        "topic w",
        "start done done 60000",
        "begin done",
        "send done t a",
        "commit done",
        "begin done",
        "send done t b",
        "abort done",
        "begin done",
        "send done t c",
        "offset done group t 1",
        "commit done",
        // Three transactions stay open: one is later committed, one fenced, and one times out.
        "start open open 60000",
        "begin open",
        "send open t d",
        "offset open group t 2",
        "start taken taken 60000",
        "begin taken",
        "send taken u x",
        "start slow slow 12000",
        "begin slow",
        "send slow v y",
    ])?;
    clients.expect("read read_committed t", "a c")
}

fn after(clients: &mut Clients) -> Result<(), String> {
    clients.expect("read read_committed t", "a c")?;
    clients.expect("read read_uncommitted t", "a b c d")?;
    clients.expect("describe done", "CompleteCommit")?;
    clients.expect("describe open", "Ongoing")?;
    // The same producer continues its open transaction.
    clients.all(&["send open t e", "commit open"])?;
    eventually(clients, "describe open", "CompleteCommit")?;
    clients.expect("read read_committed t", "a c d e")?;
    clients.expect("offsets group t", "2")?;
    // A new producer takes over the id, which aborts the open transaction and fences the old producer.
    clients.all(&[
        "start taken heir 60000",
        "begin heir",
        "send heir u z",
        "commit heir",
    ])?;
    clients.expect("commit taken", "ProducerFencedException")?;
    eventually(clients, "read read_committed u", "z")?;
    // This transaction is left to time out.
    eventually(clients, "describe slow", "CompleteAbort")?;
    clients.expect("read read_committed v", "")?;
    clients.all(&["begin done", "send done t f", "commit done"])?;
    clients.all(&["begin heir", "send heir w g"])?;
    eventually(clients, "read read_committed t", "a c d e f")
}

fn back(clients: &mut Clients) -> Result<(), String> {
    clients.expect("read read_committed t", "a c d e f")?;
    clients.expect("read read_committed u", "z")?;
    clients.expect("offsets group t", "2")?;
    clients.expect(
        "describe heir-is-not-an-id",
        "TransactionalIdNotFoundException",
    )?;
    clients.expect(
        "list",
        "done=CompleteCommit open=CompleteCommit slow=CompleteAbort taken=Ongoing",
    )?;
    clients.all(&["commit heir"])?;
    eventually(clients, "read read_committed w", "g")?;
    clients.all(&[
        "start slow again 60000",
        "begin again",
        "send again v h",
        "commit again",
    ])?;
    eventually(clients, "read read_committed v", "h")
}

/// Polls until the command returns the expected reply.
pub fn eventually(clients: &mut Clients, command: &str, expected: &str) -> Result<(), String> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let output = clients.request(command)?;
        if output == expected {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("{command}: still {output:?}, not {expected:?}"));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
