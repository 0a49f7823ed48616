//! Tests founding and joining with simulated disks and a simulated ZooKeeper. A process may crash at any request or
//! disk write, and other nodes may interleave.

use std::assert_matches;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use milena_base::{BrokerId, Now, Prng};
use milena_config::Properties;
use milena_disk::{Disk, SimDisk};
use milena_zookeeper::nodes;
use milena_zookeeper::simulated::{Shared, SimClient, ZooKeeper};
use milena_zookeeper::{Code, Mode, Request, Response, Tree};

use super::{Member, MembershipError, NodeStorage, used_ids};
use crate::error::StorageError;
use crate::properties::ZooKeeperStart;

mod interrupted_rollback;
mod interrupted_takeover;
mod registration;
mod rollback;
mod takeover;

/// A machine: its disk and its properties file.
struct Machine {
    disk: SimDisk,
    extra_properties: &'static str,
    seed: u64,
    /// Whether the controllers of other nodes respond to it.
    reaches_controllers: bool,
}

impl Machine {
    fn new(seed: u64) -> Machine {
        Machine {
            disk: SimDisk::new(seed),
            extra_properties: "",
            seed,
            reaches_controllers: true,
        }
    }

    fn storage(&self) -> Result<NodeStorage, StorageError> {
        let text = format!(
            "zookeeper.connect=z\nlog.dirs=/a,/b\n{}",
            self.extra_properties
        );
        let properties = Properties::parse(text.as_bytes()).expect("they are in order");
        let start = ZooKeeperStart::read(&properties)?;
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let (start, _) = start.expect("it names a ZooKeeper");
        let advertised = start.advertised_addresses("box");
        let responds = self.reaches_controllers;
        let probe = move |_: &str, _, _: &str, _| responds.then_some(()).ok_or("refused".into());
        let prng = &mut Prng::new(self.seed);
        let mut storage = NodeStorage::open(disk, start, |_, _| 9093, Rc::new(probe), prng)?;
        storage.advertised = advertised;
        storage.host = format!("10.0.0.{}", self.seed);
        Ok(storage)
    }

    /// One start attempt. A fully formatted node does not depend on ZooKeeper and only registers there.
    fn boot(&self, tree: &mut dyn Tree) -> Result<Member, MembershipError> {
        self.boot_after(tree, false)
    }

    fn boot_after(
        &self,
        tree: &mut dyn Tree,
        replaces_stopped: bool,
    ) -> Result<Member, MembershipError> {
        let mut storage = self.storage()?;
        if let Some(member) = storage.member()? {
            member.register(tree, 0)?;
            return Ok(member);
        }
        let mut prng = Prng::new(self.seed);
        let (member, _) = storage.enter(tree, replaces_stopped, &mut prng, Now::default())?;
        // The membership on disk must match the returned one.
        let on_disk = self.storage().and_then(|storage| storage.member());
        let on_disk = on_disk.expect("it is readable").expect("it is whole");
        assert_eq!(
            (&on_disk.cluster_id, on_disk.node),
            (&member.cluster_id, member.node)
        );
        Ok(member)
    }

    /// A start attempt whose process is killed at its `nth` request to ZooKeeper.
    fn crash_at_request(&self, zookeeper: &Shared, nth: u32, is_applied: bool) {
        let mut crashing = CrashingClient {
            client: SimClient::new(zookeeper),
            nth,
            is_applied,
        };
        let result = self.boot(&mut crashing);
        assert_matches!(
            result,
            Err(MembershipError::ZooKeeper(_)),
            "{nth}: {result:?}"
        );
        self.disk.kill();
        zookeeper.borrow_mut().end_session(crashing.session());
    }

    /// Retries until the node is a member.
    fn run(&self, zookeeper: &Shared) -> Member {
        let mut last = None;
        for _ in 0..5 {
            match self.boot(&mut SimClient::new(zookeeper)) {
                Ok(member) => return member,
                Err(reason) => last = Some(reason),
            }
        }
        panic!("node {} is not let in: {last:?}", self.seed);
    }
}

/// A process that crashes at its `nth` request, either before sending it or before the response arrives.
struct CrashingClient {
    client: SimClient,
    nth: u32,
    is_applied: bool,
}

impl Tree for CrashingClient {
    fn call(&mut self, request: Request) -> Result<Response, Code> {
        if self.client.request_count() < self.nth {
            return self.client.call(request);
        }
        if self.client.request_count() == self.nth && self.is_applied {
            let _ = self.client.call(request);
        }
        Err(Code::ConnectionLoss)
    }

    fn session(&self) -> i64 {
        self.client.session()
    }

    fn has_changed(&mut self) -> bool {
        self.client.has_changed()
    }
}

fn zookeeper() -> Shared {
    Rc::new(RefCell::new(ZooKeeper::default()))
}

fn clusters(members: &[Member]) -> BTreeSet<&str> {
    members.iter().map(|member| &*member.cluster_id).collect()
}

#[test]
fn the_first_node_founds_the_cluster_and_the_others_join() {
    let zookeeper = zookeeper();
    let members: Vec<Member> = (1..=3)
        .map(|seed| Machine::new(seed).run(&zookeeper))
        .collect();
    assert_eq!(clusters(&members).len(), 1);
    let ids: Vec<i32> = members.iter().map(|member| member.node.0).collect();
    assert_eq!(ids, [1001, 1002, 1003]);
    let listed = zookeeper.borrow().dump();
    assert!(listed[nodes::CLUSTER_ID].contains(&members[0].cluster_id));
    assert!(listed.contains_key("/milena/nodes/1003"));
}

/// The number of requests and disk writes needed to found a cluster.
fn founding_cost() -> (u32, u64) {
    let zookeeper = zookeeper();
    let machine = Machine::new(1);
    let mut client = SimClient::new(&zookeeper);
    machine.boot(&mut client).expect("nothing is in its way");
    (client.request_count(), machine.disk.mutations())
}

/// Checks that one cluster results if a crashed founder restarts before or after another node.
fn check_one_cluster(zookeeper: &Shared, first: &Machine, restarts_first: bool, context: &str) {
    let second = Machine::new(2);
    let order = if restarts_first {
        [first, &second]
    } else {
        [&second, first]
    };
    // One node may have to wait for the other.
    let mut members = Vec::new();
    for _ in 0..3 {
        let boot = |machine: &Machine| machine.boot(&mut SimClient::new(zookeeper));
        members = order.map(boot).into_iter().collect();
        if members.iter().all(Result::is_ok) {
            break;
        }
    }
    let members = members
        .into_iter()
        .collect::<Result<Vec<Member>, MembershipError>>();
    let members = members.unwrap_or_else(|reason| panic!("{context}: {reason}"));
    assert_eq!(clusters(&members).len(), 1, "{context}: {members:?}");
    assert_ne!(members[0].node, members[1].node, "{context}");
}

#[test]
fn founding_survives_a_crash_at_each_request() {
    let (requests, _) = founding_cost();
    assert!(requests > 10);
    for nth in 0..requests {
        for (is_applied, restarts_first) in
            [(false, false), (false, true), (true, false), (true, true)]
        {
            let zookeeper = zookeeper();
            let first = Machine::new(1);
            first.crash_at_request(&zookeeper, nth, is_applied);
            let context =
                format!("question {nth}, carried out: {is_applied}, back first: {restarts_first}");
            check_one_cluster(&zookeeper, &first, restarts_first, &context);
        }
    }
}

#[test]
fn founding_survives_a_power_cut_at_each_write() {
    let (_, writes) = founding_cost();
    for nth in 1..=writes {
        for restarts_first in [false, true] {
            let zookeeper = zookeeper();
            let first = Machine::new(1);
            first.disk.crash_at(nth);
            let mut client = SimClient::new(&zookeeper);
            assert!(first.boot(&mut client).is_err(), "{nth} of {writes}");
            first.disk.power_cut();
            zookeeper.borrow_mut().end_session(client.session());
            let context = format!("change {nth}, back first: {restarts_first}");
            check_one_cluster(&zookeeper, &first, restarts_first, &context);
        }
    }
}

#[test]
fn another_node_may_start_between_any_two_requests() {
    let (requests, _) = founding_cost();
    for nth in 0..requests {
        let zookeeper = zookeeper();
        let second = Rc::new(Machine::new(2));
        let other = second.clone();
        let other_client = Rc::new(RefCell::new(None));
        let slot = other_client.clone();
        let hook = move |sent: u32, zookeeper: &Shared| {
            if sent == nth && slot.borrow().is_none() {
                // The other node's session stays open.
                let mut client = SimClient::new(zookeeper);
                let _ = other.boot(&mut client);
                *slot.borrow_mut() = Some(client);
            }
            Ok(())
        };
        let first = Machine::new(1);
        let mut client = SimClient::with_hook(&zookeeper, Box::new(hook));
        let booted = first.boot(&mut client);
        assert!(
            !booted.as_ref().is_err_and(MembershipError::is_fatal),
            "{nth}: {booted:?}"
        );
        let members = [first.run(&zookeeper), second.run(&zookeeper)];
        assert_eq!(clusters(&members).len(), 1, "{nth}: {members:?}");
        if let Ok(booted) = booted {
            assert_eq!(booted.cluster_id, members[0].cluster_id, "{nth}");
        }
        zookeeper.borrow_mut().end_all_sessions();
        let third = Machine {
            reaches_controllers: false,
            ..Machine::new(3)
        };
        let replaced = third.boot_after(&mut SimClient::new(&zookeeper), true);
        assert!(replaced.is_err(), "{nth}: {replaced:?}");
    }
}

#[test]
fn a_node_of_another_cluster_is_rejected() {
    let other_zookeeper = zookeeper();
    let zookeeper = zookeeper();
    let first = Machine::new(1);
    let foreign = Machine::new(2);
    let known = first.run(&zookeeper).cluster_id;
    let other = foreign.run(&other_zookeeper).cluster_id;
    let result = foreign.boot(&mut SimClient::new(&zookeeper));
    let Err(MembershipError::Rejected(reason)) = result else {
        panic!("{result:?}");
    };
    assert!(
        reason.contains(&known) && reason.contains(&other),
        "{reason}"
    );
    assert!(reason.contains("zookeeper.connect"), "{reason}");
    // An existing member restores the znodes after ZooKeeper has lost its data.
    zookeeper.borrow_mut().wipe();
    assert_eq!(first.run(&zookeeper).cluster_id, known);
    used_ids::add(
        &mut SimClient::new(&zookeeper),
        &BTreeSet::from([BrokerId(1001)]),
    )
    .expect("it is written");
    assert_eq!(Machine::new(3).run(&zookeeper).cluster_id, known);
}

#[test]
fn a_new_node_skips_used_ids_after_zookeeper_has_lost_its_data() {
    let zookeeper = zookeeper();
    let machines = [1, 2, 3].map(Machine::new);
    let ids = machines.each_ref().map(|it| it.run(&zookeeper).node);
    zookeeper.borrow_mut().wipe();
    machines[1].run(&zookeeper);
    let new_node = Machine::new(4);
    let early = new_node.boot(&mut SimClient::new(&zookeeper));
    assert_matches!(
        &early,
        Err(MembershipError::Retriable(reason)) if reason.contains("list of broker ids")
    );
    let with_id = Machine {
        extra_properties: "broker.id=1004\n",
        ..Machine::new(5)
    };
    assert_eq!(with_id.run(&zookeeper).node, BrokerId(1004));
    let mut client = SimClient::new(&zookeeper);
    used_ids::add(&mut client, &BTreeSet::from(ids)).expect("it is written");
    // A node with older metadata removes no id.
    used_ids::add(&mut client, &BTreeSet::from([7, 1002].map(BrokerId))).expect("it is written");
    assert_eq!(new_node.run(&zookeeper).node, BrokerId(1005));
}

/// A new node without data waits for the nodes that have it.
#[test]
fn an_apache_kafka_tree_is_not_modified() {
    let zookeeper = zookeeper();
    let mut old = SimClient::new(&zookeeper);
    old.ensure_path("/cluster").expect("it is made");
    let id = Some(nodes::cluster_id("264ArAIOSASfhPoEOzGEVA"));
    old.create(nodes::CLUSTER_ID, id, Mode::Persistent)
        .expect("it is made");
    let before = zookeeper.borrow().dump();
    let result = Machine::new(1).boot(&mut SimClient::new(&zookeeper));
    let Err(MembershipError::Retriable(reason)) = result else {
        panic!("{result:?}");
    };
    assert!(reason.contains("264ArAIOSASfhPoEOzGEVA"), "{reason}");
    assert_eq!(zookeeper.borrow().dump(), before);
}

#[test]
fn node_ids_are_unique() {
    let zookeeper = zookeeper();
    let with_id = |seed| Machine {
        extra_properties: "broker.id=7\n",
        ..Machine::new(seed)
    };
    let first = with_id(1);
    let mut client = SimClient::new(&zookeeper);
    assert_eq!(
        first.boot(&mut client).expect("it founds").node,
        BrokerId(7)
    );
    let result = with_id(2).boot(&mut SimClient::new(&zookeeper));
    assert_matches!(
        &result,
        Err(MembershipError::Retriable(reason)) if reason.contains("broker.id")
    );
    // A restarted node replaces the registration of its previous session.
    first.disk.kill();
    assert_eq!(first.run(&zookeeper).node, BrokerId(7));
}

#[test]
fn a_cluster_with_lost_disks_is_replaced_on_operator_request() {
    let zookeeper = zookeeper();
    let mut client = SimClient::new(&zookeeper);
    let elsewhere = Machine {
        extra_properties: "listeners=PLAINTEXT://other:9092",
        ..Machine::new(1)
    };
    let lost = elsewhere.boot(&mut client).expect("it founds");
    zookeeper.borrow_mut().end_session(client.session());
    let new_node = Machine::new(2);
    let result = new_node.boot(&mut SimClient::new(&zookeeper));
    let remedy = format!("zookeeper.forget.cluster={}", lost.cluster_id);
    assert_matches!(&result, Err(MembershipError::Retriable(reason)) if reason.contains(&remedy));
    let new_node = Machine {
        extra_properties: format!("{remedy}\n").leak(),
        ..new_node
    };
    assert_ne!(new_node.run(&zookeeper).cluster_id, lost.cluster_id);
    // The setting applies only to the named cluster.
    let third = Machine {
        seed: 3,
        disk: SimDisk::new(3),
        ..new_node
    };
    assert_eq!(third.run(&zookeeper).node, BrokerId(1003));
}

#[test]
fn a_stopped_cluster_is_replaced_after_a_timeout() {
    let zookeeper = zookeeper();
    let first = Machine::new(1);
    let mut client = SimClient::new(&zookeeper);
    let stopped = first.boot(&mut client).expect("it founds");
    stopped.leave(&mut client).expect("it is told");
    zookeeper.borrow_mut().end_session(client.session());
    let second = Machine::new(2);
    let early = second.boot(&mut SimClient::new(&zookeeper));
    assert_matches!(early, Err(MembershipError::OnlyNodeStopped(_)));
    // The original node can restart at any time.
    let mut client = SimClient::new(&zookeeper);
    assert_eq!(
        first.boot(&mut client).expect("it is its own").cluster_id,
        stopped.cluster_id
    );
    let joined = second.boot_after(&mut SimClient::new(&zookeeper), true);
    assert_eq!(joined.expect("it runs").cluster_id, stopped.cluster_id);
    stopped.leave(&mut client).expect("it is told");
    zookeeper.borrow_mut().end_all_sessions();
    let third = Machine::new(3).boot_after(&mut SimClient::new(&zookeeper), true);
    assert_ne!(third.expect("it founds").cluster_id, stopped.cluster_id);
    let late = first.boot(&mut SimClient::new(&zookeeper));
    assert_matches!(late, Err(MembershipError::Rejected(_)));
}

#[test]
fn a_killed_only_node_is_replaced_by_one_with_its_address() {
    let zookeeper = zookeeper();
    let mut client = SimClient::new(&zookeeper);
    let killed = Machine::new(1).boot(&mut client).expect("it founds");
    let new_node = |seed, extra_properties, reaches_controllers| Machine {
        extra_properties,
        reaches_controllers,
        ..Machine::new(seed)
    };
    let boot = |machine: &Machine, has_waited| {
        machine.boot_after(&mut SimClient::new(&zookeeper), has_waited)
    };
    let successor = new_node(2, "", false);
    assert!(boot(&successor, true).is_err(), "the session is alive");
    let formatted = successor.disk.stat("/a/meta.properties".as_ref());
    assert!(formatted.expect("it is readable").is_none());
    zookeeper.borrow_mut().end_session(client.session());
    assert!(boot(&successor, false).is_err(), "it may still restart");
    assert!(boot(&new_node(3, "", true), true).is_err(), "it responds");
    let elsewhere = new_node(4, "listeners=PLAINTEXT://other:9092", false);
    assert!(boot(&elsewhere, true).is_err());
    let replaced = boot(&successor, true).expect("it founds");
    assert_ne!(replaced.cluster_id, killed.cluster_id);
}

#[test]
fn a_cluster_that_a_second_node_has_joined_is_not_replaced() {
    for nth in 0..4 {
        let zookeeper = zookeeper();
        let first = Machine::new(1).run(&zookeeper);
        // Without the founder's record, the call below must write one, which races with the second node.
        let removed = first.set_only_node(&mut SimClient::new(&zookeeper), None);
        removed.expect("it is written");
        let has_joined = Rc::new(std::cell::Cell::new(false));
        let flag = has_joined.clone();
        let hook = move |sent: u32, zookeeper: &Shared| {
            if sent == nth && !flag.replace(true) {
                Machine::new(2).run(zookeeper);
            }
            Ok(())
        };
        let mut client = SimClient::with_hook(&zookeeper, Box::new(hook));
        let recorded = first.set_only_node(&mut client, Some("box:9092"));
        recorded.expect("it is written");
        if !has_joined.get() {
            Machine::new(2).run(&zookeeper);
        }
        zookeeper.borrow_mut().end_all_sessions();
        let third = Machine {
            reaches_controllers: false,
            ..Machine::new(3)
        };
        let result = third.boot_after(&mut SimClient::new(&zookeeper), true);
        assert!(result.is_err(), "{nth}: {result:?}");
    }
}
