//! Checks that a controller in ZooKeeper's list responds, before a new node formats its disk for that cluster.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode};
use milena_broker::peers::PeerChannel;
use milena_config::{NodeConfig, Properties};
use milena_connection::call;
use milena_protocol::{ApiKey, ApiVersionsRequest};
use milena_tls::ClientTls;
use milena_zk_migration::{ControllerProbe, NodeSettings, ZooKeeperStart};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsConnector;

use crate::tls::certificates::Certificates;
use crate::tls::handshake::describe_handshake_error;

/// The ZooKeeper session is not served meanwhile, so the probes of several nodes must fit into its timeout.
const TIMEOUT: Duration = Duration::from_secs(2);

/// ApiVersions needs no login, so the probe works before the node has any metadata.
pub(super) fn controller_probe(start: &ZooKeeperStart) -> ControllerProbe {
    let start = start.clone();
    let tls = std::cell::LazyCell::new(move || client_tls(&start));
    Rc::new(move |cluster_id, node_id: BrokerId, host, port| {
        let request = ApiVersionsRequest {
            client_software_name: "milena".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            cluster_id: Some(cluster_id.to_owned().into()),
            node_id: node_id.0,
            ..ApiVersionsRequest::default()
        };
        let tls = Result::clone(&tls)?;
        run(probe(&request, host, port, tls)).map_err(|error| error.to_string())
    })
}

fn client_tls(start: &ZooKeeperStart) -> Result<Option<Arc<ClientTls>>, String> {
    let properties = start.node_properties(&NodeSettings::default());
    let (config, _) = NodeConfig::from_properties(&properties).map_err(|it| it.to_string())?;
    let certificates = Certificates::read(&config, Properties::default());
    let certificates = certificates.map_err(|error| error.to_string())?;
    Ok(certificates.for_peer(PeerChannel::Quorum))
}

fn run(probe: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let result = runtime.block_on(async { tokio::time::timeout(TIMEOUT, probe).await });
    // A lookup of the host name may still be blocked.
    runtime.shutdown_background();
    result?
}

async fn probe(
    request: &ApiVersionsRequest,
    host: &str,
    port: u16,
    tls: Option<Arc<ClientTls>>,
) -> io::Result<()> {
    let stream = milena_http_client::connect_tcp(host, port, Duration::MAX).await?;
    let Some(tls) = tls else {
        return exchange(stream, request).await;
    };
    let name = ClientTls::server_name(host).map_err(io::Error::other)?;
    let stream = TlsConnector::from(tls.config()).connect(name, stream).await;
    let stream = stream.map_err(|error| io::Error::other(describe_handshake_error(&error)))?;
    exchange(stream, request).await
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &ApiVersionsRequest,
) -> io::Result<()> {
    let version = ApiKey::ApiVersions.max_version();
    let frame = call::encode(request, version, 0, None).map_err(io::Error::other)?;
    stream.write_all(&frame).await?;
    stream.flush().await?;
    let _length = stream.read_i32().await?;
    let correlation_id = stream.read_i32().await?;
    if correlation_id == 0 && stream.read_i16().await? == ErrorCode::None.code() {
        Ok(())
    } else {
        Err(io::Error::other("another node has this address"))
    }
}
