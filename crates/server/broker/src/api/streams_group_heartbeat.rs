//! StreamsGroupHeartbeat (KIP-1071). Missing internal topics are created on behalf of the member that sent the
//! heartbeat. v1: the broker can request a topology description.

use std::fmt;
use std::sync::{Arc, Once};

use milena_base::ErrorCode;
use milena_controller::ControllerResponse;
use milena_group::StreamsHeartbeatResult;
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::streams_group_heartbeat_request::Topology;
use milena_protocol::{
    ErrorResponse, Str, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};

use super::create_topics::{authorize_creation, auto_create};
use super::disabled_protocols::warn_if_disabled;
use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};
use crate::events::controller_call::ControllerCallback;
use crate::security::Security;
use crate::view::auto_create::creation_request_for;
use crate::view::{View, topics};

/// Kafka's status `MISSING_INTERNAL_TOPICS`.
const MISSING_INTERNAL_TOPICS: i8 = 3;
/// The maximum number of topic errors reported to a member.
const REPORTED_ERRORS_MAX: usize = 3;

static DISABLED_WARNING: Once = Once::new();

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: StreamsGroupHeartbeatRequest,
    out: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return caller.reject(&request, code);
    }
    if let Some(topology) = &request.topology
        && let Err((code, reason)) = check_topology(caller, topology)
    {
        return caller.respond(&StreamsGroupHeartbeatResponse {
            error_message: reason.map(Str::from),
            ..request.error_response(code)
        });
    }
    warn_if_disabled(
        broker,
        &DISABLED_WARNING,
        "a streams group",
        &request.group_id,
    );
    let mut filters = ResponseFilters::default();
    let view = broker.view.clone();
    let security = broker.security.clone();
    let client = caller.clone();
    filters.add_with_outbox(move |heartbeat: &mut StreamsHeartbeatResult, out| {
        create_missing_topics(&view, &security, &client, heartbeat, out);
    });
    to_coordinator(Action::Groups, caller, request, filters, out)
}

/// Checks that the topology names only valid, non-internal topics that the client may describe.
fn check_topology(caller: &Caller, topology: &Topology) -> Result<(), (ErrorCode, Option<String>)> {
    let names = || {
        topology.subtopologies.iter().flat_map(|subtopology| {
            let infos = subtopology.repartition_source_topics.iter();
            let infos = infos.chain(&subtopology.state_changelog_topics);
            let names = subtopology
                .source_topics
                .iter()
                .chain(&subtopology.repartition_sink_topics);
            names.chain(infos.map(|topic| &topic.name))
        })
    };
    let invalid = |reason: String| Err((ErrorCode::StreamsInvalidTopology, Some(reason)));
    if let Some(name) = names().find(|name| topics::is_internal(name)) {
        return invalid(format!(
            "Use of Kafka internal topics {name} in a Kafka Streams topology is prohibited."
        ));
    }
    if let Some(name) = names().find(|name| !topics::is_legal(name)) {
        return invalid(topics::illegal_name_message(name));
    }
    let allowed = names().try_for_each(|name| caller.authorize_describe(name));
    allowed.map_err(|code| (code, None))
}

/// Requests the missing internal topics from the controller, and reports creation failures to the member.
fn create_missing_topics(
    view: &Arc<View>,
    security: &Security,
    caller: &Caller,
    heartbeat: &mut StreamsHeartbeatResult,
    out: &mut Outbox,
) {
    let missing = std::mem::take(&mut heartbeat.missing_topics);
    if missing.is_empty() {
        return;
    }
    let denied = missing.iter().map(|topic| &topic.name);
    let denied = denied.filter(|name| authorize_creation(caller, name).is_err());
    let denied: Vec<&str> = denied.map(Str::as_str).collect();
    if !denied.is_empty() {
        let names = denied.join(", ");
        return add_status_detail(
            heartbeat,
            &format!("Unauthorized to CREATE on topics {names}."),
        );
    }
    let creation_error = |topic: &CreatableTopic| {
        let reason = view.topic_creations.error(&topic.name)?;
        Some(format!("{} ({reason})", topic.name))
    };
    let errors: Vec<String> = missing.iter().filter_map(creation_error).collect();
    if !errors.is_empty() {
        let omitted = match errors.len().saturating_sub(REPORTED_ERRORS_MAX) {
            0 => String::new(),
            omitted => format!(" and {omitted} more"),
        };
        let listed = errors[..errors.len().min(REPORTED_ERRORS_MAX)].join(", ");
        add_status_detail(heartbeat, &format!("Creation failed: {listed}{omitted}."));
    }
    if let Some(request) = creation_request_for(view, missing, caller.now) {
        auto_create(
            view,
            security,
            caller,
            request,
            Arc::new(CreationResultRecorder(view.clone())),
            out,
        );
    }
}

fn add_status_detail(heartbeat: &mut StreamsHeartbeatResult, detail: &str) {
    let statuses = heartbeat.response.status.iter_mut().flatten();
    for status in statuses.filter(|status| status.status_code == MISSING_INTERNAL_TOPICS) {
        status.status_detail = format!("{}; {detail}", status.status_detail).into();
    }
}

/// Records the creation result of each topic for the next heartbeat.
struct CreationResultRecorder(Arc<View>);

impl fmt::Debug for CreationResultRecorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Made")
    }
}

impl ControllerCallback for CreationResultRecorder {
    fn on_response(self: Arc<Self>, response: ControllerResponse, _: &mut Outbox) {
        let ControllerResponse::CreateTopics(body) = response else {
            return;
        };
        let success_codes = [ErrorCode::None, ErrorCode::TopicAlreadyExists].map(ErrorCode::code);
        for topic in &body.topics {
            if success_codes.contains(&topic.error_code) {
                self.0.topic_creations.clear_error(&topic.name);
                self.0.topic_creations.finish(&topic.name);
                continue;
            }
            let code_name =
                ErrorCode::from_code(topic.error_code).map_or("UNKNOWN", ErrorCode::name);
            let reason = topic.error_message.as_deref().unwrap_or(code_name);
            if self.0.topic_creations.record_error(&topic.name, reason) {
                tracing::warn!(topic = %topic.name, "failed to create an internal topic of a streams application: {reason}");
            }
        }
    }
}
