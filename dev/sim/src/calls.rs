//! Drives the clients: their timers and their requests.

use milena_base::{Instant, Now, Timestamp};
use milena_connection::Call;

use crate::clients::{Actor, Cx, REQUEST_TIMEOUT, SentRequest};
use crate::link::{ClientLink, Waiter};
use crate::logins;
use crate::net::Initiator;
use crate::partition_checks::Check;
use crate::plan::{MICRO, Time};
use crate::serve::BROKER_PORT;
use crate::world::{Event, World};

impl World {
    /// Runs a client and sends its requests.
    pub fn run_client(
        &mut self,
        index: usize,
        body: impl FnOnce(&mut dyn Actor, &mut Cx<'_>) -> Check,
    ) {
        let nodes = self.nodes.len();
        let client = &mut self.clients[index];
        let mut cx = Cx {
            now: self.now,
            prng: &mut client.prng,
            partition_checks: &self.partition_checks,
            acls: &self.acls,
            nodes,
            has_corruption: self.has_corruption,
            requests: Vec::new(),
            notes: Vec::new(),
            acknowledged_deletion: None,
        };
        let checked = body(client.actor.as_mut(), &mut cx);
        let (requests, notes) = (cx.requests, cx.notes);
        if let Some(number) = cx.acknowledged_deletion {
            self.partition_checks.mixed.on_deletion_acknowledged(number);
        }
        let name = client.name.clone();
        notes.into_iter().for_each(|note| self.note(&name, note));
        self.check(checked);
        for request in requests {
            self.send_client_request(index, request);
        }
        self.schedule_client(index);
    }

    pub fn on_client_timer(&mut self, index: usize) {
        let client = &mut self.clients[index];
        if client.timer > self.now {
            return;
        }
        client.timer = Time::MAX;
        if client.actor.wakes_at() <= self.now {
            self.run_client(index, |actor, cx| actor.tick(cx));
        } else {
            self.schedule_client(index);
        }
    }

    pub fn schedule_client(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let at = client.actor.wakes_at().max(self.now + MICRO);
        if at < client.timer {
            client.timer = at;
            self.schedule_at(at, Event::Client { index });
        }
    }

    fn send_client_request(&mut self, index: usize, sent: SentRequest) {
        let (node, now) = (sent.node, Instant(self.now));
        let link = sent.connection * self.nodes.len() + node;
        let client = &mut self.clients[index];
        let options = client.link_options();
        let connection = client.links.entry(link);
        let connection = connection.or_insert_with(|| {
            let at = Now {
                mono: now,
                wall: Timestamp(0),
            };
            let login = logins::client_login(&client.name, &self.nodes[node].config, at);
            ClientLink::new(options, login, node, BROKER_PORT)
        });
        let strict = milena_strict::SentRequest::new(&*sent.request, sent.version).map(Box::new);
        let call = Call {
            request: sent.request,
            version_max: sent.version,
            deadline: now + REQUEST_TIMEOUT,
            waiter: Some(Waiter::Actor(index, sent.tag, strict)),
        };
        connection.link.call(call, now);
        self.drive(Initiator::Client { index, link });
    }
}
