//! Requests to other nodes, with one task and one connection per address and lane. `milena_broker` chooses the requests
//! and their lanes.

mod context;
mod link;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use milena_broker::peers::{CallError, PeerCall};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use context::LinkTarget;

pub use context::{CallSender, LinkEvent, LocalMailbox, PeerContext};

/// Routes each call to its connection's task, starting the task if necessary.
pub async fn dispatch(
    context: Arc<dyn PeerContext>,
    mut calls: UnboundedReceiver<Option<PeerCall>>,
    requeued_calls: CallSender,
    mailbox: Option<Arc<dyn LocalMailbox>>,
) {
    let spawn =
        |target, first| spawn_link_task(&context, &requeued_calls, mailbox.clone(), target, first);
    let mut links: HashMap<LinkTarget, UnboundedSender<PeerCall>> = HashMap::new();
    while let Some(Some(call)) = calls.recv().await {
        let Some(target) = LinkTarget::of(&call, &*context) else {
            context.on_response(call.complete(Err(CallError::Unknown)));
            continue;
        };
        match links.entry(target) {
            Entry::Occupied(mut entry) => {
                if let Err(unsent) = entry.get().send(call) {
                    let target = entry.key().clone();
                    entry.insert(spawn(target, unsent.0));
                }
            }
            Entry::Vacant(entry) => {
                let target = entry.key().clone();
                entry.insert(spawn(target, call));
                if links.len() > LINK_CLEANUP_THRESHOLD {
                    links.retain(|_, link| !link.is_closed());
                }
            }
        }
    }
}

/// Beyond this many connections, closed ones are removed from the list when another is added.
const LINK_CLEANUP_THRESHOLD: usize = 256;

fn spawn_link_task(
    context: &Arc<dyn PeerContext>,
    requeued_calls: &CallSender,
    mailbox: Option<Arc<dyn LocalMailbox>>,
    target: LinkTarget,
    first: PeerCall,
) -> UnboundedSender<PeerCall> {
    let (sender, calls) = unbounded_channel();
    // This cannot fail, because the receiver moves into the task.
    sender.send(first).ok();
    let serve = link::serve(
        context.clone(),
        requeued_calls.clone(),
        mailbox,
        target,
        calls,
    );
    let context = context.clone();
    tokio::spawn(crate::os::thread::guard_task(serve, move || {
        context.on_panic()
    }));
    sender
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, TcpListener, TcpStream};
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::thread::JoinHandle;
    use std::time::Duration;

    use milena_broker::peers::{PeerAddress, PeerChannel, PeerResponse, Requester};
    use milena_connection::{ExpectedPeer, Frame, LinkOptions, Login};
    use milena_protocol::api_versions_response::ApiVersion;
    use milena_protocol::{
        ApiKey, ApiVersionsResponse, DescribeQuorumRequest, DescribeQuorumResponse, VoteRequest,
        VoteResponse,
    };
    use milena_tls::ClientTls;

    use crate::os::clock::Clock;
    use crate::os::socket::SocketOptions;

    const TIMEOUT: Duration = Duration::from_secs(20);

    struct TestContext {
        clock: Clock,
        responses: Sender<PeerResponse>,
    }

    impl PeerContext for TestContext {
        fn on_response(&self, response: PeerResponse) {
            self.responses.send(response).ok();
        }

        fn resolve(&self, peer: &PeerAddress) -> Option<(String, u16)> {
            match peer {
                PeerAddress::Endpoint { host, port, .. } => Some((host.clone(), *port)),
                PeerAddress::Broker(_) => None,
            }
        }

        fn expected_peer(&self, node: Option<milena_base::BrokerId>) -> ExpectedPeer {
            let cluster_id = "c".into();
            ExpectedPeer { cluster_id, node }
        }

        fn link_options(&self, channel: PeerChannel) -> LinkOptions {
            channel.link_options("raft-client-7".into(), -1)
        }

        fn socket_options(&self, _channel: PeerChannel) -> SocketOptions {
            SocketOptions::default()
        }

        fn tls(&self, _channel: PeerChannel) -> Option<Arc<ClientTls>> {
            None
        }

        fn login(&self, _host: &str, _channel: PeerChannel) -> Option<Box<dyn Login>> {
            None
        }

        fn clock(&self) -> Clock {
            self.clock
        }
    }

    struct TestDispatcher {
        clock: Clock,
        calls: CallSender,
        responses: Receiver<PeerResponse>,
        thread: Option<JoinHandle<()>>,
    }

    impl TestDispatcher {
        fn start() -> TestDispatcher {
            let clock = Clock::start();
            let (sender, responses) = channel();
            let (calls, receiver) = unbounded_channel();
            let context = Arc::new(TestContext {
                clock,
                responses: sender,
            });
            let no_tasks: Vec<std::future::Ready<()>> = Vec::new();
            let thread = crate::os::thread::spawn_runtime(
                "peers",
                no_tasks,
                dispatch(context, receiver, calls.clone(), None),
            );
            TestDispatcher {
                clock,
                calls,
                responses,
                thread: Some(thread.unwrap()),
            }
        }

        fn send_vote(&self, to: PeerAddress, call_id: u64, timeout: Duration) {
            let deadline = self.clock.now().mono + timeout;
            let channel = PeerChannel::Quorum;
            let request = VoteRequest::default();
            let call = PeerCall::new(to, channel, request, deadline, Requester::QUORUM, call_id);
            self.calls.send(Some(call)).unwrap();
        }

        fn next_response(&self) -> (u64, Result<VoteResponse, CallError>) {
            let response = self.responses.recv_timeout(TIMEOUT).unwrap();
            (response.call_id, response.decode::<VoteRequest>())
        }
    }

    impl Drop for TestDispatcher {
        fn drop(&mut self) {
            self.calls.send(None).ok();
            drop(self.thread.take().unwrap().join());
        }
    }

    fn listen() -> (TcpListener, PeerAddress) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let host = "127.0.0.1".to_owned();
        let node = Some(milena_base::BrokerId(2));
        (listener, PeerAddress::Endpoint { host, port, node })
    }

    /// Reads a request's API, version and correlation id. Returns `None` if the connection closed.
    fn read_request_header(stream: &mut TcpStream) -> Option<(ApiKey, i16, i32)> {
        let mut length = [0; 4];
        stream.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame).unwrap();
        let i16_at = |at: usize| i16::from_be_bytes([frame[at], frame[at + 1]]);
        let correlation = i32::from_be_bytes(frame[4..8].try_into().unwrap());
        Some((
            ApiKey::from_code(i16_at(0)).unwrap(),
            i16_at(2),
            correlation,
        ))
    }

    fn send<M: milena_protocol::Message>(
        stream: &mut TcpStream,
        (api, version, correlation_id): (ApiKey, i16, i32),
        body: &M,
    ) {
        let frame = Frame::response(api, version, correlation_id, body, Vec::new()).unwrap();
        for part in frame.parts {
            let milena_connection::FramePart::Bytes(bytes) = part else {
                panic!("bytes only");
            };
            stream.write_all(&bytes).unwrap();
        }
    }

    /// Accepts a connection and advertises only Vote, up to version 1.
    fn accept_and_negotiate(listener: &TcpListener) -> TcpStream {
        let (mut stream, _) = listener.accept().unwrap();
        let header = read_request_header(&mut stream).unwrap();
        assert_eq!(header.0, ApiKey::ApiVersions);
        let vote = ApiVersion {
            api_key: ApiKey::Vote.code(),
            min_version: 0,
            max_version: 1,
        };
        let body = ApiVersionsResponse {
            api_keys: vec![vote],
            ..ApiVersionsResponse::default()
        };
        send(&mut stream, header, &body);
        stream
    }

    #[test]
    fn calls_share_a_connection_and_complete_in_order() {
        let channel = TestDispatcher::start();
        let (listener, to) = listen();
        for call_id in [11, 12] {
            channel.send_vote(to.clone(), call_id, TIMEOUT);
        }
        let mut stream = accept_and_negotiate(&listener);
        // Both are in flight before the first response.
        let header = [(); 2].map(|()| read_request_header(&mut stream).unwrap());
        assert_eq!(header.map(|r| r.1), [1, 1], "the highest common version");
        for (index, header) in header.into_iter().enumerate() {
            let body = VoteResponse {
                error_code: index as i16,
                ..VoteResponse::default()
            };
            send(&mut stream, header, &body);
        }
        for (call_id, code) in [(11, 0), (12, 1)] {
            let (actual_call_id, response) = channel.next_response();
            assert_eq!(
                (actual_call_id, response.unwrap().error_code),
                (call_id, code)
            );
        }
    }

    #[test]
    fn a_call_that_cannot_be_sent_returns_the_reason() {
        let channel = TestDispatcher::start();
        channel.send_vote(PeerAddress::Broker(milena_base::BrokerId(9)), 1, TIMEOUT);
        assert_eq!(channel.next_response(), (1, Err(CallError::Unknown)));
        let (listener, to) = listen();
        let deadline = channel.clock.now().mono + TIMEOUT;
        let request = DescribeQuorumRequest::default();
        let call = PeerCall::new(
            to,
            PeerChannel::Quorum,
            request,
            deadline,
            Requester::QUORUM,
            2,
        );
        channel.calls.send(Some(call)).unwrap();
        drop(accept_and_negotiate(&listener));
        let response = channel.responses.recv_timeout(TIMEOUT).unwrap();
        let response: Result<DescribeQuorumResponse, _> =
            response.decode::<DescribeQuorumRequest>();
        assert_eq!(response, Err(CallError::UnsupportedVersion));
    }

    #[test]
    fn a_closed_port_is_refused_and_an_open_one_reached_again() {
        let channel = TestDispatcher::start();
        let (listener, to) = listen();
        let PeerAddress::Endpoint { port, .. } = to else {
            panic!("an address");
        };
        drop(listener);
        channel.send_vote(to.clone(), 1, TIMEOUT);
        assert_eq!(channel.next_response(), (1, Err(CallError::Refused)));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        channel.send_vote(to.clone(), 2, TIMEOUT);
        let mut stream = accept_and_negotiate(&listener);
        let header = self::read_request_header(&mut stream).unwrap();
        send(&mut stream, header, &VoteResponse::default());
        assert!(channel.next_response().1.is_ok());
        // When the peer closes the connection, the in-flight call fails and the next one reconnects.
        channel.send_vote(to.clone(), 3, TIMEOUT);
        assert!(self::read_request_header(&mut stream).is_some());
        drop(stream);
        assert_eq!(channel.next_response(), (3, Err(CallError::Unreachable)));
        channel.send_vote(to, 4, TIMEOUT);
        let mut stream = accept_and_negotiate(&listener);
        assert!(self::read_request_header(&mut stream).is_some());
    }

    #[test]
    fn a_timeout_fails_the_call_and_resets_the_connection() {
        let channel = TestDispatcher::start();
        let (listener, to) = listen();
        channel.send_vote(to.clone(), 1, Duration::from_millis(300));
        let mut stream = accept_and_negotiate(&listener);
        channel.send_vote(to, 2, TIMEOUT);
        assert_eq!(channel.next_response(), (1, Err(CallError::TimedOut)));
        assert_eq!(channel.next_response(), (2, Err(CallError::Unreachable)));
        let error = stream.read_to_end(&mut Vec::new()).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
}
