// Loads of the group coordinator: offsets, rebalances, and the requests of lag exporters.

package main

import (
	"regexp"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const partitionsPerMember = 4

var groupLoads = []Load{
	{"commit-one", "Committing one offset", noSize, commitOneOffset},
	{"commit-many", "Committing N offsets", 10, commitOffsets},
	{"commit-wide", "Committing N offsets", 200, commitOffsets},
	{"offsets-wide", "OffsetFetch of a group's N offsets", 200, offsetsOfOneGroup},
	{"offsets-named", "OffsetFetch that names N partitions, of which the group has ten", 200, namedOffsets},
	{"offsets-of-groups", "OffsetFetch of N groups with ten offsets each", 500, offsetsOfGroups},
	{"list-groups", "ListGroups with N groups", 500, listGroups},
	{"describe-groups", "DescribeGroups of N groups", 500, describeGroups},
	{"find-coordinators", "FindCoordinator for N groups", 500, findCoordinators},
	{"short-lived-group", "A new group's join, commit and leave beside N groups", 500, shortLivedGroup},
	{"classic-rebalance", "A classic rebalance of N members on 20 topics", 50, classicRebalance},
	{"consumer-rebalance", "One of N members of a consumer group restarts", 50, rebalancing()},
	{"consumer-range", "One of N members with the range assignor restarts", 50, rebalancing(useRangeAssignor)},
	{"consumer-mixed", "One of N members with five different subscriptions restarts", 50, rebalancing(omitTopics)},
	{"consumer-regex", "One of N members with a regular expression restarts", 50, rebalancing(useRegex)},
	{"consumer-few", "One of four members with N partitions restarts", 200, rebalanceOfFewMembers},
	{"consumer-heartbeat", "A heartbeat of a member with N partitions", 200, heartbeat},
	{"consumer-describe", "ConsumerGroupDescribe of ten members with N partitions", 200, describeConsumerGroup},
}

func commitOneOffset(node *Node, _ int) Operation {
	return node.repeat(offsetCommit(node.newGroup(), node.firstPartition()))
}

func commitOffsets(node *Node, offsets int) Operation {
	return node.repeat(offsetCommit(node.newGroup(), node.partitions(offsets)...))
}

func offsetsOfOneGroup(node *Node, offsets int) Operation {
	group := node.newGroup()
	node.call(offsetCommit(group, node.partitions(offsets)...))
	return node.repeat(offsetFetch(group))
}

func namedOffsets(node *Node, partitions int) Operation {
	request := offsetFetch(node.groups(1)...)
	request.Groups[0].Topics = each(node.partitions(partitions), func(topic Topic) kmsg.OffsetFetchRequestGroupTopic {
		return kmsg.OffsetFetchRequestGroupTopic{Topic: topic.name, Partitions: topic.partitions}
	})
	return node.repeat(request)
}

func offsetsOfGroups(node *Node, groups int) Operation {
	return node.repeat(offsetFetch(node.groups(groups)...))
}

func listGroups(node *Node, groups int) Operation {
	node.groups(groups)
	return node.repeat(&kmsg.ListGroupsRequest{})
}

func describeGroups(node *Node, groups int) Operation {
	return node.repeat(&kmsg.DescribeGroupsRequest{Groups: node.groups(groups)})
}

func findCoordinators(node *Node, groups int) Operation {
	return node.repeat(&kmsg.FindCoordinatorRequest{CoordinatorKeys: node.groups(groups)})
}

func shortLivedGroup(node *Node, otherGroups int) Operation {
	node.groups(otherGroups)
	topics := node.partitions(partitionsPerTopic)

	// A faster broker creates more groups, which must not add to the size of later rounds and loads.
	var created []string
	deleteCreated := func() {
		node.call(&kmsg.DeleteGroupsRequest{Groups: created})
		created = nil
	}
	node.afterLoad(deleteCreated)

	run := func() {
		member := &Member{node: node, group: node.uniqueName("short-lived"), topics: namesOf(topics)}
		member.join()
		member.commit(topics...)
		member.leave()
		created = append(created, member.group)
	}
	return Operation{run: run, stage: deleteCreated}
}

func classicRebalance(node *Node, members int) Operation {
	group := node.classicGroup(members, node.partitions(20*partitionsPerTopic))
	return Operation{run: group.rebalance}
}

func rebalancing(variations ...Variation) Prepare {
	return func(node *Node, members int) Operation {
		return restartInTurn(node.consumerGroup(members, partitionsPerMember*members, variations...))
	}
}

func useRangeAssignor(member *Member, _ int) {
	member.assignor = new("range")
}

func omitTopics(member *Member, index int) {
	member.topics = member.topics[index%min(5, len(member.topics)):]
}

// useRegex matches only the member's topics, because the node may have more from earlier loads.
func useRegex(member *Member, _ int) {
	member.regex = new(strings.Join(each(member.topics, regexp.QuoteMeta), "|"))
	member.topics = []string{}
}

func rebalanceOfFewMembers(node *Node, partitions int) Operation {
	return restartInTurn(node.consumerGroup(4, partitions))
}

// restartInTurn returns an operation with two rebalances: the oldest member leaves, and joins again.
func restartInTurn(members []*Member) Operation {
	assigned := settle(members)
	return Operation{run: func() {
		members[0].leave()
		settle(members[1:])

		members[0].join()
		expect(settle(members) == assigned, "partitions are not assigned")
		members = append(members[1:], members[0])
	}}
}

func heartbeat(node *Node, partitions int) Operation {
	member := node.consumerGroup(1, partitions)[0]
	return Operation{run: func() { member.heartbeat() }}
}

func describeConsumerGroup(node *Node, partitions int) Operation {
	group := node.consumerGroup(10, partitions)[0].group
	return node.repeat(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{group}})
}
