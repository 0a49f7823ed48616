// Members of a group with the consumer protocol of KIP-848. They send heartbeats only during an operation.

package main

import (
	"fmt"
	"math/rand"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	joiningEpoch       = 0
	leavingEpoch       = -1
	rebalanceTimeoutMs = 300_000
	settlingTurnsMax   = 20
)

type Member struct {
	node     *Node
	group    string
	topics   []string
	regex    *string
	assignor *string

	id              string
	epoch           int32
	ownedPartitions int
	// A new assignment, which the next heartbeat acknowledges.
	unacknowledged []kmsg.ConsumerGroupHeartbeatRequestTopic
}

// A Variation changes the subscription of the member with this index before it joins.
type Variation func(member *Member, index int)

// newMemberID returns a UUID in Kafka's text form.
func newMemberID() string {
	return fmt.Sprintf("%016xAAAAAA", rand.Uint64())
}

func (member *Member) join() {
	member.id = newMemberID()
	member.epoch = joiningEpoch
	member.heartbeat()
}

func (member *Member) leave() {
	member.epoch = leavingEpoch
	member.heartbeat()
}

// heartbeat returns whether the member's epoch or assignment has changed.
func (member *Member) heartbeat() bool {
	request := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	request.Group = member.group
	request.MemberID = member.id
	request.MemberEpoch = member.epoch
	request.Topics = member.unacknowledged
	if member.epoch == joiningEpoch {
		request.RebalanceTimeoutMillis = rebalanceTimeoutMs
		request.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		request.SubscribedTopicNames = member.topics
		request.SubscribedTopicRegex = member.regex
		request.ServerAssignor = member.assignor
	}

	response := member.node.call(request).(*kmsg.ConsumerGroupHeartbeatResponse)
	member.epoch = response.MemberEpoch
	member.unacknowledged = nil
	if response.Assignment != nil {
		member.accept(response.Assignment)
	}
	return response.Assignment != nil || member.epoch != request.MemberEpoch
}

func (member *Member) accept(assignment *kmsg.ConsumerGroupHeartbeatResponseAssignment) {
	member.ownedPartitions = 0
	member.unacknowledged = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for _, topic := range assignment.Topics {
		member.ownedPartitions += len(topic.Partitions)
		owned := kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: topic.TopicID, Partitions: topic.Partitions}
		member.unacknowledged = append(member.unacknowledged, owned)
	}
}

func (member *Member) commit(topics ...Topic) {
	request := offsetCommit(member.group, topics...)
	request.MemberID = member.id
	request.Generation = member.epoch
	member.node.call(request)
}

// settle sends heartbeats until nothing changes, and returns the number of assigned partitions.
func settle(members []*Member) int {
	for range settlingTurnsMax {
		hasChanged := false
		assigned := 0
		for _, member := range members {
			hasChanged = member.heartbeat() || hasChanged
			assigned += member.ownedPartitions
		}
		if !hasChanged {
			return assigned
		}
	}
	panic("the group does not settle")
}

// consumerGroup forms a stable group. To save time, not every join causes an assignment until it is formed.
func (node *Node) consumerGroup(size, partitions int, variations ...Variation) []*Member {
	group := node.newGroup()
	topics := namesOf(node.partitions(partitions))
	setAssignmentInterval := func(ms int) {
		node.configure(kmsg.ConfigResourceTypeGroupConfig, group, "consumer.assignment.interval.ms", ms)
		awaitBackgroundWork()
	}

	setAssignmentInterval(1000)
	members := times(size, func(index int) *Member {
		member := &Member{node: node, group: group, topics: topics}
		for _, vary := range variations {
			vary(member, index)
		}
		member.join()
		return member
	})

	setAssignmentInterval(0)
	eventually(func() { expect(settle(members) >= partitions, "partitions are not assigned") })
	return members
}
