//! Runs the manual's commands for a standby cluster, while an application turns each order into an invoice.

use super::*;

const PAGE: &str = include_str!("../../../../../docs/mirror.md");
const SECTION: &str = "## Keep a standby cluster";
const KEYS: &str = "group.initial.rebalance.delay.ms=0\noffsets.topic.num.partitions=2\n";
/// Each shift writes this many orders, and leaves the last ones to the next cluster.
const ORDERS_PER_SHIFT: usize = 20;
const LEFT_OVER: usize = 5;

/// The commands of the section, with the addresses of these nodes.
fn commands(primary: &Node, standby: &Node) -> Result<[String; 7], String> {
    let section = PAGE.split_once(SECTION).map_or("", |(_, rest)| rest);
    let lines = section.lines().take_while(|line| !line.starts_with("## "));
    let commands = lines.map(str::trim).filter_map(|line| {
        let command = line
            .strip_prefix("milena ")
            .or(line.starts_with("kafka-").then_some(line))?;
        let command = command.replace("primary:9092", &primary.dir.bootstrap());
        Some(
            command
                .replace("standby:9092", &standby.dir.bootstrap())
                .replace(".sh ", " "),
        )
    });
    let commands: Vec<String> = commands.collect();
    commands
        .try_into()
        .map_err(|found| format!("the manual's drill has changed: {found:?}"))
}

fn execute(command: &str) -> Result<String, String> {
    let words = words(command);
    tool(words[0], &words[1..])
}

/// Repeats a command until it succeeds with an output that `accept` takes.
fn repeat(command: &str, accept: impl Fn(&str) -> bool) -> Result<(), String> {
    let mut last = Ok(String::new());
    let waited = wait(command, || {
        last = execute(command);
        last.as_deref().is_ok_and(&accept)
    });
    waited.map_err(|error| format!("{error}: {last:?}"))
}

fn start(command: &str, log_dir: &Path) -> Result<Server, String> {
    let mut process = Command::new(milena()?);
    process
        .args(words(command))
        .args(["--sync-interval-ms", "500"]);
    Server::launch(Vendor::Milena, process, &log_dir.join("mirror.log"))
}

/// Waits until the mirror is healthy, and has copied the records and the group's offset.
fn wait_until_protected(status: &str, standby: &Node, shop: &Shop) -> Result<(), String> {
    let address = standby.dir.bootstrap();
    let row = format!("billing orders 0 {} {} ", shop.processed, shop.ordered);
    let describe =
        format!("kafka-consumer-groups --bootstrap-server {address} --describe --group billing");
    repeat(&describe, |text| words(text).join(" ").contains(&row))?;
    repeat(status, |text| text.contains("The last cut"))
}

#[derive(Default)]
struct Shop {
    ordered: usize,
    processed: usize,
}

impl Shop {
    fn produce(node: &Node, topic: &str, lines: &str) -> Result<(), String> {
        let flags = format!(
            "--bootstrap-server {} --topic {topic}",
            node.dir.bootstrap()
        );
        tool_with_input("kafka-console-producer", &words(&flags), lines).map(drop)
    }

    fn consume(node: &Node, flags: &str, count: usize) -> Result<String, String> {
        let flags = format!("{flags} --from-beginning --max-messages {count} --timeout-ms 60000");
        node.tool("kafka-console-consumer", &flags)
    }

    fn work(&mut self, node: &Node) -> Result<(), String> {
        Shop::produce(
            node,
            "orders",
            &numbers(self.ordered..self.ordered + ORDERS_PER_SHIFT),
        )?;
        self.ordered += ORDERS_PER_SHIFT;
        let count = self.ordered - LEFT_OVER - self.processed;
        Shop::produce(
            node,
            "invoices",
            &Shop::consume(node, "--topic orders --group billing", count)?,
        )?;
        self.processed += count;
        let invoices = Shop::consume(node, "--topic invoices --partition 0", self.processed)?;
        if invoices != numbers(0..self.processed) {
            return Err(format!(
                "the first {} orders have these invoices:\n{invoices}",
                self.processed
            ));
        }
        Ok(())
    }
}

fn numbers(range: std::ops::Range<usize>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}

pub fn run() -> Result<(), String> {
    let mut primary = Node::start(Vendor::Milena, SOURCE_ID, NodeDir::standalone()?, KEYS)?;
    let standby = Node::start(Vendor::Milena, TARGET_ID, NodeDir::standalone()?, KEYS)?;
    let [
        protect,
        status,
        fail_over,
        empty_primary,
        copy_back,
        promote_primary,
        empty_standby,
    ] = commands(&primary, &standby)?;
    for topic in ["orders", "invoices"] {
        primary.tool(
            "kafka-topics",
            &format!("--create --topic {topic} --partitions 1"),
        )?;
    }
    let (mut shop, logs) = (Shop::default(), standby.dir.root.path());
    let mut mirror = start(&protect, logs)?;
    for _ in 0..2 {
        shop.work(&primary)?;
        wait_until_protected(&status, &standby, &shop)?;
        if execute(&fail_over).is_ok() {
            return Err("the standby was promoted while the primary was serving".into());
        }
        primary.server.end(End::Killed)?;
        execute(&fail_over)?;
        mirror.end(End::Clean)?;
        shop.work(&standby)?;

        primary.server = primary.dir.start(Vendor::Milena)?;
        execute(&empty_primary)?;
        mirror = start(&copy_back, logs)?;
        shop.work(&standby)?;
        repeat(&promote_primary, |_| true)?;
        mirror.end(End::Clean)?;
        shop.work(&primary)?;

        if execute(&status).is_ok() {
            return Err("the standby is healthy although its topics are promoted".into());
        }
        execute(&empty_standby)?;
        mirror = start(&protect, logs)?;
    }
    wait_until_protected(&status, &standby, &shop)?;
    println!(
        "  each of {} orders has one invoice after two failovers and failbacks",
        shop.processed
    );
    mirror.end(End::Clean)
}
