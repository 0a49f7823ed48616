//! Share sessions: the partitions that a member fetches from this broker, and its connection. A session ends when its
//! connection closes, and the member's records are then released. Other connections cannot fetch with it, so a late fetch on
//! an abandoned connection does not affect the session that the member has begun since.
//!
//! A request names only the partitions that it adds or removes. Its *epoch* numbers the requests of a session, so a
//! lost or repeated one is detected: 0 begins a session, each further request has the next number, and −1 ends it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use milena_base::{BytePool, ErrorCode, HeldBytes, Standing, TopicIdPartition};
use milena_protocol::Str;

use crate::events::reply::ConnectionId;

/// The epoch of a request that begins a session.
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// The epoch of a request that ends it.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// The most partitions of one session. They need not exist, because this broker's metadata may lag.
const SESSION_PARTITIONS_MAX: usize = 100_000;
/// The memory of a session without its names and partitions.
const SESSION_BYTES: usize = 512;
/// The memory of a partition, in the session and in its waiting fetch.
const PARTITION_BYTES: usize = 64;

/// A member of a share group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub group: Str,
    pub id: Str,
    /// Part of the key, so that a principal cannot use the session of another.
    pub principal: Str,
}

impl Member {
    fn session_bytes(&self, partitions: usize) -> usize {
        let name_bytes = self.group.len() + self.id.len() + self.principal.len();
        SESSION_BYTES + name_bytes + partitions * PARTITION_BYTES
    }
}

struct Session {
    /// The epoch that the next request must have.
    epoch: i32,
    /// In the order in which they were added.
    partitions: Vec<TopicIdPartition>,
    /// The number of fetches that could acquire records, by which the partitions take turns. The epoch would skip
    /// turns, because acknowledgements advance it too (KAFKA-21344).
    turns: usize,
    connection: ConnectionId,
    held_bytes: HeldBytes,
}

#[derive(Default)]
struct SessionTable {
    sessions: BTreeMap<Member, Session>,
    by_connection: BTreeSet<(ConnectionId, Member)>,
    /// The members whose connection has closed. Their sessions end on another thread, which a new session can overtake,
    /// so they no longer count toward the limit.
    disconnected: BTreeSet<Member>,
}

impl SessionTable {
    fn end_session(&mut self, member: &Member) -> Option<Session> {
        let session = self.sessions.remove(member)?;
        self.by_connection
            .remove(&(session.connection, member.clone()));
        self.disconnected.remove(member);
        Some(session)
    }

    fn members_of(&self, connection: ConnectionId) -> Vec<Member> {
        let lower_bound = Member {
            group: Str::EMPTY,
            id: Str::EMPTY,
            principal: Str::EMPTY,
        };
        let entries = self.by_connection.range((connection, lower_bound)..);
        entries
            .take_while(|(id, _)| *id == connection)
            .map(|(_, member)| member.clone())
            .collect()
    }

    fn find(
        &mut self,
        member: &Member,
        connection: ConnectionId,
    ) -> Result<&mut Session, ErrorCode> {
        let session = self.sessions.get_mut(member);
        let session = session.filter(|session| session.connection == connection);
        session.ok_or(ErrorCode::ShareSessionNotFound)
    }
}

impl Session {
    fn advance_epoch(&mut self, epoch: i32) -> Result<(), ErrorCode> {
        if self.epoch != epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        self.epoch = match epoch {
            i32::MAX => 1,
            epoch => epoch + 1,
        };
        Ok(())
    }
}

/// All share sessions of this broker.
pub(crate) struct Sessions {
    table: Mutex<SessionTable>,
    /// `group.share.max.share.sessions`.
    sessions_max: usize,
    pool: BytePool,
}

/// What a fetch changes in its session.
pub(crate) struct SessionUpdate<'a> {
    pub epoch: i32,
    pub added: &'a [TopicIdPartition],
    pub forgotten: &'a [TopicIdPartition],
    pub connection: ConnectionId,
    /// False if the fetch only acknowledges records or renews locks.
    pub requests_records: bool,
}

impl SessionUpdate<'_> {
    /// The partitions of a session after this change. Fails if additions make them too many, since a client could
    /// otherwise accumulate invented partitions without limit.
    ///
    /// A removal wins over an addition. A request names a partition in the same way to add it and to acknowledge its
    /// records, and a member that leaves a partition sends its last acknowledgements together with the removal.
    fn apply(&self, before: &[TopicIdPartition]) -> Result<Vec<TopicIdPartition>, ErrorCode> {
        // As in Kafka, the request that begins a session removes nothing.
        let removed: BTreeSet<_> = match self.epoch {
            INITIAL_EPOCH => BTreeSet::new(),
            _ => self.forgotten.iter().collect(),
        };
        let is_kept = |id: &&TopicIdPartition| !removed.contains(id);
        let mut partitions = Vec::from_iter(before.iter().filter(is_kept).copied());

        let mut seen: BTreeSet<_> = partitions.iter().copied().collect();
        let added = self.added.iter().filter(is_kept);
        for id in added.filter(|id| seen.insert(**id)) {
            if partitions.len() >= SESSION_PARTITIONS_MAX {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            partitions.push(*id);
        }
        Ok(partitions)
    }
}

impl Sessions {
    pub fn new(sessions_max: usize, pool: BytePool) -> Sessions {
        Sessions {
            table: Mutex::default(),
            sessions_max,
            pool,
        }
    }

    fn table(&self) -> MutexGuard<'_, SessionTable> {
        self.table.lock().expect("no panic while held")
    }

    /// Updates the session and returns all its partitions, rotated for fairness. A final fetch gets none.
    pub fn apply_fetch(
        &self,
        member: &Member,
        change: &SessionUpdate<'_>,
    ) -> Result<Vec<TopicIdPartition>, ErrorCode> {
        let mut table = self.table();
        match change.epoch {
            FINAL_EPOCH => return table.find(member, change.connection).map(|_| Vec::new()),
            INITIAL_EPOCH => {
                let standing = Standing::established_if(table.sessions.contains_key(member));
                table.end_session(member);
                if table.sessions.len() - table.disconnected.len() >= self.sessions_max {
                    return Err(ErrorCode::ShareSessionLimitReached);
                }

                let bytes = member.session_bytes(change.added.len());
                if !self.pool.admit(bytes, standing) {
                    return Err(ErrorCode::ShareSessionLimitReached);
                }
                let held_bytes = self.pool.hold(bytes);
                let connection = change.connection;
                table.by_connection.insert((connection, member.clone()));
                let session = Session {
                    epoch: INITIAL_EPOCH,
                    partitions: Vec::new(),
                    turns: 0,
                    connection,
                    held_bytes: held_bytes.held_by(&member.group),
                };
                table.sessions.insert(member.clone(), session);
            }
            _ => {}
        }

        let session = table.find(member, change.connection)?;
        session.advance_epoch(change.epoch)?;
        if !change.added.is_empty() || !change.forgotten.is_empty() {
            let partitions = change.apply(&session.partitions)?;
            if !session
                .held_bytes
                .try_resize(member.session_bytes(partitions.len()))
            {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            session.partitions = partitions;
        }

        // A fetch stops once it has enough records, so each one starts with another partition.
        let mut rotated = session.partitions.clone();
        if !rotated.is_empty() {
            let first = session.turns % rotated.len();
            rotated.rotate_left(first);
        }
        session.turns += usize::from(change.requests_records);
        Ok(rotated)
    }

    /// Advances the session for a ShareAcknowledge request. It may come from any connection, because franz-go up to
    /// 1.22.0 sends it on another one than its fetches.
    pub fn acknowledge(&self, member: &Member, epoch: i32) -> Result<(), ErrorCode> {
        let mut table = self.table();
        let session = table.sessions.get_mut(member);
        match (epoch, session) {
            (INITIAL_EPOCH, _) => Err(ErrorCode::InvalidShareSessionEpoch),
            (_, None) => Err(ErrorCode::ShareSessionNotFound),
            (FINAL_EPOCH, Some(_)) => Ok(()),
            (epoch, Some(session)) => session.advance_epoch(epoch),
        }
    }

    /// Whether the member still fetches over this connection. If not, a response would not reach it.
    pub fn is_connected(&self, member: &Member, connection: ConnectionId) -> bool {
        let table = self.table();
        let session = table.sessions.get(member);
        session.is_some_and(|session| session.connection == connection)
    }

    /// Ends a session. Returns whether its group has other sessions here, or `None` if there was no such session.
    pub fn end_session(&self, member: &Member) -> Option<bool> {
        let mut table = self.table();
        table.end_session(member)?;
        let first = Member {
            group: member.group.clone(),
            id: Str::EMPTY,
            principal: Str::EMPTY,
        };
        let mut others = table.sessions.range(first..);
        Some(
            others
                .next()
                .is_some_and(|(next, _)| next.group == member.group),
        )
    }

    /// The number of sessions and the total number of their partitions.
    pub fn counts(&self) -> (usize, usize) {
        let table = self.table();
        let partitions = table.sessions.values().map(|s| s.partitions.len());
        (table.sessions.len(), partitions.sum())
    }

    /// The members that fetch over a connection.
    pub fn members_of(&self, connection: ConnectionId) -> Vec<Member> {
        self.table().members_of(connection)
    }

    /// Makes room for new sessions in place of those of a closed connection. Returns whether it had any.
    pub fn on_disconnect(&self, connection: ConnectionId) -> bool {
        let mut table = self.table();
        let members = table.members_of(connection);
        let has_sessions = !members.is_empty();
        table.disconnected.extend(members);
        has_sessions
    }
}

#[cfg(test)]
mod tests {
    use milena_base::Uuid;

    use super::*;

    const CONNECTION: ConnectionId = ConnectionId(2);

    fn member(id: &str) -> Member {
        Member {
            group: Str::copy("g"),
            id: Str::copy(id),
            principal: Str::EMPTY,
        }
    }

    fn session_update(epoch: i32, added: &[TopicIdPartition]) -> SessionUpdate<'_> {
        SessionUpdate {
            epoch,
            added,
            forgotten: &[],
            connection: CONNECTION,
            requests_records: true,
        }
    }

    #[test]
    fn partitions_take_turns_whatever_is_sent_between_the_fetches() {
        let sessions = Sessions::new(1, BytePool::new(u64::MAX));
        let a = member("a");
        let ids = [0, 1, 2].map(|index| TopicIdPartition::new(Uuid::ONE, index));
        let first_partitions = [0, 3, 6, 9].map(|epoch| {
            let fetched = sessions.apply_fetch(&a, &session_update(epoch, &ids));
            sessions.acknowledge(&a, epoch + 1).unwrap();
            let renewal = SessionUpdate {
                requests_records: false,
                ..session_update(epoch + 2, &[])
            };
            sessions.apply_fetch(&a, &renewal).unwrap();
            fetched.unwrap()[0].partition
        });
        assert_eq!(first_partitions, [0, 1, 2, 0]);
    }

    #[test]
    fn a_closed_connection_makes_room_before_its_session_ends() {
        let sessions = Sessions::new(1, BytePool::new(u64::MAX));
        let fetch = |id, epoch, connection| {
            let update = SessionUpdate {
                connection: ConnectionId(connection),
                ..session_update(epoch, &[])
            };
            sessions.apply_fetch(&member(id), &update).err()
        };
        let refused = Some(ErrorCode::ShareSessionLimitReached);
        assert_eq!(fetch("a", 0, 1), None);
        assert_eq!(fetch("b", 0, 2), refused);

        // A member that begins a session on another connection counts again.
        assert!(sessions.on_disconnect(ConnectionId(1)));
        assert_eq!(fetch("a", 0, 3), None);
        assert_eq!(fetch("b", 0, 2), refused);

        assert!(sessions.on_disconnect(ConnectionId(3)));
        assert_eq!(fetch("b", 0, 2), None);
        assert_eq!(fetch("c", 0, 4), refused);
        sessions.end_session(&member("a"));
        assert_eq!(fetch("c", 0, 4), refused);
    }

    #[test]
    fn a_fetch_on_another_connection_neither_continues_nor_ends_a_session() {
        let sessions = Sessions::new(1, BytePool::new(u64::MAX));
        let a = member("a");
        sessions.apply_fetch(&a, &session_update(0, &[])).unwrap();
        let connection = ConnectionId(1);
        let not_found = Some(ErrorCode::ShareSessionNotFound);
        for epoch in [1, FINAL_EPOCH] {
            let update = SessionUpdate {
                connection,
                ..session_update(epoch, &[])
            };
            assert_eq!(sessions.apply_fetch(&a, &update).err(), not_found);
        }
        assert_eq!(sessions.acknowledge(&a, 1), Ok(()));
    }

    #[test]
    fn a_new_session_is_refused_before_an_existing_one() {
        let pool = BytePool::new(100_000);
        let sessions = Sessions::new(10, pool.clone());
        let fetch = |id| sessions.apply_fetch(&member(id), &session_update(0, &[]));
        fetch("a").unwrap();
        let _others = pool.hold(90_000);
        assert_eq!(fetch("b"), Err(ErrorCode::ShareSessionLimitReached));
        assert_eq!(fetch("a"), Ok(Vec::new()));
    }

    #[test]
    fn sessions_share_their_memory() {
        let pool = BytePool::new(100_000);
        let sessions = Sessions::new(10, pool.clone());
        let ids = Vec::from_iter((0..1000).map(|index| TopicIdPartition::new(Uuid::ONE, index)));
        let fetch = |id, epoch, added| {
            sessions
                .apply_fetch(&member(id), &session_update(epoch, added))
                .err()
        };
        let refused = Some(ErrorCode::ShareSessionLimitReached);
        assert_eq!(fetch("large", 0, &ids), None);
        assert_eq!(fetch("second", 0, &ids), refused);
        assert_eq!(fetch("small", 0, &ids[..10]), None);
        assert_eq!(fetch("small", 1, &ids), refused);
        assert_eq!(fetch("large", 1, &ids), None);

        sessions.end_session(&member("large"));
        sessions.end_session(&member("small"));
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    fn a_session_cannot_grow_without_limit() {
        let sessions = Sessions::new(1, BytePool::new(u64::MAX));
        let a = member("a");
        let limit = SESSION_PARTITIONS_MAX;
        let id = |index| TopicIdPartition::new(Uuid::ONE, index as i32);
        let ids: Vec<_> = (0..=limit).map(id).collect();
        let count = |epoch, add| {
            sessions
                .apply_fetch(&a, &session_update(epoch, add))
                .map(|all| all.len())
        };
        assert_eq!(count(0, &ids[..limit]), Ok(limit));
        assert_eq!(count(1, &ids[..1]), Ok(limit));
        assert_eq!(
            count(2, &ids[limit..]),
            Err(ErrorCode::ShareSessionLimitReached)
        );
        assert_eq!(sessions.counts(), (1, limit));
        assert_eq!(count(0, &ids[limit..]), Ok(1));
    }

    #[test]
    fn a_session_advances_epoch_by_epoch_and_ends_with_its_connection() {
        let sessions = Sessions::new(2, BytePool::new(u64::MAX));
        let [partition_0, partition_1] =
            [0, 1].map(|index| TopicIdPartition::new(Uuid::ONE, index));
        let [a, b, c] = ["a", "b", "c"].map(member);
        let fetch =
            |member, epoch, add: &[_]| sessions.apply_fetch(member, &session_update(epoch, add));
        assert_eq!(fetch(&a, 1, &[]), Err(ErrorCode::ShareSessionNotFound));
        assert_eq!(fetch(&a, 0, &[partition_0]), Ok(vec![partition_0]));
        assert_eq!(
            fetch(&a, 1, &[partition_1]),
            Ok(vec![partition_1, partition_0])
        );
        assert_eq!(fetch(&a, 1, &[]), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(sessions.acknowledge(&a, 2), Ok(()));
        assert_eq!(fetch(&a, 3, &[]), Ok(vec![partition_0, partition_1]));
        assert_eq!(
            sessions.acknowledge(&a, 0),
            Err(ErrorCode::InvalidShareSessionEpoch)
        );

        assert_eq!(fetch(&b, 0, &[]), Ok(vec![]));
        let third = fetch(&c, 0, &[]);
        assert_eq!(third, Err(ErrorCode::ShareSessionLimitReached));
        assert_eq!(sessions.members_of(CONNECTION), [a.clone(), b.clone()]);
        assert_eq!(fetch(&a, FINAL_EPOCH, &[]), Ok(vec![]));
        assert_eq!(
            (sessions.end_session(&a), sessions.end_session(&b)),
            (Some(true), Some(false))
        );
        assert_eq!(sessions.end_session(&b), None);
        assert!(sessions.members_of(CONNECTION).is_empty());
    }
}
