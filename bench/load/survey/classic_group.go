// A group with the classic protocol. Each member needs a connection, because its requests wait for the other members.

package main

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// The members send no heartbeats, so their sessions must outlast the other broker's warm-up.
	sessionTimeoutMs = 1_800_000
	assignmentBytes  = 100
)

// The first member of a ClassicGroup is its leader.
type ClassicGroup struct {
	id         string
	topics     []string
	members    []ClassicMember
	generation int32
}

type ClassicMember struct {
	*Connection
	id string
}

// classicGroup returns a group whose members have their ids. All but the leader join in the first rebalance.
func (node *Node) classicGroup(size int, topics []Topic) *ClassicGroup {
	group := &ClassicGroup{id: node.newGroup(), topics: namesOf(topics)}
	group.addMember(node.connect())
	group.rebalance()
	for _, connection := range node.connections(size - 1) {
		group.addMember(connection)
	}
	return group
}

func (group *ClassicGroup) addMember(connection *Connection) {
	response := connection.call(group.joinRequest(), kerr.MemberIDRequired).(*kmsg.JoinGroupResponse)
	group.members = append(group.members, ClassicMember{connection, response.MemberID})
}

// joinRequest has another subscription in each generation, so that any member's request starts a rebalance.
func (group *ClassicGroup) joinRequest() *kmsg.JoinGroupRequest {
	subscription := kmsg.ConsumerMemberMetadata{Topics: group.topics, UserData: fmt.Append(nil, group.generation)}
	return &kmsg.JoinGroupRequest{
		Group:                  group.id,
		SessionTimeoutMillis:   sessionTimeoutMs,
		RebalanceTimeoutMillis: rebalanceTimeoutMs,
		ProtocolType:           "consumer",
		Protocols:              []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
	}
}

func (group *ClassicGroup) rebalance() {
	group.join()
	group.sync()
}

func (group *ClassicGroup) join() {
	request := group.joinRequest()
	for _, member := range group.members {
		request.MemberID = member.id
		member.send(request)
	}

	group.generation++
	for _, member := range group.members {
		generation := member.receive(request).(*kmsg.JoinGroupResponse).Generation
		expect(generation == group.generation, "the generation is %d instead of %d", generation, group.generation)
	}
}

func (group *ClassicGroup) sync() {
	assignment := make([]byte, assignmentBytes)
	request := &kmsg.SyncGroupRequest{Group: group.id, Generation: group.generation}
	request.GroupAssignment = each(group.members, func(member ClassicMember) kmsg.SyncGroupRequestGroupAssignment {
		return kmsg.SyncGroupRequestGroupAssignment{MemberID: member.id, MemberAssignment: assignment}
	})
	for _, member := range group.members {
		request.MemberID = member.id
		member.send(request)
		request.GroupAssignment = nil // Only the leader sends it.
	}

	for _, member := range group.members {
		response := member.receive(request).(*kmsg.SyncGroupResponse)
		expect(len(response.MemberAssignment) == assignmentBytes, "a member has no assignment")
	}
}
