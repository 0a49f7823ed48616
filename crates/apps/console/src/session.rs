//! Login sessions. They are kept in memory, so a restart logs everyone out.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use milena_base::Timestamp;
use milena_client::{ClientConfig, Forwarding};
use milena_registry::service::{Credentials, Login, has_expired};
use milena_web::Secret;

use crate::memory::ConsoleMemory;
use crate::random;
use crate::schemas::SchemaSource;
use crate::submissions::Submissions;

/// A session expires after this idle time, and at the latest after `SESSION_AGE_MAX`.
const IDLE_TIMEOUT: Duration = Duration::from_hours(1);
const SESSION_AGE_MAX: Duration = Duration::from_hours(12);
/// Beyond this limit, the least recently used session is evicted.
const SESSIONS_MAX: usize = 200;
/// The limit for notices that have not been shown yet.
const NOTICES_MAX: usize = 20;
/// The number of records that are remembered as sent again.
const COPIES_MAX: usize = 100;

/// When the operations that the user may perform on the cluster were requested, and the result.
type ClusterOperations = Option<(Instant, Option<i32>)>;

/// A user at a browser.
#[derive(Clone)]
pub struct Session {
    /// The user's name; `None` if the cluster has no users.
    pub user: Option<String>,
    /// Set when the user logs out or the session expires. Responses that are still streaming check it.
    is_closed: Arc<AtomicBool>,
    /// The session ends with the user's OAuth token.
    token_expires_at: Option<Timestamp>,
    /// The client configuration, including the user's credentials.
    pub config: ClientConfig,
    /// The same credentials as an HTTP header, for a schema registry that forwards a change to another node.
    pub authorization: Option<String>,
    /// The address of the current request.
    pub browser_ip: IpAddr,
    /// This node's schema registry, if it has one.
    pub schemas: Option<SchemaSource>,
    /// The pool that all sessions share.
    pub memory: ConsoleMemory,
    /// The token in each of the session's forms, which other sites cannot know.
    pub form_token: String,
    /// Whether the user logged in and can therefore log out.
    pub can_log_out: bool,
    /// Notices for the next page, by the key in its query.
    notices: Arc<Mutex<VecDeque<(String, String)>>>,
    submissions: Arc<Mutex<Submissions>>,
    /// A hash of the record and the target of each of the latest copies.
    copies: Arc<Mutex<VecDeque<u64>>>,
    cluster_operations: Arc<Mutex<ClusterOperations>>,
}

impl Session {
    pub fn new(
        login: Login,
        credentials: Option<&Credentials>,
        can_log_out: bool,
        memory: ConsoleMemory,
    ) -> io::Result<Arc<Session>> {
        Ok(Arc::new(Session {
            user: login.user,
            authorization: credentials.map(Credentials::to_header),
            is_closed: Arc::default(),
            token_expires_at: login.expires_at,
            config: login.config,
            browser_ip: Ipv4Addr::UNSPECIFIED.into(),
            schemas: None,
            memory,
            form_token: random::token()?,
            can_log_out,
            notices: Arc::default(),
            submissions: Arc::default(),
            copies: Arc::default(),
            cluster_operations: Arc::default(),
        }))
    }

    /// Returns the session for one request. A browser's address can change while it is logged in.
    pub fn with_forwarding(
        &self,
        browser_ip: IpAddr,
        forwarding: Forwarding,
        schemas: Option<SchemaSource>,
    ) -> Arc<Session> {
        let mut session = self.clone();
        session.config.forwarding = Some(forwarding);
        session.browser_ip = browser_ip;
        session.schemas = schemas;
        Arc::new(session)
    }

    /// Stores a notice for the next page, and returns its key.
    pub fn add_notice(&self, notice: String) -> String {
        let mut notices = lock(&self.notices);
        let key = random::seed().unwrap_or_default().to_string();
        notices.push_back((key.clone(), notice));
        if notices.len() > NOTICES_MAX {
            notices.pop_front();
        }
        key
    }

    pub fn submissions(&self) -> MutexGuard<'_, Submissions> {
        lock(&self.submissions)
    }

    pub fn cluster_operations(&self) -> MutexGuard<'_, ClusterOperations> {
        lock(&self.cluster_operations)
    }

    /// How often this session has sent a record again. `copy` is a hash of the record and the target.
    pub fn copy_count(&self, copy: u64) -> usize {
        lock(&self.copies).iter().filter(|it| **it == copy).count()
    }

    pub fn add_copy(&self, copy: u64) {
        let mut copies = lock(&self.copies);
        copies.push_back(copy);
        if copies.len() > COPIES_MAX {
            copies.pop_front();
        }
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire) || has_expired(self.token_expires_at)
    }

    /// Removes and returns a notice.
    pub fn take_notice(&self, key: &str) -> Option<String> {
        let mut notices = lock(&self.notices);
        let index = notices
            .iter()
            .position(|(notice_key, _)| notice_key == key)?;
        notices.remove(index).map(|(_, notice)| notice)
    }
}

struct OpenSession {
    /// The value of the browser's cookie.
    id: Secret,
    session: Arc<Session>,
    created_at: Instant,
    last_used_at: Instant,
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        self.session.is_closed.store(true, Ordering::Release);
    }
}

pub struct Sessions {
    /// The login token, if the cluster has no users.
    token: Option<Secret>,
    open: Mutex<Vec<OpenSession>>,
}

impl Sessions {
    pub fn new(token: Option<&str>) -> Sessions {
        Sessions {
            token: token.map(Secret::new),
            open: Mutex::default(),
        }
    }

    /// Whether the login requires a token instead of a user.
    pub fn requires_token(&self) -> bool {
        self.token.is_some()
    }

    pub fn accepts_token(&self, token: &str) -> bool {
        self.token
            .as_ref()
            .is_some_and(|expected| expected.matches(token))
    }

    /// Opens a session, and returns the value of its cookie.
    pub fn open_session(&self, session: Arc<Session>) -> io::Result<String> {
        let id = random::token()?;
        let now = Instant::now();
        let mut open = self.unexpired_sessions();
        if open.len() >= SESSIONS_MAX
            && let Some(index) = (0..open.len()).min_by_key(|index| open[*index].last_used_at)
        {
            open.swap_remove(index);
        }
        open.push(OpenSession {
            id: Secret::new(&id),
            session,
            created_at: now,
            last_used_at: now,
        });
        Ok(id)
    }

    pub fn find(&self, id: &str) -> Option<Arc<Session>> {
        let mut open = self.unexpired_sessions();
        let entry = open.iter_mut().find(|open| open.id.matches(id))?;
        entry.last_used_at = Instant::now();
        Some(entry.session.clone())
    }

    pub fn close_session(&self, id: &str) {
        self.unexpired_sessions()
            .retain(|open| !open.id.matches(id));
    }

    /// The sessions that have not expired.
    fn unexpired_sessions(&self) -> MutexGuard<'_, Vec<OpenSession>> {
        let mut open = lock(&self.open);
        open.retain(|open| {
            open.last_used_at.elapsed() < IDLE_TIMEOUT
                && open.created_at.elapsed() < SESSION_AGE_MAX
                && !open.session.is_closed()
        });
        open
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
