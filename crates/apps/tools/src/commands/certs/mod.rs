//! `milena certs`: the certificates of nodes, and when they expire.

use std::path::Path;
use std::time::Duration;

use milena_cli::options::{COMMAND_CONFIG, HELP, OPTIONAL_BOOTSTRAP_SERVER, Spec};
use milena_cli::output::{self, Stop, err, out};
use milena_cli::{connect, settings};
use milena_client::{Client, certificates, now_millis};
use milena_config::{NodeConfig, SecurityProtocol};
use milena_tls::{Certificate, ClientTls};

use crate::shared::{issuers, listeners, pretty};

const DAY_SECONDS: i64 = 86_400;
/// The timeout for receiving a listener's certificates.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

pub const SPEC: Spec = Spec {
    about: "Shows the certificates that nodes use and when they expire. `milena certs server.properties` reads the files \
     of one node; `milena certs --bootstrap-server host:port` connects to each listener of each broker. The exit \
     status is 1 if a certificate or its CA has expired or cannot be read.",
    flags: &[HELP, OPTIONAL_BOOTSTRAP_SERVER, COMMAND_CONFIG],
};

/// The certificates of one listener, or the error.
struct ListenerCertificates {
    /// For example `1 CLIENTS localhost:9092`.
    listener: String,
    certificates: Result<Vec<Certificate>, String>,
}

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    output::finish(&SPEC, run(args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let found = match args {
        [path] if !path.starts_with('-') => from_file(path)?,
        _ => {
            let options = SPEC.parse(args)?;
            output::help_to_stdout(&options)?;
            options.reject_operands()?;
            if options.is_empty() {
                return Err(Stop::Usage(SPEC.about.into()));
            }
            let properties = connect::properties_with_servers(&options)?;
            let client = connect::open(&properties)?;
            let trusted = issuers::trusted_by_client(&properties);
            milena_cli::progress::run(from_cluster(client, &trusted))?
        }
    };
    Ok(report(&found, now_millis() / 1000))
}

/// The listeners of a properties file.
fn from_file(path: &str) -> Result<Vec<ListenerCertificates>, String> {
    let properties = settings::load(Path::new(path))?;
    let config = NodeConfig::from_properties(&properties);
    let (config, _) = config.map_err(|error| format!("{path}: {error}"))?;
    let found = listeners::certificates_from_config(&config).into_iter();
    let found = found.map(|(listener, certificates)| ListenerCertificates {
        listener: format!(
            "{} {}:{}",
            config.node_id(),
            listener.listener,
            listener.port
        ),
        certificates,
    });
    Ok(found.chain(client_and_ca_certificates(&config)).collect())
}

/// The certificate that a broker presents to controllers, and the CAs in its trust stores. Those often keep expired
/// CAs, which are left out unless the node's own certificate depends on them.
fn client_and_ca_certificates(config: &NodeConfig) -> Vec<ListenerCertificates> {
    let listener_names = config.listeners().iter().map(|l| &l.endpoint.listener);
    let controllers = config.controller_listener_names().first();
    let controllers = controllers.filter(|_| !config.is_controller());
    let mut found = Vec::new();
    for name in listener_names.chain(controllers) {
        let protocol = config.security_protocols().get(name);
        if !matches!(
            protocol,
            Some(SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
        ) {
            continue;
        }
        let keys = |key: &str| config.at_listener(name, key);
        let read = |path: &Path| std::fs::read(path);
        let mut add = |role: &str, certificates| {
            let listener = format!("{} {name} {role}", config.node_id());
            found.push(ListenerCertificates {
                listener,
                certificates,
            });
        };
        let own = ClientTls::new(&keys, &read).map_err(String::from);
        let own = own.map(|tls| tls.certificates().to_vec());
        let mut trusted = issuers::trusted(&keys);
        let needed = issuers::find(own.as_deref().unwrap_or_default(), &trusted);
        trusted.retain(|it| it.expires_at > now_millis() / 1000 || needed.contains(it));
        if Some(name) == controllers {
            add("shows", own);
        }
        add("trusts", Ok(trusted));
    }
    found
}

/// The listeners of every broker, with their issuers among `trusted`.
async fn from_cluster(
    mut client: Client,
    trusted: &[Certificate],
) -> Result<Vec<ListenerCertificates>, String> {
    let brokers = listeners::from_cluster(&mut client).await;
    let mut all = Vec::new();
    for (id, listeners) in brokers.map_err(|error| error.to_string())? {
        for listener in listeners.into_iter().filter(|listener| listener.has_tls) {
            let mut certificates = certificates(&listener.address, HANDSHAKE_TIMEOUT).await;
            if let Ok(chain) = &mut certificates {
                chain.extend(issuers::find(chain, trusted));
            }
            all.push(ListenerCertificates {
                listener: format!("{id} {} {}", listener.name, listener.address),
                certificates,
            });
        }
    }
    Ok(all)
}

/// Prints the certificates, and returns the exit status.
fn report(found: &[ListenerCertificates], now: i64) -> i32 {
    let mut rows = Vec::new();
    let mut status = 0;
    for ListenerCertificates {
        listener,
        certificates,
    } in found
    {
        match certificates {
            Ok(certificates) => {
                status |= i32::from(certificates.iter().any(|c| c.expires_at < now));
                rows.extend(certificates.iter().map(|c| row(listener, c, now)));
            }
            Err(reason) => {
                status = 1;
                err(format_args!("{listener}: {reason}\n"));
            }
        }
    }
    const HEAD: [&str; 6] = [
        "LISTENER",
        "DAYS LEFT",
        "END DATE",
        "SUBJECT",
        "ISSUER",
        "NAMES",
    ];
    match (rows.is_empty(), found.is_empty()) {
        (false, _) => out(pretty::table(&HEAD, &rows)),
        (true, true) => out("No listener uses TLS: there are no certificates.\n"),
        (true, false) => {}
    }
    status
}

fn row(listener: &str, certificate: &Certificate, now: i64) -> Vec<String> {
    let remaining = certificate.expires_at - now;
    let remaining = if remaining < 0 {
        "expired".into()
    } else {
        (remaining / DAY_SECONDS).to_string()
    };
    let names: Vec<&str> = certificate.names.iter().map(String::as_str).collect();
    vec![
        listener.to_owned(),
        remaining,
        certificate.end_date.clone(),
        certificate.subject.clone(),
        certificate.issuer.clone(),
        names.join(","),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_certificate_sets_the_exit_status() {
        let certificate = Certificate {
            subject: "CN=kafka".into(),
            issuer: "CN=ca".into(),
            names: ["DNS:a".to_owned()].into(),
            not_before: 0,
            expires_at: 10 * DAY_SECONDS,
            end_date: "1970-01-11".into(),
            has_supported_signature: true,
        };
        let found = |certificates| {
            [ListenerCertificates {
                listener: "1 SSL a:1".into(),
                certificates,
            }]
        };
        let good = found(Ok(vec![certificate.clone()]));
        assert_eq!(report(&good, 0), 0);
        assert_eq!(report(&good, 11 * DAY_SECONDS), 1);
        assert_eq!(report(&found(Err("it no longer exists".into())), 0), 1);
        assert_eq!(row("l", &certificate, DAY_SECONDS)[1], "9");
        assert_eq!(row("l", &certificate, 11 * DAY_SECONDS)[1], "expired");
    }
}
