// What the cluster of `bench/survey-tools` contains.

package main

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const topicsPerRequest = 200

// populate creates `count` items of each kind, whose names end in their number. A topic has one partition with two
// records. Each group has an offset in the topic with its number, and the groups named `wide-*` in all topics.
func (node *Node) populate(count int) {
	var topics []Topic
	for names := range slices.Chunk(numbered("topic", count), topicsPerRequest) {
		created := node.createTopics(names, 1, "retention.ms=86400000")
		node.call(produce(Batch{records: orders(2)}.encode(), created...))
		topics = append(topics, created...)
	}

	node.awaitGroupCoordinator()
	node.addConsumerGroups(topics)
	node.addShareGroups(topics)
	node.addStreamsGroups(topics)
	node.addTransactionalIDs(numbered("transaction", count))

	users := numbered("user", count)
	node.createACLs(times(count, func(index int) kmsg.CreateACLsRequestCreation {
		return allow(users[index], topics[index].name)
	})...)
	for names := range slices.Chunk(users, itemsPerRequest) {
		node.addUsers(names...)
	}
	node.clientsWithQuotas(count)
	awaitBackgroundWork()
}

func (node *Node) addConsumerGroups(topics []Topic) {
	groups := numbered("group", len(topics))
	node.pipeline(len(groups), func(index int) kmsg.Request { return offsetCommit(groups[index], topics[index]) })
	for chunk := range slices.Chunk(topics, itemsPerRequest) {
		node.call(offsetCommit("wide-group", chunk...))
	}
}

func (node *Node) addShareGroups(topics []Topic) {
	// The first request also creates the topic of the share coordinator.
	for chunk := range slices.Chunk(topics, itemsPerRequest) {
		eventually(func() { node.call(alterShareOffsets("wide-queue", chunk...)) })
	}
	groups := numbered("queue", len(topics))
	node.pipeline(len(groups), func(index int) kmsg.Request { return alterShareOffsets(groups[index], topics[index]) })
}

func alterShareOffsets(group string, topics ...Topic) *kmsg.AlterShareGroupOffsetsRequest {
	partitions := []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: 1}}
	entries := each(topics, func(topic Topic) kmsg.AlterShareGroupOffsetsRequestTopic {
		return kmsg.AlterShareGroupOffsetsRequestTopic{Topic: topic.name, Partitions: partitions}
	})
	return &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: entries}
}

// addStreamsGroups lets a member join and leave each group, because nothing else creates a group of this type.
func (node *Node) addStreamsGroups(topics []Topic) {
	groups := numbered("application", len(topics))
	member := newMemberID()
	for index, group := range groups {
		node.call(joinStreamsGroup(group, member, topics[index]))
		node.call(&kmsg.StreamsGroupHeartbeatRequest{Group: group, MemberID: member, MemberEpoch: leavingEpoch})
	}
	node.pipeline(len(groups), func(index int) kmsg.Request { return offsetCommit(groups[index], topics[index]) })
}

func joinStreamsGroup(group, member string, source Topic) *kmsg.StreamsGroupHeartbeatRequest {
	subtopology := kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{SubtopologyID: "0", SourceTopics: []string{source.name}}
	topology := kmsg.StreamsGroupHeartbeatRequestTopology{}
	topology.Subtopologies = append(topology.Subtopologies, subtopology)
	return &kmsg.StreamsGroupHeartbeatRequest{
		Group:                  group,
		MemberID:               member,
		RebalanceTimeoutMillis: rebalanceTimeoutMs,
		Topology:               &topology,
		ActiveTasks:            []kmsg.TaskIDs{},
		StandbyTasks:           []kmsg.TaskIDs{},
		WarmupTasks:            []kmsg.TaskIDs{},
		ProcessID:              &member,
	}
}

func (node *Node) addTransactionalIDs(ids []string) {
	for _, id := range ids {
		node.producer(id)
	}
}
