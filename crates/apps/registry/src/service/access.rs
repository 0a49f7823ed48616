//! Who a client is and what it may do. The brokers decide both, on a connection with the client's own credentials.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use milena_base::{TOPIC_NAME_LENGTH_MAX, Timestamp};
use milena_client::{Client, ClientConfig, Error as KafkaError, Target, metadata_request};
use milena_protocol::{DescribeClusterRequest, Str};
use sha2::{Digest, Sha256};

use super::login::{Credentials, Login, has_expired};
use super::store::failure;
use super::topic;
use crate::rest::{Operation, Resource};
use crate::rules::{Error, Result};

/// A changed password takes effect after this time.
const LOGIN_LIFETIME: Duration = Duration::from_mins(1);
/// A changed ACL takes effect after this time.
const ACL_LIFETIME: Duration = Duration::from_secs(2);
const LOGINS_MAX: usize = 500;
/// The ACLs of this many topics are requested at once.
const TOPICS_PER_REQUEST: usize = 1000;
/// The name under which the cluster's permissions are kept. No topic has it.
pub const CLUSTER: &str = "";

pub type LoginFuture<'a> =
    Pin<Box<dyn Future<Output = std::result::Result<Login, KafkaError>> + 'a>>;

/// Connects the registry's clients to the cluster.
pub trait Users: Send + Sync {
    /// Whether a client needs credentials.
    fn has_users(&self) -> bool;

    /// False only if OAuth tokens are known to be rejected.
    fn has_tokens(&self) -> bool;

    /// False only if the cluster is known to have no authorizer.
    fn has_acls(&self) -> bool;

    /// Verifies the credentials of a client at `address`.
    fn log_in<'a>(
        &'a self,
        credentials: Option<&'a Credentials>,
        address: IpAddr,
    ) -> LoginFuture<'a>;
}

/// The hash of an `Authorization` header, and the client's address.
type LoginKey = ([u8; 32], IpAddr);

/// The recent logins.
pub struct Logins {
    users: Arc<dyn Users>,
    recent: Mutex<HashMap<LoginKey, (Instant, Arc<Access>)>>,
    unrestricted: Arc<Access>,
}

impl Logins {
    pub fn new(users: Arc<dyn Users>) -> Logins {
        Logins {
            users,
            recent: Mutex::default(),
            unrestricted: Arc::new(Access::new(None, None)),
        }
    }

    pub fn has_acls(&self) -> bool {
        self.users.has_acls()
    }

    pub fn has_users(&self) -> bool {
        self.users.has_users()
    }

    pub async fn authenticate(&self, header: Option<&str>, address: IpAddr) -> Result<Arc<Access>> {
        if !self.has_users() && !self.has_acls() {
            return Ok(self.unrestricted.clone());
        }
        let header = header.filter(|_| self.has_users()).unwrap_or_default();
        let key = (Sha256::digest(header).into(), address);
        let known = lock(&self.recent).get(&key).cloned();
        if let Some((at, access)) = known
            && at.elapsed() < LOGIN_LIFETIME
            && !has_expired(access.expires_at)
        {
            return Ok(access);
        }
        let credentials = Credentials::parse(header);
        if self.has_users() && credentials.is_none() {
            return Err(Error::Unauthenticated);
        }
        let login = match self.users.log_in(credentials.as_ref(), address).await {
            Err(KafkaError::Login { .. }) => return Err(Error::Unauthenticated),
            other => other.map_err(failure)?,
        };
        let access = Arc::new(Access {
            expires_at: login.expires_at,
            ..Access::new(login.user, self.has_acls().then_some(login.config))
        });
        let mut recent = lock(&self.recent);
        recent.retain(|_, (at, _)| at.elapsed() < LOGIN_LIFETIME);
        let oldest = recent
            .iter()
            .min_by_key(|(_, (at, _))| *at)
            .map(|(key, _)| *key);
        if let Some(oldest) = oldest.filter(|_| recent.len() >= LOGINS_MAX) {
            recent.remove(&oldest);
        }
        recent.insert(key, (Instant::now(), access.clone()));
        Ok(access)
    }
}

/// The authorized operations on resources, as Kafka's bit fields.
#[derive(Clone, Default)]
pub struct Permissions {
    is_unrestricted: bool,
    known: imbl::HashMap<String, i32>,
}

impl Permissions {
    /// Whether the operation is allowed. The error is the name to pass to [`Access::load`].
    pub fn allows<'a>(
        &self,
        operation: Operation,
        resource: Resource<'a>,
    ) -> std::result::Result<bool, &'a str> {
        let name = match resource {
            _ if self.is_unrestricted => return Ok(true),
            Resource::Topic(name) if name.len() > TOPIC_NAME_LENGTH_MAX => CLUSTER,
            Resource::Topic(name) => name,
            Resource::Cluster => CLUSTER,
        };
        let bit = match operation {
            Operation::Write if name != CLUSTER => 4,
            Operation::Write | Operation::Alter => 7,
            Operation::Describe => 8,
        };
        let operations = self.known.get(name).ok_or(name)?;
        Ok(operations & (1 << bit) != 0)
    }
}

/// One user at one address.
pub struct Access {
    /// `None` if the user is anonymous.
    pub user: Option<String>,
    expires_at: Option<Timestamp>,
    client: Option<tokio::sync::Mutex<Client>>,
    cached: Mutex<CachedPermissions>,
}

struct CachedPermissions {
    since: Instant,
    permissions: Permissions,
}

impl Access {
    /// Without a configuration, everything is allowed.
    pub fn new(user: Option<String>, config: Option<ClientConfig>) -> Access {
        let permissions = Permissions {
            is_unrestricted: config.is_none(),
            ..Permissions::default()
        };
        Access {
            user,
            expires_at: None,
            client: config.map(|it| topic::client(it).into()),
            cached: Mutex::new(CachedPermissions {
                since: Instant::now(),
                permissions,
            }),
        }
    }

    /// The permissions that were loaded recently.
    pub fn permissions(&self) -> Permissions {
        self.fresh().permissions.clone()
    }

    fn fresh(&self) -> MutexGuard<'_, CachedPermissions> {
        let mut cached = lock(&self.cached);
        if cached.since.elapsed() > ACL_LIFETIME {
            cached.since = Instant::now();
            cached.permissions.known.clear();
        }
        cached
    }

    /// Adds the permissions on these resources to `permissions` and to the cache.
    pub async fn load(&self, names: BTreeSet<String>, permissions: &mut Permissions) -> Result<()> {
        let Some(client) = &self.client else {
            return Ok(());
        };
        let mut client = client.lock().await;
        let cached = self.permissions().known;
        let mut found = Vec::new();
        let mut topics = Vec::new();
        for name in &names {
            if let Some(operations) = cached.get(name) {
                permissions.known.insert(name.clone(), *operations);
            } else if name == CLUSTER {
                found.push((name.clone(), cluster_operations(&mut client).await?));
            } else {
                topics.push(name.as_str());
            }
        }
        for chunk in topics.chunks(TOPICS_PER_REQUEST) {
            found.extend(topic_operations(&mut client, chunk).await?);
        }
        self.fresh().permissions.known.extend(found.iter().cloned());
        permissions.known.extend(found);
        // A resource that the broker did not mention is denied.
        for name in names {
            permissions.known.entry(name).or_insert(0);
        }
        Ok(())
    }
}

async fn cluster_operations(client: &mut Client) -> Result<i32> {
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let response = client.call("describeCluster", Target::Any, &request).await;
    Ok(response.map_err(denial)?.cluster_authorized_operations)
}

async fn topic_operations(client: &mut Client, names: &[&str]) -> Result<Vec<(String, i32)>> {
    let names = Vec::from_iter(names.iter().map(|name| Str::copy(name)));
    let mut request = metadata_request(Some(&names));
    request.include_topic_authorized_operations = true;
    let response = client.call("metadata", Target::Any, &request).await;
    let topics = response.map_err(denial)?.topics.into_iter();
    let operations =
        topics.filter_map(|it| Some((it.name?.to_string(), it.topic_authorized_operations)));
    Ok(operations.collect())
}

fn denial(error: KafkaError) -> Error {
    match error {
        KafkaError::Login { .. } => Error::Unauthenticated,
        other => failure(other),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
