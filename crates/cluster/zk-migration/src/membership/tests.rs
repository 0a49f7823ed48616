//! Tests founding and joining with simulated disks and a simulated ZooKeeper. A process may crash at any request or
//! disk write, and other nodes may interleave.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use milena_base::{Now, Prng};
use milena_config::Properties;
use milena_disk::{Disk, SimDisk};
use milena_zookeeper::nodes;
use milena_zookeeper::simulated::{Shared, SimClient, ZooKeeper};
use milena_zookeeper::{Response, Code, Mode, Request, Tree};

use super::{Member, MembershipError, NodeStorage, used_ids};
use crate::properties::ZooKeeperStart;

mod back;
mod old;

/// A machine: its disk and its properties file.
struct Machine {
    disk: SimDisk,
    more: &'static str,
    seed: u64,
}

impl Machine {
    fn new(seed: u64) -> Machine {
        Machine {
            disk: SimDisk::new(seed),
            more: "",
            seed,
        }
    }

    fn storage(&self) -> Result<NodeStorage, String> {
        let text = format!("zookeeper.connect=z\nlog.dirs=/a,/b\n{}", self.more);
        let properties = Properties::parse(text.as_bytes()).expect("they are in order");
        let start = ZooKeeperStart::read(&properties).map_err(|error| error.to_string())?;
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let (start, _) = start.expect("it names a ZooKeeper");
        let mut storage = NodeStorage::open(disk, start, |_, _| 9093, &mut Prng::new(self.seed))?;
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
        replaces_left: bool,
    ) -> Result<Member, MembershipError> {
        let mut storage = self.storage().map_err(MembershipError::Rejected)?;
        if let Some(member) = storage.member().map_err(MembershipError::Rejected)? {
            member.appear(tree, 0)?;
            return Ok(member);
        }
        let mut prng = Prng::new(self.seed);
        let (member, _) = storage.enter(tree, replaces_left, &mut prng, Now::default())?;
        // The membership on disk must match the returned one.
        let on_disk = self.storage().and_then(|storage| storage.member());
        let on_disk = on_disk.expect("it is readable").expect("it is whole");
        assert_eq!(
            (&on_disk.cluster_id, on_disk.node),
            (&member.cluster_id, member.node)
        );
        Ok(member)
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
    visitor: SimClient,
    nth: u32,
    is_carried_out: bool,
}

impl Tree for CrashingClient {
    fn call(&mut self, request: Request) -> Result<Response, Code> {
        if self.visitor.request_count() < self.nth {
            return self.visitor.call(request);
        }
        if self.visitor.request_count() == self.nth && self.is_carried_out {
            let _ = self.visitor.call(request);
        }
        Err(Code::ConnectionLoss)
    }

    fn session(&self) -> i64 {
        self.visitor.session()
    }

    fn has_changed(&mut self) -> bool {
        self.visitor.has_changed()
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
    let ids: Vec<i32> = members.iter().map(|member| member.node).collect();
    assert_eq!(ids, [1001, 1002, 1003]);
    let listed = zookeeper.borrow().listed();
    assert!(listed[nodes::CLUSTER_ID].contains(&members[0].cluster_id));
    assert!(listed.contains_key("/milena/nodes/1003"));
}

/// The number of requests and disk writes needed to found a cluster.
fn effort() -> (u32, u64) {
    let (zookeeper, machine) = (zookeeper(), Machine::new(1));
    let mut visitor = SimClient::new(&zookeeper);
    machine.boot(&mut visitor).expect("nothing is in its way");
    (visitor.request_count(), machine.disk.mutations())
}

/// Checks that one cluster results if a crashed founder restarts before or after another node.
fn all_agree(zookeeper: &Shared, first: &Machine, comes_back_first: bool, what: &str) {
    let second = Machine::new(2);
    let order = if comes_back_first {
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
    let members = members.unwrap_or_else(|reason| panic!("{what}: {reason}"));
    assert_eq!(clusters(&members).len(), 1, "{what}: {members:?}");
    assert_ne!(members[0].node, members[1].node, "{what}");
}

#[test]
fn founding_survives_a_crash_at_each_request() {
    let (requests, _) = effort();
    assert!(requests > 10);
    for nth in 0..requests {
        for (is_carried_out, comes_back_first) in
            [(false, false), (false, true), (true, false), (true, true)]
        {
            let (zookeeper, first) = (zookeeper(), Machine::new(1));
            let mut dying = CrashingClient {
                visitor: SimClient::new(&zookeeper),
                nth,
                is_carried_out,
            };
            let died = first.boot(&mut dying);
            assert!(
                matches!(died, Err(MembershipError::ZooKeeper(_))),
                "{nth}: {died:?}"
            );
            first.disk.kill();
            zookeeper.borrow_mut().end_session(dying.session());
            let what = format!(
                "question {nth}, carried out: {is_carried_out}, back first: {comes_back_first}"
            );
            all_agree(&zookeeper, &first, comes_back_first, &what);
        }
    }
}

#[test]
fn founding_survives_a_power_cut_at_each_write() {
    let (_, changes) = effort();
    for nth in 1..=changes {
        for comes_back_first in [false, true] {
            let (zookeeper, first) = (zookeeper(), Machine::new(1));
            first.disk.crash_at(nth);
            let mut visitor = SimClient::new(&zookeeper);
            assert!(first.boot(&mut visitor).is_err(), "{nth} of {changes}");
            first.disk.power_cut();
            zookeeper.borrow_mut().end_session(visitor.session());
            let what = format!("change {nth}, back first: {comes_back_first}");
            all_agree(&zookeeper, &first, comes_back_first, &what);
        }
    }
}

#[test]
fn another_node_may_start_between_any_two_requests() {
    let (requests, _) = effort();
    for nth in 0..requests {
        let (zookeeper, second) = (zookeeper(), Rc::new(Machine::new(2)));
        let (other, visits) = (second.clone(), Rc::new(RefCell::new(None)));
        let kept = visits.clone();
        let before = move |sent: u32, zookeeper: &Shared| {
            if sent == nth && kept.borrow().is_none() {
                // The other node's session stays open.
                let mut visitor = SimClient::new(zookeeper);
                let _ = other.boot(&mut visitor);
                *kept.borrow_mut() = Some(visitor);
            }
            Ok(())
        };
        let first = Machine::new(1);
        let mut visitor = SimClient::with(&zookeeper, Box::new(before));
        let booted = first.boot(&mut visitor);
        assert!(
            !matches!(booted, Err(MembershipError::Rejected(_))),
            "{nth}: {booted:?}"
        );
        let members = [first.run(&zookeeper), second.run(&zookeeper)];
        assert_eq!(clusters(&members).len(), 1, "{nth}: {members:?}");
        if let Ok(booted) = booted {
            assert_eq!(booted.cluster_id, members[0].cluster_id, "{nth}");
        }
    }
}

#[test]
fn a_node_of_another_cluster_is_rejected() {
    let (here, elsewhere) = (zookeeper(), zookeeper());
    let (first, stranger) = (Machine::new(1), Machine::new(2));
    let known = first.run(&here).cluster_id;
    let other = stranger.run(&elsewhere).cluster_id;
    let refused = stranger.boot(&mut SimClient::new(&here));
    let Err(MembershipError::Rejected(reason)) = refused else {
        panic!("{refused:?}");
    };
    assert!(reason.contains(&known) && reason.contains(&other), "{reason}");
    assert!(reason.contains("zookeeper.connect"), "{reason}");
    // An existing member restores the znodes after ZooKeeper has lost its data.
    here.borrow_mut().forget();
    assert_eq!(first.run(&here).cluster_id, known);
    used_ids::add(&mut SimClient::new(&here), &BTreeSet::from([1001])).expect("it is written");
    assert_eq!(Machine::new(3).run(&here).cluster_id, known);
}

#[test]
fn a_new_node_skips_used_ids_after_zookeeper_has_lost_its_data() {
    let zookeeper = zookeeper();
    let machines = [1, 2, 3].map(Machine::new);
    let ids = machines.each_ref().map(|it| it.run(&zookeeper).node);
    zookeeper.borrow_mut().forget();
    machines[1].run(&zookeeper);
    let newcomer = Machine::new(4);
    let early = newcomer.boot(&mut SimClient::new(&zookeeper));
    assert!(
        matches!(&early, Err(MembershipError::Retriable(reason)) if reason.contains("list of broker ids")),
        "{early:?}"
    );
    let with_id = Machine {
        more: "broker.id=1004\n",
        ..Machine::new(5)
    };
    assert_eq!(with_id.run(&zookeeper).node, 1004);
    let mut visitor = SimClient::new(&zookeeper);
    used_ids::add(&mut visitor, &BTreeSet::from(ids)).expect("it is written");
    // A node with older metadata removes no id.
    used_ids::add(&mut visitor, &BTreeSet::from([7, 1002])).expect("it is written");
    assert_eq!(newcomer.run(&zookeeper).node, 1005);
}

/// A new node without data waits for the nodes that have it.
#[test]
fn an_apache_kafka_tree_is_not_modified() {
    let zookeeper = zookeeper();
    let mut old = SimClient::new(&zookeeper);
    old.make("/cluster").expect("it is made");
    let id = Some(nodes::cluster_id("264ArAIOSASfhPoEOzGEVA"));
    old.create(nodes::CLUSTER_ID, id, Mode::Persistent)
        .expect("it is made");
    let before = zookeeper.borrow().listed();
    let waits = Machine::new(1).boot(&mut SimClient::new(&zookeeper));
    let Err(MembershipError::Retriable(reason)) = waits else {
        panic!("{waits:?}");
    };
    assert!(reason.contains("264ArAIOSASfhPoEOzGEVA"), "{reason}");
    assert_eq!(zookeeper.borrow().listed(), before);
}

#[test]
fn node_ids_are_unique() {
    let zookeeper = zookeeper();
    let with_id = |seed| Machine {
        more: "broker.id=7\n",
        ..Machine::new(seed)
    };
    let first = with_id(1);
    let mut visitor = SimClient::new(&zookeeper);
    assert_eq!(first.boot(&mut visitor).expect("it founds").node, 7);
    let refused = with_id(2).boot(&mut SimClient::new(&zookeeper));
    assert!(
        matches!(&refused, Err(MembershipError::Retriable(reason)) if reason.contains("broker.id")),
        "{refused:?}"
    );
    // A restarted node replaces the registration of its previous session.
    first.disk.kill();
    assert_eq!(first.run(&zookeeper).node, 7);
}

#[test]
fn a_cluster_with_lost_disks_is_replaced_on_operator_request() {
    let zookeeper = zookeeper();
    let mut visitor = SimClient::new(&zookeeper);
    let lost = Machine::new(1).boot(&mut visitor).expect("it founds");
    zookeeper.borrow_mut().end_session(visitor.session());
    let newcomer = Machine::new(2);
    let waits = newcomer.boot(&mut SimClient::new(&zookeeper));
    let remedy = format!("zookeeper.forget.cluster={}", lost.cluster_id);
    assert!(
        matches!(&waits, Err(MembershipError::Retriable(reason)) if reason.contains(&remedy)),
        "{waits:?}"
    );
    let newcomer = Machine {
        more: format!("{remedy}\n").leak(),
        ..newcomer
    };
    assert_ne!(newcomer.run(&zookeeper).cluster_id, lost.cluster_id);
    // The setting applies only to the named cluster.
    let third = Machine {
        seed: 3,
        disk: SimDisk::new(3),
        ..newcomer
    };
    assert_eq!(third.run(&zookeeper).node, 1003);
}

#[test]
fn a_stopped_cluster_is_replaced_after_a_timeout() {
    let zookeeper = zookeeper();
    let first = Machine::new(1);
    let mut visitor = SimClient::new(&zookeeper);
    let left = first.boot(&mut visitor).expect("it founds");
    left.leave(&mut visitor).expect("it is told");
    zookeeper.borrow_mut().end_session(visitor.session());
    let second = Machine::new(2);
    let early = second.boot(&mut SimClient::new(&zookeeper));
    assert!(matches!(early, Err(MembershipError::OnlyNodeStopped(_))), "{early:?}");
    // The original node can restart at any time.
    let mut visitor = SimClient::new(&zookeeper);
    assert_eq!(
        first.boot(&mut visitor).expect("it is its own").cluster_id,
        left.cluster_id
    );
    let joins = second.boot_after(&mut SimClient::new(&zookeeper), true);
    assert_eq!(joins.expect("it runs").cluster_id, left.cluster_id);
    left.leave(&mut visitor).expect("it is told");
    zookeeper.borrow_mut().end_all_sessions();
    let third = Machine::new(3).boot_after(&mut SimClient::new(&zookeeper), true);
    assert_ne!(third.expect("it founds").cluster_id, left.cluster_id);
    let late = first.boot(&mut SimClient::new(&zookeeper));
    assert!(matches!(late, Err(MembershipError::Rejected(_))), "{late:?}");
}
