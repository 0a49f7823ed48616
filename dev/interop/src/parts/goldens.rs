//! Runs identical commands in four worlds: Kafka's tools and Milena's, each against Apache Kafka and Milena. Every
//! world has its own broker and runs the files of `dev/interop/goldens` in order, so each command sees the same state.
//!
//! The output of Kafka's tools against Apache Kafka is the reference. The exit status, standard output and the first
//! sentence on standard error are compared. Values that vary between runs are masked (`masks`). An intentional
//! difference is declared in its file with a reason, and must occur.

mod cases;
mod masks;
mod metadata_barrier;
mod worlds;

use std::time::Duration;

use cases::{Case, Comparable, SETUP};
use masks::Masks;
use worlds::{CaseOutput, Tools, World};

use super::form::Form;
use super::java;
use super::server::Vendor;
use super::tool_host::ToolHost;

/// The files, by prefix, in execution order.
const PREFIXES: &[&str] = &[
    SETUP,
    "topics",
    "console",
    "groups",
    "share",
    "configs",
    "offsets",
    "delrecords",
    "logdirs",
    "features",
    "quorum",
    "dump",
    "perf",
    "apiversions",
    "cluster",
    "protocol",
    "clientmetrics",
    "txn",
    "election",
    "acls",
    "tokens",
    "reassign",
    "streams",
    "streamsreset",
    "storage",
    "shell",
    "unreachable",
    "server",
];

/// Kafka commands that these files do not cover yet, with the reason unless the tool is simply not implemented yet.
const NOT_COVERED: &[&str] = &["jmx (there is none here, and the tool says what there is)"];

/// One world's output for each command.
type Outputs = Vec<CaseOutput>;

pub fn run(form: Form) -> Result<(), String> {
    let cases = cases::read(&chosen()?, form)?;
    let [
        kafka,
        milena,
        kafka_with_milena_tools,
        milena_with_milena_tools,
    ] = std::thread::scope(|scope| {
        let start = |tools, broker| scope.spawn(move || World::start(tools, broker));
        let started = [
            start(Tools::Kafka, Vendor::Kafka),
            start(Tools::Kafka, Vendor::Milena),
            start(Tools::Milena, Vendor::Kafka),
            start(Tools::Milena, Vendor::Milena),
        ];
        started.map(|world| world.join().unwrap_or_else(|_| Err("a thread died".into())))
    });
    let (kafka_tools, milena_tools) = (
        [kafka?, milena?],
        [kafka_with_milena_tools?, milena_with_milena_tools?],
    );
    let (kafka_tools, milena_tools) = std::thread::scope(|scope| {
        let kafka_tools = scope.spawn(|| run_cases(kafka_tools, &cases));
        let milena_tools = scope.spawn(|| run_cases(milena_tools, &cases));
        let end = || Err("a thread died".to_owned());
        (
            kafka_tools.join().unwrap_or_else(|_| end()),
            milena_tools.join().unwrap_or_else(|_| end()),
        )
    });
    let [reference, milena] = kafka_tools?;
    let [kafka_with_milena_tools, milena_with_milena_tools] = milena_tools?;
    let others = [
        (Tools::Kafka, Vendor::Milena, milena),
        (Tools::Milena, Vendor::Kafka, kafka_with_milena_tools),
        (Tools::Milena, Vendor::Milena, milena_with_milena_tools),
    ];
    report(&cases, &reference, &others)
}

/// Returns the prefixes selected by `GOLDENS`, if it is set, after the setup that all of them need.
fn chosen() -> Result<Vec<&'static str>, String> {
    let named = std::env::var("GOLDENS").unwrap_or_default();
    if let Some(name) = named
        .split_whitespace()
        .find(|name| !PREFIXES.contains(name))
    {
        return Err(format!(
            "GOLDENS names {name}, which is not one of {PREFIXES:?}"
        ));
    }
    let is_selected = |prefix: &&&str| {
        named.is_empty() || **prefix == SETUP || named.split(' ').any(|name| name == **prefix)
    };
    Ok(PREFIXES.iter().filter(is_selected).copied().collect())
}

/// Runs every case in both worlds, one after the other.
fn run_cases(mut worlds: [World; 2], cases: &[Case]) -> Result<[Outputs; 2], String> {
    let mut host = match worlds[0].tools {
        Tools::Kafka => Some(ToolHost::start(java::KAFKA)?),
        Tools::Milena => None,
    };
    let mut outputs = [Vec::new(), Vec::new()];
    for case in cases {
        for (world, outputs) in worlds.iter_mut().zip(&mut outputs) {
            let output = world.run_case(case, host.as_mut())?;
            if case.prefix == SETUP && output.status != 0 {
                return Err(format!("{}: {}: {output:?}", world.name(), case.command));
            }
            outputs.push(output);
        }
    }
    for world in worlds {
        world.end()?;
    }
    Ok(outputs)
}

fn report(
    cases: &[Case],
    reference: &Outputs,
    others: &[(Tools, Vendor, Outputs)],
) -> Result<(), String> {
    let masks = Masks::new();
    let mut found = GoldenResults::default();
    slowest(cases, reference, others);
    for (at, case) in cases.iter().enumerate() {
        let expected = case.expected(case.comparable(&reference[at], &masks)?)?;
        for (tools, broker, outputs) in others {
            let actual = case.comparable(&outputs[at], &masks)?;
            found.compare(case, (*tools, *broker), &expected, &actual);
        }
    }
    found.report(cases.len())
}

/// Lists the slowest cases, as a guide to speeding up the run.
fn slowest(cases: &[Case], reference: &Outputs, others: &[(Tools, Vendor, Outputs)]) {
    let named = others
        .iter()
        .map(|(tools, broker, all)| (*tools, *broker, all));
    let all = named.chain([(Tools::Kafka, Vendor::Kafka, reference)]);
    let mut times: Vec<(Duration, String)> = Vec::new();
    for (tools, broker, outputs) in all {
        for (case, output) in cases.iter().zip(outputs) {
            times.push((output.elapsed, label(case, (tools, broker))));
        }
    }
    times.sort_unstable_by(|a, b| b.cmp(a));
    for (elapsed, label) in times.iter().take(5) {
        println!("  slow: {label}: {:.1} s", elapsed.as_secs_f64());
    }
}

/// Describes a command, with the tools and the broker that ran it.
fn label(case: &Case, (tools, broker): (Tools, Vendor)) -> String {
    format!("{}: {tools:?}'s tools on {broker:?}", case.name())
}

/// The results of the comparison.
#[derive(Default)]
struct GoldenResults {
    equal: usize,
    failures: Vec<String>,
    intentional: Vec<String>,
}

impl GoldenResults {
    fn compare(
        &mut self,
        case: &Case,
        world: (Tools, Vendor),
        expected: &Comparable,
        actual: &Comparable,
    ) {
        let (tools, broker) = world;
        let name = label(case, world);
        let intentional = case.differs(tools, broker);
        if actual == expected {
            match intentional {
                None => self.equal += 1,
                Some(_) => self.failures.push(format!("{name}: no longer differs")),
            }
        } else if let Some(reason) = intentional
            && case.may_differ_so(expected, actual)
        {
            self.intentional.push(format!("{name}: {reason}"));
        } else {
            let difference = cases::difference(expected, actual);
            self.failures
                .push(format!("{name}\n  {}\n{difference}", case.command));
        }
    }

    fn report(self, commands: usize) -> Result<(), String> {
        for line in &self.intentional {
            println!("  meant: {line}");
        }
        println!("  not yet: {}", NOT_COVERED.join(", "));
        let (equal, intentional) = (self.equal, self.intentional.len());
        println!(
            "  {commands} commands; {equal} of {} answers are as Apache Kafka's by its own tools, {intentional} differ and are meant to",
            equal + intentional + self.failures.len()
        );
        match self.failures.len() {
            0 => Ok(()),
            count => Err(format!(
                "{count} differences:\n{}",
                self.failures.join("\n")
            )),
        }
    }
}
