//! The `sim` crate is a deterministic replacement for `node`. It runs N complete nodes on one thread from one seed,
//! with a virtual clock, a simulated network and simulated disks ([`milena_disk::SimDisk`]). It runs the production
//! code: [`milena_broker::start::start`] creates a node's parts, each mailbox is stepped one event at a time, requests
//! arrive as frames on connections, and requests to other nodes are effects. Thread scheduling and message order, which
//! `node` leaves to the operating system, are derived from the seed.
//!
//! It contains no Kafka logic, and no crate depends on it. A [`plan::Plan`] is generated from a seed, and [`run`]
//! executes it. After every event, [`partition_checks::PartitionChecks`] and [`quorum_checks::QuorumChecks`] verify the
//! invariants of the partitions and of the quorum, independently of the faults. A run ends by healing all faults and
//! waiting, in virtual time, for the cluster to converge.
//!
//! Start at [`world::World`], then see `steps` and `serve` for event handling, and `faults` for fault injection.
#![forbid(unsafe_code)]

mod backup_checks;
pub mod branches;
mod bucket;
mod calls;
mod changes;
mod clients;
mod comparison;
mod coordinator_checks;
mod corruption;
mod damage;
mod disk_checks;
mod disk_faults;
mod election_checks;
mod faults;
mod histories;
mod isr_checks;
mod last_batches;
mod levels;
mod lifecycle;
mod link;
mod logins;
mod losses;
mod net;
mod node;
mod operator;
pub mod parallel;
pub mod partition_checks;
mod phases;
pub mod plan;
pub mod plants;
mod power_checks;
mod producers;
mod progress;
pub mod quorum_checks;
pub mod repair_comparison;
mod scaling;
mod serve;
pub mod shrink;
mod sickness;
mod steps;
mod syncs;
pub mod table;
mod tier_checks;
mod tiered_log;
mod transaction_checks;
mod transcript;
pub mod triggers;
pub mod world;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use milena_base::{Prng, plant, take_reached};

use clients::admin::{Admin, topic_name};
use clients::application::Application;
use clients::consumer::Consumer;
use clients::delivery_history::DeliveryHistory;
use clients::guest::Guest;
use clients::ledger::Ledger;
use clients::member::Member;
use clients::mirror::Mirror;
use clients::mirror_operator::MirrorOperator;
use clients::mixed_writer::MixedWriter;
use clients::prober::Prober;
use clients::producer::{Producer, Writes};
use clients::rereader::Rereader;
use clients::scanner::Scanner;
use clients::share_member::ShareMember;
use clients::subscription::Subscription;
use clients::transactor::Transactor;
use clients::unclean_writer::UncleanWriter;
use clients::{Actor, Client};
pub use clients::{delivery_history, ledger};
use logins::GUEST;
use partition_checks::{Check, violation};
use plan::{KEYED_TOPIC, MILLI, Plan, Shape, SickScene, TRANSIENT_TOPIC, Time};
pub use transcript::Transcript;
use world::{Event, Failure, Stats, World};

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// A digest of every effect, message and written byte.
    pub digest: u64,
    pub failure: Option<Failure>,
    pub stats: Stats,
    /// Virtual time at the end.
    pub ended_at: Time,
    pub lines: Vec<String>,
    /// The rare branches that it took.
    pub reached: BTreeSet<&'static str>,
}

/// Runs a plan to its end.
pub fn run(plan: &Plan, transcript: Transcript) -> Outcome {
    let can_plant = plant(plan.plant);
    assert!(can_plant, "only a build with the feature `plants` can");
    take_reached(); // left from the previous run
    if transcript.is_on() {
        transcript::capture_logs(|| run_plan(plan, transcript))
    } else {
        run_plan(plan, transcript)
    }
}

fn run_plan(plan: &Plan, transcript: Transcript) -> Outcome {
    if let Some(mistake) = plan.shape.mistake {
        return histories::run(plan, mistake, transcript);
    }
    let mut world = run_world(plan, transcript);
    if plan.shape.sick_scene == Some(SickScene::Compared) && world.failure.is_none() {
        world.note(
            "---",
            "the same plan runs without demotion, and in the mode act",
        );
        world.check(compare_demotion_modes(&world));
    }
    // Without damage, the first run has shown that nothing was repaired.
    if plan.shape.combines_damage() && world.failure.is_none() && !world.damaged_files.is_empty() {
        compare_without_repair(&mut world);
    }
    let ended_at = world.now;
    world.note("---", world.stats);
    Outcome {
        digest: world.digest.value(),
        failure: world.failure,
        stats: world.stats,
        ended_at,
        lines: world.transcript.into_lines(),
        reached: take_reached(),
    }
}

/// `by_default` has run in the default mode.
fn compare_demotion_modes(by_default: &World) -> Check {
    let run_in = |mode| {
        let mut world = run_world(
            &by_default.plan.with_demotion_mode(mode),
            Transcript::default(),
        );
        world
            .failure
            .take()
            .map_or(Ok(world), |failure| Err(failure.violation))
    };
    let off = run_in("off")?;
    comparison::does_no_harm(by_default, &off, None)?;
    comparison::does_no_harm(&run_in("act")?, &off, Some(comparison::NOTICED_WITHIN))
}

/// Runs the plan of `world` again, without the repair in place, and continues its transcript.
fn compare_without_repair(world: &mut World) {
    world.note("---", "the same plan runs without the repair in place");
    let plan = world.plan_without_repair();
    let mut baseline = run_world(&plan, std::mem::take(&mut world.transcript));
    world.transcript = std::mem::take(&mut baseline.transcript);

    for description in repair_comparison::describe_worse(world, &baseline) {
        world.note("---", description);
    }
    let compared = match baseline.failure.take() {
        None => repair_comparison::compare(world, &baseline),
        Some(failure) => Err(failure.violation),
    };
    match compared {
        Ok(outcomes) => world.stats.outcomes = outcomes,
        Err(violation) => world.check(Err(violation)),
    }
}

fn run_world(plan: &Plan, transcript: Transcript) -> World {
    run_variant(plan, 0, transcript)
}

fn run_variant(plan: &Plan, variant: u64, transcript: Transcript) -> World {
    let (nodes, reason) = match lifecycle::machines(plan) {
        Ok(nodes) => (nodes, None),
        Err(reason) => (Vec::new(), Some(reason)),
    };
    let mut world = World::new(plan.clone(), nodes, clients(plan), transcript);
    world.variant = variant;
    let shape = format!("{:?}", plan.shape);
    world.note("---", format!("seed {}: {shape}", plan.seed));
    if let Some(reason) = reason {
        world.check(violation("it-begins", reason));
    }
    for node in (0..world.nodes.len()).filter(|node| !plan.joins_later(*node)) {
        let at = world.prng.below(200 * MILLI);
        world.schedule_at(at, Event::Boot { node });
    }
    world.schedule_at(0, Event::Check);
    if world.failure.is_none() {
        world.run();
    }
    world
}

fn clients(plan: &Plan) -> Vec<Client> {
    let mut prng = Prng::new(plan.seed ^ 0x636c_6965);
    let brokers = plan.shape.brokers();
    let topics: Vec<String> = (0..plan.shape.topics.len()).map(topic_name).collect();
    let mut client = |name: String, actor: Box<dyn Actor>| Client {
        name,
        actor,
        prng: prng.fork(),
        links: Default::default(),
        timer: Time::MAX,
    };
    let mut clients = vec![client(
        "admin".into(),
        Box::new(Admin::new(brokers.clone(), &plan.shape)),
    )];
    let first_value = |number: usize| (number as u64 + 1) << 32;
    for at in 0..plan.shape.producers {
        let (in_flight_max, batches) = (plan.shape.in_flight_max, plan.batches);
        let burst = if plan.shape.bursts { in_flight_max } else { 1 };
        let (brokers, topics) = (brokers.clone(), topics.clone());
        let (writes, first) = (Writes::of_producers(&plan.shape), first_value(at));
        let producer = Producer::new(
            writes,
            brokers,
            topics,
            batches,
            in_flight_max,
            burst,
            first,
        );
        clients.push(client(format!("producer{at}"), Box::new(producer)));
    }
    for at in 0..plan.shape.transactors {
        let targets = (brokers.clone(), topics.clone());
        let shape = &plan.shape;
        let first = first_value(shape.producers + at);
        let transactor = Transactor::new(at, targets, shape, plan.batches / 5, first);
        clients.push(client(format!("transactor{at}"), Box::new(transactor)));
    }
    let groups = [
        ("member", plan.shape.members, false),
        ("classic", plan.shape.classic_members, true),
    ];
    for (kind, members, is_classic) in groups {
        let ledger = Ledger::shared(is_classic && plan.shape.has_protocol_changes());
        for at in 0..members {
            let targets = (brokers.clone(), topics.clone());
            let subscription = Subscription::new(&plan.shape);
            let member = Member::new(at, targets, ledger.clone(), subscription, is_classic);
            clients.push(client(format!("{kind}{at}"), Box::new(member)));
        }
    }
    for (at, member) in share_members(plan, &brokers, &topics) {
        clients.push(client(format!("sharer{at}"), member));
    }
    let first =
        [0, 1].map(|index| first_value(plan.shape.producers + plan.shape.transactors + index));
    for (name, actor) in special_clients(plan, &brokers, first) {
        clients.push(client(name.into(), actor));
    }
    if plan.shape.transactors > 0 {
        let reader = Consumer::new(brokers.clone(), topics.clone(), true);
        clients.push(client("reader".into(), Box::new(reader)));
    }
    if plan.shape.producers > 0 || plan.shape.combined.is_none() {
        let consumer = Consumer::new(brokers, topics, false);
        clients.push(client("consumer".into(), Box::new(consumer)));
    }
    clients
}

fn share_members(
    plan: &Plan,
    brokers: &[usize],
    topics: &[String],
) -> Vec<(usize, Box<dyn Actor>)> {
    let histories = Rc::new(RefCell::new(DeliveryHistory::new(plan.shape.delays_jobs)));
    let member = |at| {
        let targets = (brokers.to_vec(), topics.to_vec());
        let subscription = Subscription::new(&plan.shape);
        let member = ShareMember::new(at, targets, subscription, histories.clone());
        (at, Box::new(member) as Box<dyn Actor>)
    };
    (0..plan.shape.share_members).map(member).collect()
}

/// The clients of the keyed topic, of the topic that is deleted and recreated, of the bucket and of the copies, if the
/// plan has those.
fn special_clients(
    plan: &Plan,
    brokers: &[usize],
    [first_key, first_value]: [u64; 2],
) -> Vec<(&'static str, Box<dyn Actor>)> {
    let writer = |writes, topic: &str, first| {
        let topics = vec![topic.to_owned()];
        Producer::new(writes, brokers.to_vec(), topics, plan.batches, 1, 1, first)
    };
    let mut clients: Vec<(&'static str, Box<dyn Actor>)> = Vec::new();
    if plan.shape.compacts {
        let scanner = Scanner::new(brokers.to_vec(), KEYED_TOPIC.into());
        let writer = writer(Writes::Keys, KEYED_TOPIC, first_key);
        clients.push(("writer", Box::new(writer)));
        clients.push(("scanner", Box::new(scanner)));
    }
    if plan.shape.sick_scene == Some(SickScene::Compared) {
        clients.push(("prober", Box::new(Prober::new(brokers.to_vec()))));
    }
    clients.extend(mixed_clients(&plan.shape, brokers, first_key));
    if plan.shape.logs_in {
        let guest = Guest::new(brokers.to_vec(), topic_name(0));
        clients.push((GUEST, Box::new(guest)));
    }
    if plan.shape.has_transient_topic {
        let reader = Consumer::new(brokers.to_vec(), vec![TRANSIENT_TOPIC.to_owned()], false);
        let writer = writer(Writes::Values, TRANSIENT_TOPIC, first_value);
        clients.push(("passer", Box::new(writer)));
        clients.push(("watcher", Box::new(reader)));
    }
    if let Some(tiered) = plan.shape.tiered {
        for (name, committed) in [("rereader", false), ("committed-rereader", true)] {
            clients.push((name, Box::new(Rereader::new(brokers.to_vec(), committed))));
        }
        if tiered.has_unclean_topic {
            let writer = UncleanWriter::new(brokers.to_vec());
            clients.push(("unclean-writer", Box::new(writer)));
        }
    }
    if let Some(mirroring) = plan.shape.mirroring {
        let mut topics: Vec<String> = (0..plan.shape.topics.len()).map(topic_name).collect();
        topics.push(plan::RESULTS_TOPIC.into());
        clients.push(("application", Box::new(Application::new(brokers.to_vec()))));
        let operator = MirrorOperator::new(brokers.to_vec(), &topics, mirroring);
        clients.push(("operator", Box::new(operator)));
        for name in ["mirror0", "mirror1"].into_iter().take(mirroring.mirrors) {
            let mirror = Mirror::new(brokers.to_vec(), mirroring).with_cuts(&topics);
            clients.push((name, Box::new(mirror)));
        }
    }
    clients
}

/// The writers of the mixed topics, which continue until they are stopped.
fn mixed_clients(
    shape: &Shape,
    brokers: &[usize],
    first_value: u64,
) -> Vec<(&'static str, Box<dyn Actor>)> {
    let Some(combined) = &shape.combined else {
        return Vec::new();
    };
    let writer = MixedWriter::new(brokers.to_vec(), combined);
    let mut clients: Vec<(_, Box<dyn Actor>)> = vec![("producer-mixed", Box::new(writer))];

    let topics = combined.topics.iter().filter(|it| it.has_transactions);
    let topics = Vec::from_iter(topics.map(|it| it.name.to_owned()));
    if !topics.is_empty() {
        let targets = (brokers.to_vec(), topics);
        let transactor = Transactor::new(
            shape.transactors,
            targets,
            shape,
            u32::MAX.into(),
            first_value,
        );
        clients.push(("transactor-mixed", Box::new(transactor)));
    }
    clients
}
