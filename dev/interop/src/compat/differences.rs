//! The intentional differences from Apache Kafka, as a section of `KAFKA.md`.
//!
//! A row belongs under "Before a migration" if a working client, script or runbook may have to change because of it.
//! Otherwise it belongs under its subject. The differential tester refers to a row by its first cell.

pub(super) const DIFFERENCES: &str = "\
## Intentional differences from Apache Kafka

The differences that can affect a migration come first. The others follow by subject.

### Before a migration

Check these first. They can reject what Apache Kafka accepts, change the result of a script, or change what
operators see during a failure.

#### Clients and security settings

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| The offset deltas of a batch's records are not consecutive, for example all 0 | stores an uncompressed batch, whose records then share an offset | returns INVALID_RECORD |
| An LZ4 frame with a wrong content checksum or size | stores it, and librdkafka cannot read it | returns INVALID_RECORD |
| A request decodes to more than 8 to 32 MiB, depending on the memory budget | limits only each array | closes the connection |
| A client without a client id | has no client id quota | has the default client id quota |
| `ip` quotas | accept host names | accept only addresses |
| The `topic.policy.*` keys | are stored, and have no effect | are enforced by brokers and controllers |
| An ACL for `Group:NAME` | matches no user | matches the users whose token lists the group, if `sasl.oauthbearer.groups.claim.name` is set. A new DENY is then rejected |
| A rule of `ssl.principal.mapping.rules` is not anchored | can keep parts of the name that it did not match | applies the replacement once, to the whole name |
| A rule of `ssl.principal.mapping.rules` yields an empty name | uses it | tries the next rule |
| A SCRAM salt has more than 1,024 bytes | accepts it | rejects it |
| An OAuth server redirects the JWKS request | follows any redirect | follows it only to an allowed URL |
| SCRAM between controllers | never forms a quorum | works without `controller.quorum.voters`; refuses to start if that lists several voters |
| The inter-broker listener uses OAUTHBEARER, and the broker has no way to get a token | starts, but cannot log in to any broker | refuses to start, and names the missing setting |
| A client sends a request version that Kafka 4 has removed | closes the connection | [serves most of them](docs/clients.md#older-clients) without advertising them |
| DescribeGroups up to version 5 names a group of the consumer protocol | describes it as dead and empty | describes its state, members and assignments |
| A Java option rejects a certificate, protocol or cipher that the node would accept | applies it | [refuses to start](docs/security/tls.md#javas-options) |
| A share group's dead-letter topic is missing, is not enabled or rejects its records | drops the dead letters | [lets them wait](docs/queues.md#dead-letters), which can stop the queue |
| Sessions, members, streams tasks or expanded batches exceed their part of the memory budget | has no such limit | [refuses further ones](docs/reference/memory.md#bounds) |

#### Scripts

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| A tool lost records, reset no offset, failed to delete records, or timed out looking up an offset | exits with 0 | exits with 1 |
| `kafka-server-start -daemon` cannot open its log, or its server ends within 2 s | exits with 0 | exits with 1 |
| `kafka-features upgrade --release-version` | also raises `kraft.version`, which makes a static quorum dynamic (KAFKA-21426) | leaves that level as it is, and says so |
| A console consumer gets a deprecated flag | prints a notice among the records | prints it to standard error |
| `kafka-topics --delete --topic orders.eu` | also deletes `orders-eu` | treats a valid topic name as a literal; `(orders.eu)` is the pattern |
| Partitions are added to `__consumer_offsets`, `__transaction_state`, `__share_group_state`, `__remote_log_metadata` or the schema registry's topic | adds them, after which groups lose their offsets, for example | returns INVALID_PARTITIONS, unless both the broker and the active controller are Apache Kafka's |
| The topic of Milena's schema registry is deleted before other topics | deletes it | [returns POLICY_VIOLATION](docs/schema-registry.md#configuration) |
| `kafka-streams-groups --reset-offsets --delete-internal-topic` | deletes any topic, even if no offset was reset | deletes only internal topics of the group, after a reset |
| `kafka-console-consumer` formats the records of an internal topic (KAFKA-21559) | prints all on one line | prints one line for each |
| `kafka-consumer-groups --reset-offsets --export` | also quotes a name that is long, or has a space or some punctuation | quotes only a name with a comma, a quote or a line break |
| A change of several groups' offsets, or of several resources' ACLs, is refused for one of them | skips the later ones | sends them together, so later ones may be changed too |
| `kafka-reassign-partitions` sets or clears the throttle of an offline broker | times out | skips that broker with a warning, and exits with 0 |
| The text of an error | | is often worded differently |
| The names of the broker loggers | are Java's classes and packages | are `root`, Milena's crates, and [a few of Kafka's](docs/configuration.md) |
| `kafka-configs` changes `listeners`, `listener.security.protocol.map` or `config.providers` | accepts the change | returns INVALID_REQUEST; change the properties file and restart the node |
| A controller is asked directly to set an invalid broker config, or a null value | stores it | returns INVALID_REQUEST |
| A stored broker config conflicts with the properties file | can ignore other dynamic values too | [ignores only that value](docs/configuration.md#if-a-stored-value-does-not-fit), and deletes nothing by it |
| `kafka-configs` sets a key that only the properties file can set, such as `rsm.config.*` | stores it | returns INVALID_REQUEST |
| `kafka-configs` changes a listener's `sasl.jaas.config` or `sasl.enabled.mechanisms` | applies after a restart | applies immediately to new connections |
| A current voter is unregistered | succeeds | returns INVALID_REQUEST |
| `kafka-server-stop` has signaled a server | returns at once | waits up to 60 s for its exit, and otherwise exits with 1 |

#### Operations

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| A broker's disk is slow or full. With `broker.demotion.mode=act`, also if it is unreachable but keeps its session | waits until followers have lagged for `replica.lag.time.max.ms` | [demotes](docs/operations/sick-broker.md) it after about 3 s, unless `broker.demotion.mode` is `report` or `off` |
| With `broker.demotion.mode=act`, a leader was paused, is suspected by its peers, or receives no responses from them | acknowledges `acks=1` writes at once | waits for its in-sync followers, for up to 3 s |
| A full disk | takes the log directory offline | rejects records until there is space; reads, deletions and metadata changes continue |
| One of several log directories hangs for 30 s | waits for it | takes it offline until the next restart, if all its partitions have enough other replicas, and those of its leaderships are known to be healthy |
| All log directories, or the disk of the metadata log, hang for 30 s | waits for them | has itself fenced until they respond, if other replicas are known to be healthy |
| All in-sync replicas of a partition are lost | elects the last known leader | waits for all replicas that had the committed records, lists them in `LastKnownElr`, and elects the most complete log; an unclean election picks the most complete live one |
| An expired tombstone or transaction marker is missing from a replica | removes it, so the deleted record can return | keeps it until all replicas have it, unless `log.cleaner.wait.for.replicas=false`. A replica that has missed one copies the log again |
| Compaction meets a tombstone or marker whose time has passed on the leader from which it was copied | removes it together with its records, so a consumer can miss the deletion | keeps it for another `delete.retention.ms` |
| Connection limits on a controller listener | all apply | only those of `listener.name.NAME.` apply, so that clients cannot lock out nodes |

### Disks and logs

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| An empty log directory beside formatted ones | refuses to start | accepts a newly added directory, and refuses one that held partitions of the node |
| The source of a move between directories is offline at a start, and the metadata names the copy | replaces the log by the copy, which can lack records | [keeps the replica offline](docs/operations/replace.md#a-disk-fails-during-a-move) until that directory is back or removed |
| The disk of a leader's metadata log hangs for 2 s | acknowledges `acks=1` writes at once | waits for its in-sync followers |
| A closed segment is damaged | serves it, and finds the damage only in compaction or recovery | [finds it](docs/operations/damaged-files.md) in a background scan of up to 10 MB/s for each log directory; then serves only its sound batches, sends consumers to another replica for the others, and repairs it from there |
| An index does not match its closed segment | uses it | rebuilds it when the scan reaches it |
| A disk returns an I/O error while fetched records are sent (KAFKA-16304) | only closes the connection | also takes the log directory offline at the partition's next fetch |
| Compaction converts message formats 0 and 1 to format 2 | writes leader epoch -1, on which its followers fail | writes leader epoch 0 |
| A producer's rejected or duplicate batch would begin a new segment | rolls the segment, at whose end a fetch stops | leaves the log unchanged |
| A remote segment has a timestamp in the future | keeps it until that time has expired | deletes it `retention.ms` after its upload |
| A broker without remote storage has a replica of a tiered topic | refuses to start | logs a warning, and neither uploads nor reads remote segments |
| A recovery or a truncation begins in a segment from which compaction has removed a transaction's marker | can open the transaction again, which stops `read_committed` consumers | keeps it closed |
| A transaction index has vanished while the broker was down | serves the aborted records | rebuilds it at the start |
| Compaction meets an abort marker that the transaction index lacks | keeps the aborted value and removes the committed one | removes nothing, rebuilds the index, and then compacts |
| Compaction rewrites a batch with a record that is dated before 1970 | stops compacting the partition | keeps the record and its date |
| Compaction rewrites a batch whose records share an offset | stops compacting the partition if two of them remain | gives them the consecutive offsets that were acknowledged |
| A local segment has a timestamp in the future | keeps it until that time plus the retention | expires it by the time of its file |

### Replication and the controller quorum

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| A broker hangs, lags or is isolated | has no readiness check | fails [`/ready`](docs/internals/health.md#readiness), except for one broker if all are affected |
| An in-sync replica has damaged records | elects it like any other | prefers another in-sync replica as the leader, also in a preferred election |
| OffsetFetch reaches a new group coordinator whose last records are not committed yet | can return an earlier offset than an acknowledged one | returns COORDINATOR_LOAD_IN_PROGRESS |
| Groups or transactions are listed or described at such a coordinator | can omit acknowledged changes | shows all that it has loaded |
| OffsetFetch for stable offsets waits too long for the replication of a write | returns NOT_COORDINATOR, after which librdkafka does not start the partitions | returns COORDINATOR_LOAD_IN_PROGRESS |
| OffsetFetch for stable offsets gets NOT_COORDINATOR | lists no partition, so librdkafka does not start the consumer's | also lists the first one with UNSTABLE_OFFSET_COMMIT, so librdkafka retries at the new coordinator |
| OffsetFetch for stable offsets reaches a replaced group coordinator | returns its old offsets | [confirms the leadership](docs/durability.md#exactly-once) with a tombstone for an empty topic name, unless the partition has one replica |
| DeleteRecords | succeeds once the online replicas have the offset in memory, so a crash or an election can undo it | [also waits](docs/durability.md#deleted-records) for their checkpoints, and for the minimum ISR |
| A consumer fetches from a follower that is known to lack records | can return OFFSET_OUT_OF_RANGE, so the consumer resets its offset | returns NOT_LEADER_OR_FOLLOWER |
| The high watermark while a follower joins the ISR | waits until the follower lags | waits for a few of its fetches |
| Partition 0 has fewer replicas than `min.insync.replicas`, and another partition has more (KAFKA-21266) | drops that partition's eligible leader replicas too early | keeps them |
| A reassignment in progress is replaced by the former replicas | never completes it | completes it, also if Apache Kafka has stored it |
| Completing or cancelling a reassignment would take a partition below `min.insync.replicas` | does so | waits, or refuses the cancellation |
| A reassignment in progress is replaced by all current replicas | still removes those of the first | removes none |
| Without eligible leader replicas, a partition with no leader is reassigned to its last in-sync replica, or its reassignment is cancelled | removes the other replicas at once | waits for the election, and needs unclean elections for a cancellation that drops replicas |
| AlterPartitionReassignments names no topic | reports that the replication factor was allowed to change | reports what the request allowed |
| Several elections in a row end in a timeout | keeps the quorum's timeouts | doubles them from the third on, up to eight times their values, until none has expired for a minute |
| A broker is not registered after `initial.broker.registration.timeout.ms` | stops | keeps trying while elections or the replay of metadata make progress |
| A voter of a static quorum starts with an empty disk | votes for any candidate, which can lose metadata | votes only for an empty candidate until it has caught up |
| A voter reports an endpoint that does not respond | stores it | keeps the previous endpoint, and logs the problem |
| `min.insync.replicas` changes while a partition has no leader | needs an unclean election, even for an only replica | keeps the eligible leader replicas |
| `min.insync.replicas` is set while a partition has a leader | clears the eligible leader replicas | clears them only if the ISR meets the new value |
| A leader shrinks its ISR below the minimum, but no heartbeat shows that it knows of a change of the topic's `min.insync.replicas` | makes the removed replicas eligible | returns OPERATION_NOT_ATTEMPTED, because the leader may still commit |
| A leader proposes a replica in an offline log directory for the ISR | adds it | returns INELIGIBLE_REPLICA |
| A quorum request jumps over 2.5 million epochs beyond the log, without describing a recovered log | adopts the epoch of a Vote, BeginQuorumEpoch or EndQuorumEpoch | rejects the request |
| A follower copies a log from which compaction has removed the first batches of a leader epoch | records a later start of the epoch, so a returning replica can keep an unreplicated record | gets the exact start from a Milena leader |

### Topics and metadata

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| Replicas are placed on several brokers in each rack | can give all leaders of a new topic to a few brokers | lets each broker lead once in a round |
| Partitions are added, or a move is replaced, during a reassignment | can raise the replication factor | keeps it, and drops the abandoned new replicas at once. If one leads or the minimum ISR needs it, Apache Kafka's controller completes that move only after you cancel and repeat it |
| A CreateTopics request larger than a metadata batch | the active controller resigns | returns POLICY_VIOLATION |
| A broker restarts after a topic was deleted, and the topic is recreated | can give it the configs of the deleted topic | gives it only its own |
| DescribeTopicPartitions has a cursor near the highest partition index | overflows, returns a negative cursor and omits the later topics | continues with the next topic |
| DescribeTopicPartitions names an invalid topic | returns UNKNOWN_SERVER_ERROR for all topics | returns INVALID_TOPIC_EXCEPTION for that topic, and describes the others |
| A Metadata request has topics with and without an id | ignores those without an id | returns a result for each |
| Metadata version 0 describes a partition with an offline replica | omits the replica, and returns REPLICA_NOT_AVAILABLE | lists it without an error, as both do in later versions |

### Producers

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| An idempotent producer's batch follows one that was rejected for lack of space or replicas | appends it if the partition has no state of the producer, which loses the rejected one | rejects it with the same error until the earlier batch is retried, for up to 30 s |
| An idempotent producer's batch follows one that arrived before the broker led the partition (KAFKA-15591) | appends it if the partition has no state of the producer, which loses the earlier one | returns NOT_LEADER_OR_FOLLOWER once, as it does outside transactions for any first sequence number but 0. A producer that has expired, or whose topic was recreated, continues with its retry |
| An idempotent producer skips sequence numbers just after a leader change | returns OUT_OF_ORDER_SEQUENCE_NUMBER, after which librdkafka can write its retries twice | returns NOT_LEADER_OR_FOLLOWER for the first 5 s, if the partition has several replicas |
| A producer alternates between topic names and ids after it has skipped sequence numbers at a new leader | appends each batch that is in sequence | can return NOT_LEADER_OR_FOLLOWER once more, because it tracks rejected batches separately by name and by id |
| A producer has skipped sequence numbers at a new leader, which loses and regains the leadership within 30 s | appends each batch that is in sequence | can return NOT_LEADER_OR_FOLLOWER once more, because it still expects the retry of the rejected batch |
| A producer repeats one of its last five batches after a restart of the leader | may remember only the last one | remembers all five, so `kafka-dump-log.sh` prints up to five lines for a producer of a snapshot |
| A producer repeats one of its last five batches after their deletion, and after a restart or a move between directories | can store it again | recognizes it, and keeps the producer snapshot of the segment with the log start offset |
| A producer's timestamps are older than `producer.id.expiration.ms` | forgets the producer at the next check or start, and stores its retry again | forgets it at the second check after its last batch or the start |
| A producer repeats a batch that precedes its last five | returns OUT_OF_ORDER_SEQUENCE_NUMBER, after which Java's producer writes it twice | returns the batch's offsets if it [finds it in the log](docs/concepts/acks.md#retries-and-duplicates) |
| A batch of several gzip members or snappy streams, or with bytes after its LZ4 frame | stores it, and librdkafka cannot read it | compresses it again |
| The broker compresses a batch with zstd | | writes a smaller batch, so more batches can fit into a fetch |
| Several Produce requests are in flight on one connection | executes one at a time | executes the next one while less than 1 MiB of the node's requests wait, or few small ones, which [is faster, but lengthens a backlog](docs/internals/performance.md#flow-control) |
| A Produce request names a partition twice | keeps only the last batch | appends both |
| The first producer ids of a new cluster | begin at 0, because a broker reserves ids for its first producer | depend on the broker, because each transaction coordinator reserves ids in advance |

### Transactions

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| A transaction marker arrives after its retry, before `transaction.version` 2 | ends the producer's next transaction | [rejects it](docs/durability.md#exactly-once) if the coordinator is Milena too |
| A transaction ends while one of its partitions has no leader | never writes that partition's marker, so the transaction stays open there and stops `read_committed` consumers | writes it once there is a leader, if the coordinator is Milena |
| A topic's `max.message.bytes` is below the 78 bytes of a transaction marker | gives up on the marker, so the transaction stays open and stops `read_committed` consumers | writes the marker |
| A commit reaches a coordinator that does not yet know that it was replaced | can return INVALID_TXN_STATE or PRODUCER_FENCED, which end the producer | returns a retriable error |
| A producer commits a transaction that was aborted, as after its timeout (KAFKA-20785) | returns INVALID_TXN_STATE in `transaction.version` 2 | returns PRODUCER_FENCED |
| InitProducerId names the previous epoch after the coordinator has moved (KAFKA-20357) | returns PRODUCER_FENCED | recognizes the retry, unless `transaction.version` is 0 or Apache Kafka wrote the last record |
| A batch follows a rejected transactional batch that cannot be its predecessor | returns OUT_OF_ORDER_SEQUENCE_NUMBER if the rejected batch had a lower sequence number | ignores a rejected batch of a higher epoch, and accepts a batch that continues the log's sequence or is not transactional |
| A transaction's first batch follows the duplicate of a batch of an earlier transaction | returns OUT_OF_ORDER_SEQUENCE_NUMBER | accepts it if it continues the log's sequence |
| A first batch in `transaction.version` 2 follows a rejected one of an earlier epoch and version | can accept a sequence number above 0, which fails the retry of its predecessor | returns OUT_OF_ORDER_SEQUENCE_NUMBER |
| A first batch in `transaction.version` 1 follows a rejected one of an earlier epoch in version 2 | returns OUT_OF_ORDER_SEQUENCE_NUMBER for a sequence number above 0 | accepts it, as both do without the rejected batch |
| DeleteRecords passes the start of an open transaction | reports a last stable offset below the log start offset | reports the log start offset |
| The pattern of ListTransactions names a Unicode class, or ignores case | applies that to all characters | applies it only to ASCII |
| A record in `__transaction_state` has a value of an unknown version | skips it | does not load that partition |

### Fetching and listing offsets

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| A consumer with `client.rack` fetches from a follower that has left the ISR | serves it until its metadata expires (KAFKA-14372) | returns NOT_LEADER_OR_FOLLOWER, so that it goes back to the leader |
| A fetch has less than `fetch.min.bytes`, and another batch exceeds its limits | can wait for more records | responds at once |
| A batch larger than all windows of a consumer's quota | is never returned | is returned, and the consumer is throttled afterwards |
| An idle fetch session | stays until the cache is full | expires after ten minutes; its client opens a new one |
| A topic in a fetch session is deleted or recreated | returns the error for the topic's former name, such as INCONSISTENT_TOPIC_ID | returns UNKNOWN_TOPIC_ID, as both do outside of a session |
| The response that opens a fetch session has records | reads the same partitions first again, so the others wait for one more fetch | reads the other partitions first, as both do after later responses |
| A fetch without partitions requests a session | opens one | opens none |
| A `read_committed` fetch returns no batch of a partition | can list aborted transactions, or return null | returns an empty list |
| A compaction starts just after segments have expired or DeleteRecords has passed them | can merge them with later segments, which keeps their records and changes where a fetch ends | deletes them first |
| A compaction meets an aborted transaction below the log start offset | keeps its records, which look committed if a crash lowers that offset again | removes its records |
| Compaction after DeleteRecords has removed an aborted transaction's records | eventually stops listing the transaction in fetch responses | can stop sooner or later, which affects no record |
| ListOffsets by time after DeleteRecords or compaction | can miss the record | finds it |
| ListOffsets for the maximum timestamp after DeleteRecords | can return a deleted record until its segment is removed | does too, but can remove the segment at another time |
| The record with the maximum timestamp is not readable yet (KAFKA-21204) | returns no offset in ListOffsets, as it does if compaction has emptied that batch | returns the newest readable record |
| ListOffsets for the latest tiered offset after all remote segments were deleted | returns the last offset that was uploaded | returns -1 |

### Classic and consumer groups

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| OffsetFetch before version 10 finds an offset with the id of an earlier topic of that name | returns it | returns no offset, as in version 10 |
| The file of `--reset-offsets --from-file` has semicolons, tabs or a header | refuses it | [reads it](docs/reference/offsets-file.md) |
| DescribeGroups names a classic group during a rebalance | returns the previous assignments | returns none |
| A consumer or streams group becomes empty | expires its offsets by the time of their commit | keeps them for the retention time from then on |
| A running group changes between the classic and the consumer protocol | can leave a partition without an owner, or with two | keeps one owner, and always rebalances after a downgrade |
| All offsets of a new group's first commit are rejected | lists an empty group until its coordinator moves | creates no group |
| Another client replaces a static member of a classic group | DescribeGroups returns the previous client and host | returns the current ones |
| A static member of a consumer or streams group repeats its join | returns UNRELEASED_INSTANCE_ID, which ends the client | returns its assignment |
| A member of a consumer or streams group joins again with another instance id | changes its instance id, or replaces the owner of that id | returns INVALID_REQUEST |
| The leader of a classic group leaves | chooses the next one by the hash of its random id | may choose another member |
| A consumer group with several classic members becomes a classic group | chooses the leader by the hash of its random id | may choose another member |
| An assignor chooses between equally good assignments | follows the order of Java's hash tables, which can differ between Java 17 and 25 | chooses as Apache Kafka does on Java 25 |
| A member is removed or joins again while its JoinGroup or SyncGroup waits | can leave that request without a response | returns UNKNOWN_MEMBER_ID or REBALANCE_IN_PROGRESS |
| SyncGroup reaches a coordinator that is loading (KAFKA-21468) | returns COORDINATOR_LOAD_IN_PROGRESS | returns REBALANCE_IN_PROGRESS, so the member joins again |
| A member without topics joins a consumer group whose assignment is pending | can give it partitions that it does not consume, also while its regular expression is unresolved | gives it none |
| JoinGroup names an unknown member of an empty consumer group | rejects it, and forgets the group without writing its deletion | rejects it, and keeps the group |
| A member changes to a regular expression that matches no topic | can leave its partitions without a consumer | assigns them to other members |
| A member's leave cannot be written (KAFKA-21279) | keeps the member without a session timeout | restarts the session timeouts of its group |
| A consumer group with classic members is loaded (KAFKA-21303) | gives them the group's session timeout | gives them their own |
| A consumer group has only classic members, and its topics change or its assignment is pending (KAFKA-21431, KAFKA-21458) | waits until a member joins | makes the members rejoin |
| A classic group is upgraded while not all members support a selected protocol (KAFKA-21467) | returns UNKNOWN_SERVER_ERROR | reads each member's first protocol |

### Share groups

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| The first assignment in a new share group | arrives with the next heartbeat, after 5 s | arrives after half a second |
| A share group subscribes to a new topic | needs two group epochs to assign it | sometimes needs one |
| The start offset of a new share group | moves with each new leader until a record is acknowledged | is stored first |
| A released record of a share group | is redelivered immediately | can be delayed by Milena's own keys |
| A transaction marker in a share group | is acquired by a member, which acknowledges it as a gap | is skipped by the leader |
| Share records are delivered in smaller groups after half of their delivery limit | halves the range that was first acquired together, and holds back all of it | halves the producer's batch, which isolates a bad record sooner, and still delivers the records before it |
| Share records are delivered in smaller groups after a restart | halves what is left of the batch | halves the whole batch, as before the restart. Both deliver a record alone for the last time |
| A share group's first records are deleted or reach the delivery limit | reports the old start offset and lag, and checks acknowledgements against it, until a later acknowledgement, and its first fetch after a deletion, or after the release of a deleted record, can be empty | advances the start offset at once |
| The offsets of a share group are reset | keeps the group epoch | raises it, which fences writes of the previous state |
| A share group's start offset is set below -1 | counts the negative offsets as lag | reports the lag as unknown |
| A share consumer acknowledges completed and undelivered offsets in one range | can return UNKNOWN_SERVER_ERROR | returns INVALID_RECORD_STATE |
| A share consumer acknowledges offset -1 | ignores it, or returns another error | returns INVALID_REQUEST |
| A share partition's state cannot be loaded, because its coordinator stays unavailable | returns COORDINATOR_NOT_AVAILABLE, which Java's `poll` throws | returns NOT_LEADER_OR_FOLLOWER, so the consumer fetches again |
| A share session includes a partition for which the group has no state | returns its error in every response | can return it in a later response |
| The initialization of a share partition is repeated | resets its state | keeps its state |
| A ShareFetch request continues a session from another connection | allows it | returns SHARE_SESSION_NOT_FOUND |
| WriteShareGroupState has a batch with a negative delivery count or an unknown state | stores it | returns INVALID_REQUEST |
| AlterShareGroupOffsets names only missing partitions of a topic, and the group is deleted | can return UNKNOWN_SERVER_ERROR | deletes the group |
| AlterShareGroupOffsets names only missing partitions of a topic, and a member subscribes later | starts the topic at offset 0 | applies `share.auto.offset.reset` |
| AlterShareGroupOffsets for a new group names only missing partitions | creates the share group, so a consumer cannot commit under its id | creates no group |

### Streams groups

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| The nodes of a Kafka Streams topology | are passed to a plugin, but none is included | are stored by the group coordinator, for `kafka-streams-groups --describe --topology` |
| A streams group without `group.streams.topology.description.plugin.class` | does not ask Streams clients for their topology description | asks them for it although no plugin is configured |
| A streams member joins again without a rack (KAFKA-21212) | keeps its former rack | clears it |
| A streams member joins with another topology in the same epoch (KAFKA-21370) | returns INVALID_REQUEST | returns STREAMS_INVALID_TOPOLOGY_EPOCH |
| The first member of a streams group has an endpoint | keeps endpoint epoch 0, so a new member can miss the endpoint | raises the epoch. Both count from 0 again after a restart, and omit the endpoints if that repeats a member's epoch |
| A streams member has an endpoint while source topics are missing or incorrectly partitioned | returns UNKNOWN_SERVER_ERROR | returns the status that names the topics |
| The heartbeat that creates a streams group requests a shutdown | forgets the request after its response | keeps it until the group is empty |
| StreamsGroupDescribe of an internal topic without a declared partition count | can return 0 until the group changes again | returns the computed count |
| A streams member reports other tasks than its assignment (KAFKA-21255) | omits an unchanged assignment, even if its response was lost | repeats the assignment |
| An assignment waits for `streams.assignment.interval.ms` (KAFKA-21389) | returns the status ASSIGNMENT_DELAYED, which pauses running tasks | returns that status only during the initial rebalance delay |
| Streams members list the topics of a copartition group in different orders (KAFKA-21302) | returns INVALID_REQUEST | accepts them as the same topology |
| A static streams member returns in another process (KAFKA-21306, KAFKA-21401) | can give that process a task twice | withholds a task until the process has released it |
| A topology has stateful and stateless tasks (KAFKA-21060) | balances only their sum | also balances the stateful ones |

### Listeners and security

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| A listener on `localhost` | binds 127.0.0.1 | binds 127.0.0.1 and ::1 |
| `kafka-configs` changes a key store or a trust store | applies it with the metadata update | applies it up to 1 s later |
| ApiVersions between SaslHandshake and SaslAuthenticate | returns ILLEGAL_SASL_STATE, and closes the connection | only closes the connection |
| A broker restarts after a SCRAM credential was deleted | can omit the other users of that mechanism from DescribeUserScramCredentials | returns them |
| A SCRAM client repeats its own nonce before the combined one, as librdkafka before 2.6.1 does | refuses the login | accepts exactly this form |
| An IPv6 address as an ACL's host | must be written in full | may use any notation |
| `kafka-delegation-tokens --describe` without an owner | lists nothing | lists all tokens that the user may describe |
| Another principal uses a fetch session | allows it | returns FETCH_SESSION_ID_NOT_FOUND |
| ListOffsets has a follower's replica id, or the debugging one | requires DESCRIBE on the topic | requires CLUSTER_ACTION instead |
| A SCRAM login names an unknown user or token | fails at the first message | fails at the proof, like a wrong password. Its salt differs between listeners and restarts, which can still reveal who exists |
| ConsumerGroupDescribe without permission for a topic that is subscribed but not assigned | reveals the topic's name | returns TOPIC_AUTHORIZATION_FAILED |
| An unauthorized request names a topic twice, by both name and id, or by an illegal name | can return INVALID_REQUEST or INVALID_TOPIC_EXCEPTION | checks the permission first, and returns TOPIC_AUTHORIZATION_FAILED for each entry |
| An unauthorized change of configs repeats a key or a resource, or sets a null value | returns INVALID_REQUEST | checks the permission first, and returns its error |

### Client metrics

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| ApiVersions without a client metrics plugin | omits the telemetry APIs | omits them only for librdkafka, and only while there is no subscription |
| PushTelemetry has null metrics, as from librdkafka 2.6 to 2.10.0 | closes the connection | reads them as empty |
| A client metrics pattern contains `=` (KAFKA-21041) | returns INVALID_CONFIG, or ignores a trailing `=` | splits the entry at the first `=` |
| A client's terminating push of metrics is rejected (KAFKA-20898) | rejects its next push too | accepts the next push |
| GetTelemetrySubscriptions has the reserved instance id 1 | accepts it, but rejects each push | returns INVALID_REQUEST |

### Unusual requests

| Situation | Apache Kafka 4.4.0 | Milena |
|---|---|---|
| A request with a value that client libraries do not send | can return UNKNOWN_SERVER_ERROR, close the connection, or not respond | returns a specific error, or a result |
| A request about offsets or transactions has a duplicate, or a topic without partitions | | returns the same results for the partitions, but can group or repeat them differently |
| A malformed subscription prevents the upgrade of a classic group while JoinGroup requests wait | fails them with REBALANCE_IN_PROGRESS | lets them wait for the rebalance |
| A request for configs, groups, offsets, transactions or producers repeats an entry | can repeat the result | returns it once, except for a topic in DescribeShareGroupOffsets |
| An OffsetFetch request repeats a group, and only the earlier entry fails | returns all partitions of the later entry | omits the repeated ones, which bounds the size of the response |
| The error messages of ElectLeaders or AlterPartitionReassignments exceed 1 MiB | returns all | returns only the codes of further partitions |
| The ACLs that DeleteAcls matches have more than 16 MiB of text | deletes them | returns INVALID_REQUEST |
| The first message of a SCRAM login exceeds 4,096 bytes | reads it | fails the login |
";
