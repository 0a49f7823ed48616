//! Where a request goes that its API's own file does not decide: to a coordinator, the active controller, the quorum's replica.
//! And how a request loses what the client has no right to, while the rest is carried out.

use milena_auth::Principal;
use milena_base::{ErrorCode, Instant, Uuid};
use milena_config::SecurityProtocol;
use milena_controller::{ControllerAnswer, ControllerRequest, RequestContext};
use milena_coordinator as coordinator;
use milena_protocol::{Refuse, Request, Str};
use milena_raft::RaftRequest;
use milena_share::ShareShard;

use super::is_quick;
use crate::broker::Broker;
use crate::events::ask::{Ask, Client, Needs, QuorumRequest};
use crate::events::caller::{Amends, Caller, ClientRequest, Operation, Resource};
use crate::events::coordinators::{CoordinatorEvent, Kind};
use crate::events::mailbox::Post;
use crate::events::reply::{Outbox, Reply};
use crate::view::View;
use crate::view::settings::ListenerKind;

/// A client's request, for a mailbox.
pub(super) fn asked<R>(caller: &Caller, request: R, amends: Amends) -> Box<ClientRequest<R>> {
    Box::new(ClientRequest {
        caller: caller.clone(),
        request,
        amends,
        quick: is_quick(caller.to.api),
    })
}

/// The answer comes from a coordinator, whose mailbox is `Post::Groups`, `Post::Transactions` or `Post::ShareState`.
pub(super) fn to_coordinator<K: Kind>(
    mailbox: fn(CoordinatorEvent<K>) -> Post,
    caller: &Caller,
    request: impl coordinator::Request<K::Shard>,
    amends: Amends,
    out: &mut Outbox,
) -> Reply {
    let request = CoordinatorEvent::Request(asked(caller, request, amends));
    out.posts.push(mailbox(request));
    Reply::Parked
}

/// The answer comes from the store of share partitions' states. Brokers alone have business there.
pub(super) fn to_share_state(
    caller: &Caller,
    request: impl Refuse + coordinator::Request<ShareShard>,
    out: &mut Outbox,
) -> Reply {
    match caller.need(Operation::ClusterAction, Resource::Cluster) {
        Ok(()) => to_coordinator(Post::ShareState, caller, request, Amends::default(), out),
        Err(code) => caller.refuse(&request, code),
    }
}

/// The answer comes from the active controller, when what it decided is committed.
pub(super) fn to_controller(
    broker: &Broker,
    caller: &Caller,
    request: impl Into<ControllerRequest>,
    needs: Needs,
    out: &mut Outbox,
) -> Reply {
    let ask = controller_ask(
        &broker.view,
        caller,
        request,
        Some(needs),
        Amends::default(),
    );
    out.posts.push(broker.view.route(ask));
    Reply::Parked
}

/// What a client asks of the controller. `needs`: the rights that are to be looked at where the request stops travelling.
pub(super) fn controller_ask(
    view: &View,
    caller: &Caller,
    request: impl Into<ControllerRequest>,
    needs: Option<Needs>,
    amends: Amends,
) -> Box<Ask> {
    let context = RequestContext {
        version: caller.version(),
        principal: caller.principal().to_owned(),
        client_id: caller.client_id.as_deref().unwrap_or_default().to_owned(),
        forwarded: caller.to.envelope.is_some() || comes_by_broker(view, caller),
        own: false,
        earlier_hung_up: false,
    };
    let wanted = QuorumRequest::Controller(Box::new(request.into()), context);
    ask(view, caller, wanted, needs, amends)
}

/// The quorum's replica on this node answers, or the quorum's leader.
pub(super) fn to_quorum(
    broker: &Broker,
    caller: &Caller,
    request: RaftRequest,
    needs: Operation,
    out: &mut Outbox,
) -> Reply {
    let (wanted, needs) = (QuorumRequest::Quorum(request), Needs::Cluster(needs));
    let ask = ask(&broker.view, caller, wanted, Some(needs), Amends::default());
    out.posts.push(broker.view.route(ask));
    Reply::Parked
}

/// A request that came by a controller's listener is answered by this node: it does not travel on.
fn ask(
    view: &View,
    caller: &Caller,
    wanted: QuorumRequest,
    needs: Option<Needs>,
    amends: Amends,
) -> Box<Ask> {
    Box::new(Ask {
        wanted,
        client: Some(Client {
            caller: caller.clone(),
            needs,
            amends,
        }),
        then: None,
        travels: comes_by_broker(view, caller),
        deadline: Instant::NEVER,
    })
}

fn comes_by_broker(view: &View, caller: &Caller) -> bool {
    view.listener_kind(caller.listener) == ListenerKind::Broker
}

/// Who logged in by a delegation token may not ask for tokens, nor may somebody for whom nobody vouches. A broker that passes a
/// request on has seen to that.
pub(super) fn may_ask_for_tokens(view: &View, caller: &Caller) -> bool {
    let protocol = view.settings.listeners[caller.listener].security_protocol;
    let is_vouched_for = protocol != SecurityProtocol::Plaintext.id()
        && (protocol != SecurityProtocol::Ssl.id() || *caller.principal != Principal::ANONYMOUS);
    !caller.principal.by_token && (caller.to.envelope.is_some() || is_vouched_for)
}

/// A right on a topic that is named, or known by its id. That an id is unknown is told to everybody, later.
pub(super) fn topic_right(
    caller: &Caller,
    view: &View,
    operation: Operation,
    (name, id): (&Str, Uuid),
) -> Result<(), ErrorCode> {
    if caller.authorizer.is_none() {
        return Ok(());
    }
    let name = match name.is_empty() {
        true => view.topic_name(id),
        false => Some(name.clone()),
    };
    name.map_or(Ok(()), |name| {
        caller.need(operation, Resource::Topic(&name))
    })
}

/// Takes out of a request what `right` refuses; the answer will say so. `asked` and `answered` are the lists in question.
pub(super) fn refuse_some<Q: Refuse, I, A: Send + Sync + 'static>(
    caller: &Caller,
    request: &mut Q,
    asked: fn(&mut Q) -> &mut Vec<I>,
    answered: fn(&mut Q::Response) -> &mut Vec<A>,
    right: impl Fn(&I) -> Result<(), ErrorCode>,
    amends: &mut Amends,
) {
    let refusal = |request: Q, code| request.refusal(code);
    refuse_some_by(caller, request, asked, answered, refusal, right, amends);
}

/// The same for what the controller answers.
pub(super) fn refuse_some_of<Q, I, A: Send + Sync + 'static>(
    caller: &Caller,
    request: &mut Q,
    asked: fn(&mut Q) -> &mut Vec<I>,
    answered: fn(&mut Q::Response) -> &mut Vec<A>,
    right: impl Fn(&I) -> Result<(), ErrorCode>,
    amends: &mut Amends,
) where
    Q: Request + Into<ControllerRequest>,
    Q::Response: TryFrom<ControllerAnswer>,
{
    let refusal = |request: Q, code| {
        let refused = request.into().refused(code, caller.version());
        Q::Response::try_from(refused).unwrap_or_default()
    };
    refuse_some_by(caller, request, asked, answered, refusal, right, amends);
}

/// The same with a refusal of an API's own form.
pub(super) fn refuse_some_by<Q: Request, I, A: Send + Sync + 'static>(
    caller: &Caller,
    request: &mut Q,
    asked: fn(&mut Q) -> &mut Vec<I>,
    answered: fn(&mut Q::Response) -> &mut Vec<A>,
    refusal: impl Fn(Q, ErrorCode) -> Q::Response,
    right: impl Fn(&I) -> Result<(), ErrorCode>,
    amends: &mut Amends,
) {
    if caller.authorizer.is_none() {
        return;
    }
    let mut refused = Vec::new();
    for item in std::mem::take(asked(request)) {
        match right(&item) {
            Ok(()) => asked(request).push(item),
            Err(code) => {
                let mut alone = Q::default();
                asked(&mut alone).push(item);
                refused.append(answered(&mut refusal(alone, code)));
            }
        }
    }
    amends.add(move |answer: &mut Q::Response| answered(answer).extend(refused));
}
