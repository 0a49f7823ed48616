//! Finds the node that is responsible for each item.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::{ApiKey, FindCoordinatorRequest, FindCoordinatorResponse, Str};

use super::attempt::Attempt;
use super::{Batched, ITEMS_MAX, Parsed, Recipient, Results};
use crate::client::node;
use crate::{Client, Connection, Error, Node, Target};

/// Kinds of coordinators in FindCoordinator.
pub(crate) const GROUP: i8 = 0;
pub(crate) const TRANSACTION: i8 = 1;

/// Where an item is sent.
#[derive(Clone, Debug)]
pub enum Route {
    To(Target),
    /// To the coordinator of this group.
    Group(Str),
    /// To the coordinator of this transactional id.
    Transaction(Str),
    /// To the leader of this topic's partition.
    Leader(Str, i32),
}

impl Route {
    fn coordinator_key(self) -> Option<(i8, Str)> {
        match self {
            Route::Group(id) => Some((GROUP, id)),
            Route::Transaction(id) => Some((TRANSACTION, id)),
            Route::To(_) | Route::Leader(..) => None,
        }
    }
}

/// The results of coordinator lookups, which consecutive calls about the same items can share.
#[derive(Debug, Default)]
pub struct Coordinators(Results<(i8, Str), BrokerId>);

impl Coordinators {
    /// The target of each item. It does not retry.
    pub(super) async fn resolve<B: Batched>(
        &mut self,
        client: &mut Client,
        batched: &B,
        keys: Vec<B::Key>,
    ) -> Vec<(B::Key, Result<Target, Error>)> {
        let routes = Vec::from_iter(keys.iter().map(|key| batched.route(key)));
        self.find_unknown(client, &routes).await;

        let coordinator = |kind, id| self.0[&(kind, id)].clone().map(Target::Node);
        let target = |route| match route {
            Route::To(target) => Ok(target),
            Route::Group(id) => coordinator(GROUP, id),
            Route::Transaction(id) => coordinator(TRANSACTION, id),
            Route::Leader(topic, index) => batched.leader(client, &topic, index).map(Target::Node),
        };
        keys.into_iter()
            .zip(routes.into_iter().map(target))
            .collect()
    }

    async fn find_unknown(&mut self, client: &mut Client, routes: &[Route]) {
        let mut keys =
            BTreeSet::from_iter(routes.iter().cloned().filter_map(Route::coordinator_key));
        keys.retain(|key| !self.0.contains_key(key));
        for (key, found) in find_coordinators(client, keys).await {
            self.0.insert(key, found.map(|node| node.id));
        }
    }

    /// Makes the next attempt look up this coordinator again.
    pub(super) fn forget(&mut self, route: Route) {
        if let Some(key) = route.coordinator_key() {
            self.0.remove(&key);
        }
    }
}

/// Requests the current leaders of these items, and the address of an unknown node. It does not retry.
pub(super) async fn refresh_metadata<B: Batched>(
    client: &mut Client,
    batched: &B,
    keys: &[B::Key],
) -> Result<(), Error> {
    let mut topics = BTreeSet::new();
    let mut has_unknown_node = false;
    for key in keys {
        match batched.route(key) {
            Route::Leader(topic, _) => drop(topics.insert(topic)),
            Route::To(Target::Node(id)) => has_unknown_node |= !client.nodes().contains_key(&id),
            _ => {}
        }
    }
    if !topics.is_empty() {
        let topics = Vec::from_iter(topics);
        client.metadata_once(Some(&topics), false).await?;
    } else if has_unknown_node {
        client.describe_cluster(false).await?;
    }
    Ok(())
}

/// Looks up coordinators by kind and key, and adds them to the client's nodes. It does not retry.
pub(crate) async fn find_coordinators(
    client: &mut Client,
    keys: BTreeSet<(i8, Str)>,
) -> Results<(i8, Str), Node> {
    let targets = Vec::from_iter(keys.into_iter().map(|key| (key, Ok(Target::Any))));
    let mut attempt = Attempt::start(client, &FindCoordinator, targets).await;
    let mut found = BTreeMap::new();
    while let Some((key, result)) = attempt.next(client).await {
        if let Ok(node) = &result {
            client.add_node(node);
        }
        found.insert(key, result);
    }
    found
}

struct FindCoordinator;

impl FindCoordinator {
    fn has_batches(connection: &Connection) -> bool {
        connection.version(ApiKey::FindCoordinator) >= Some(4)
    }
}

impl Batched for FindCoordinator {
    type Key = (i8, Str);
    type Output = Node;
    type Request = FindCoordinatorRequest;
    const CALL: &'static str = "findCoordinator";

    fn route(&self, _: &(i8, Str)) -> Route {
        Route::To(Target::Any)
    }

    fn items_max(&self, connection: &Connection) -> usize {
        if Self::has_batches(connection) {
            ITEMS_MAX
        } else {
            1
        }
    }

    fn can_share_request(&self, (first, _): &(i8, Str), (second, _): &(i8, Str)) -> bool {
        first == second
    }

    fn request(&self, keys: &[(i8, Str)], connection: &Connection) -> FindCoordinatorRequest {
        let (key_type, first) = keys[0].clone();
        let mut request = FindCoordinatorRequest {
            key_type,
            ..Default::default()
        };
        if Self::has_batches(connection) {
            request.coordinator_keys = keys.iter().map(|(_, key)| key.clone()).collect();
        } else {
            request.key = first;
        }
        request
    }

    fn parse(
        &self,
        keys: &[(i8, Str)],
        response: FindCoordinatorResponse,
        from: &Recipient,
    ) -> Parsed<(i8, Str), Node> {
        let (kind, first) = keys[0].clone();
        if !Self::has_batches(&from.connection) {
            Error::check(response.error_code, response.error_message.as_deref())?;
            let found = node(response.node_id, &response.host, response.port, &None);
            return Ok(Results::from([((kind, first), Ok(found))]));
        }
        let results = response.coordinators.into_iter().map(|it| {
            let checked = Error::check(it.error_code, it.error_message.as_deref());
            let found = checked.map(|()| node(it.node_id, &it.host, it.port, &None));
            ((kind, it.key), found)
        });
        Ok(results.collect())
    }

    fn omitted(&self, _: &(i8, Str)) -> Error {
        Error::refused(ErrorCode::CoordinatorNotAvailable, None)
    }
}
