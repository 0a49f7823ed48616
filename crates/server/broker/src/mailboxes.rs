//! The table of all mailboxes. The variants of `Action`, the fields of `start::Parts`, the threads of `node` and the
//! slots of the simulator are generated from it, so an action reaches its mailbox through a plain `match`.
//!
//! To add a mailbox, implement `Mailbox`, export the type and its event type from `mailbox` in `lib.rs`, and append an
//! entry.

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
            quorum: $crate::mailbox::Quorum {
                action: Quorum($crate::mailbox::QuorumEvent),
                thread: "quorum",
                runs: Last,
                stop: $crate::mailbox::QuorumEvent::Stop,
            }
            publisher: $crate::mailbox::Publisher {
                action: Metadata($crate::mailbox::MetadataEvent),
                thread: "metadata",
                runs: Dedicated,
                stop: $crate::mailbox::MetadataEvent::Stop,
            }
            groups: $crate::mailbox::Sharded<$crate::mailbox::Groups> {
                action: Groups($crate::mailbox::CoordinatorEvent<$crate::mailbox::GroupsKind>),
                thread: "groups",
                runs: SharedShards,
                stop: $crate::mailbox::CoordinatorEvent::Stop,
            }
            lifecycle: $crate::mailbox::Lifecycle {
                action: Lifecycle($crate::mailbox::LifecycleEvent),
                thread: "lifecycle",
                runs: Dedicated,
                stop: $crate::mailbox::LifecycleEvent::Terminate,
            }
            to_controller: $crate::mailbox::ToController {
                action: ToController($crate::mailbox::ToControllerEvent),
                thread: "to-controller",
                runs: Dedicated,
                stop: $crate::mailbox::ToControllerEvent::Stop,
                new: |s| $crate::mailbox::ToController::new(s.broker.clone()),
            }
            housekeeper: $crate::mailbox::Sharded<$crate::mailbox::Housekeeper> {
                action: Housekeeping($crate::mailbox::HousekeepingTask),
                thread: "housekeeping",
                runs: DedicatedShards,
                stop: $crate::mailbox::HousekeepingTask::Stop,
                new: |s| $crate::mailbox::Housekeeper::sharded(&s.broker, s.now),
            }
            followers: $crate::mailbox::Sharded<$crate::mailbox::Followers> {
                action: Followers($crate::mailbox::FollowersEvent),
                thread: "followers",
                runs: FetcherShards,
                stop: $crate::mailbox::FollowersEvent::Stop,
                new: |s| $crate::mailbox::Followers::sharded(&s.broker),
            }
            insync: $crate::mailbox::InSync {
                action: InSync($crate::mailbox::InSyncEvent),
                thread: "insync",
                runs: Dedicated,
                stop: $crate::mailbox::InSyncEvent::Stop,
                new: |s| $crate::mailbox::InSync::new(s.broker.clone(), s.now),
            }
            transactions: $crate::mailbox::Sharded<$crate::mailbox::Transactions> {
                action: Transactions($crate::mailbox::CoordinatorEvent<$crate::mailbox::TxnKind>),
                thread: "transactions",
                runs: SharedShards,
                stop: $crate::mailbox::CoordinatorEvent::Stop,
            }
            cleaner: $crate::mailbox::Sharded<$crate::mailbox::Cleaner> {
                action: Cleaner($crate::mailbox::CleanerEvent),
                thread: "cleaner",
                runs: DedicatedShards,
                stop: $crate::mailbox::CleanerEvent::Stop,
                new: |s| $crate::mailbox::Cleaner::sharded(&s.broker, s.prng.fork(), s.now),
            }
            moves: $crate::mailbox::Moves {
                action: Moves($crate::mailbox::MovesEvent),
                thread: "moves",
                runs: Dedicated,
                stop: $crate::mailbox::MovesEvent::Stop,
                new: |s| $crate::mailbox::Moves::new(s.broker.partitions.clone(), s.prng.fork()),
            }
            catch_up: $crate::mailbox::Sharded<$crate::mailbox::CatchUp> {
                action: CatchUp($crate::mailbox::CatchUpEvent),
                thread: "catch-up",
                runs: BackgroundFetcherShards,
                stop: $crate::mailbox::CatchUpEvent::Stop,
                new: |s| $crate::mailbox::CatchUp::sharded(&s.broker),
            }
            share_states: $crate::mailbox::Sharded<$crate::mailbox::ShareStates> {
                action: ShareState($crate::mailbox::CoordinatorEvent<$crate::mailbox::ShareStateKind>),
                thread: "share-state",
                runs: SharedShards,
                stop: $crate::mailbox::CoordinatorEvent::Stop,
            }
            lag_sampler: $crate::mailbox::LagSampler {
                action: LagSampler($crate::mailbox::LagSamplerEvent),
                thread: "sampler",
                runs: Dedicated,
                stop: $crate::mailbox::LagSamplerEvent::Stop,
                new: |s| $crate::mailbox::LagSampler::new(s.broker.clone()),
            }
            tiering: $crate::mailbox::Tiering {
                action: Tiering($crate::mailbox::TieringEvent),
                thread: "tiering",
                runs: Dedicated,
                stop: $crate::mailbox::TieringEvent::Stop,
                new: |s| $crate::mailbox::Tiering::new(s.broker.clone(), s.prng.fork()),
            }
            scanner: $crate::mailbox::Sharded<$crate::mailbox::Scanner> {
                action: Scanner($crate::mailbox::ScannerEvent),
                thread: "scanner",
                runs: DedicatedShards,
                stop: $crate::mailbox::ScannerEvent::Stop,
                new: |s| $crate::mailbox::Scanner::sharded(&s.broker.damage, s.now),
            }
        }
    };
}
pub(crate) use each_mailbox;
