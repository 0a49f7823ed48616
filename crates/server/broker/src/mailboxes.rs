//! The table of all mailboxes. The variants of `Action`, the fields of `start::Parts`, the threads of `node` and the
//! slots of the simulator are generated from it, so an action reaches its mailbox through a plain `match`.
//!
//! To add a mailbox, implement `Mailbox`, export the type and its event type from `lib.rs`, and append an entry.

/// Invokes the macro `$consumer` with one entry for each mailbox. An entry begins with the mailbox's field in
/// `start::Parts` and its type, followed by:
///
/// - `action`: its variant of `Action`, and its event type.
/// - `thread`: the name of its thread.
/// - `runs`: how `node` runs it.
///   - `Dedicated`: only its own thread steps it.
///   - `Shared`: network threads also step it, for quick events.
///   - `Fetcher`, `BackgroundFetcher`: it shares a thread with the connections of its lane. The latter has a lower
///     priority.
///   - `Last`: like `Dedicated`, but it starts after the others and stops after the logs are closed.
///   - `DedicatedShards`, `SharedShards`, `FetcherShards`, `BackgroundFetcherShards`: its type is a `Sharded`, and each
///     shard runs in that way on a thread of its own.
/// - `stop`: the event that finishes it.
/// - `new`: creates it from a `start::parts::Context`. This is omitted for the mailboxes that `start` creates itself.
///
/// The order determines the simulator's slots and the seeds that `new` draws, so new entries go at the end.
#[macro_export]
macro_rules! each_mailbox {
    ($consumer:ident) => {
        $consumer! {
            quorum: $crate::Quorum {
                action: Quorum($crate::QuorumEvent),
                thread: "quorum",
                runs: Last,
                stop: $crate::QuorumEvent::Stop,
            }
            publisher: $crate::Publisher {
                action: Metadata($crate::MetadataEvent),
                thread: "metadata",
                runs: Dedicated,
                stop: $crate::MetadataEvent::Stop,
            }
            groups: $crate::Sharded<$crate::Groups> {
                action: Groups($crate::CoordinatorEvent<$crate::GroupsKind>),
                thread: "groups",
                runs: SharedShards,
                stop: $crate::CoordinatorEvent::Stop,
            }
            lifecycle: $crate::Lifecycle {
                action: Lifecycle($crate::LifecycleEvent),
                thread: "lifecycle",
                runs: Dedicated,
                stop: $crate::LifecycleEvent::Terminate,
            }
            to_controller: $crate::ToController {
                action: ToController($crate::ToControllerEvent),
                thread: "to-controller",
                runs: Dedicated,
                stop: $crate::ToControllerEvent::Stop,
                new: |s| $crate::ToController::new(s.broker.clone()),
            }
            housekeeper: $crate::Housekeeper {
                action: Housekeeping($crate::HousekeepingTask),
                thread: "housekeeping",
                runs: Dedicated,
                stop: $crate::HousekeepingTask::Stop,
                new: |s| $crate::Housekeeper::new(s.broker.clone(), s.now),
            }
            followers: $crate::Sharded<$crate::Followers> {
                action: Followers($crate::FollowersEvent),
                thread: "followers",
                runs: FetcherShards,
                stop: $crate::FollowersEvent::Stop,
                new: |s| $crate::Followers::sharded(&s.broker),
            }
            insync: $crate::InSync {
                action: InSync($crate::InSyncEvent),
                thread: "insync",
                runs: Dedicated,
                stop: $crate::InSyncEvent::Stop,
                new: |s| $crate::InSync::new(s.broker.clone(), s.now),
            }
            transactions: $crate::Transactions {
                action: Transactions($crate::CoordinatorEvent<$crate::TxnKind>),
                thread: "transactions",
                runs: Shared,
                stop: $crate::CoordinatorEvent::Stop,
            }
            cleaner: $crate::Sharded<$crate::Cleaner> {
                action: Cleaner($crate::CleanerEvent),
                thread: "cleaner",
                runs: DedicatedShards,
                stop: $crate::CleanerEvent::Stop,
                new: |s| $crate::Cleaner::sharded(&s.broker, s.prng.fork(), s.now),
            }
            moves: $crate::Moves {
                action: Moves($crate::MovesEvent),
                thread: "moves",
                runs: Dedicated,
                stop: $crate::MovesEvent::Stop,
                new: |s| $crate::Moves::new(s.broker.partitions.clone(), s.prng.fork()),
            }
            catch_up: $crate::Sharded<$crate::CatchUp> {
                action: CatchUp($crate::CatchUpEvent),
                thread: "catch-up",
                runs: BackgroundFetcherShards,
                stop: $crate::CatchUpEvent::Stop,
                new: |s| $crate::CatchUp::sharded(&s.broker),
            }
            share_states: $crate::ShareStates {
                action: ShareState($crate::CoordinatorEvent<$crate::ShareStateKind>),
                thread: "share-state",
                runs: Shared,
                stop: $crate::CoordinatorEvent::Stop,
            }
            lag_sampler: $crate::LagSampler {
                action: Survey($crate::SurveyEvent),
                thread: "survey",
                runs: Dedicated,
                stop: $crate::SurveyEvent::Stop,
                new: |s| $crate::LagSampler::new(s.broker.clone()),
            }
            tiering: $crate::Tiering {
                action: Tiering($crate::TieringEvent),
                thread: "tiering",
                runs: Dedicated,
                stop: $crate::TieringEvent::Stop,
                new: |s| $crate::Tiering::new(s.broker.clone(), s.prng.fork()),
            }
        }
    };
}
pub(crate) use each_mailbox;
