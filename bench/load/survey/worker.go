// Members of a share group.

package main

import "github.com/twmb/franz-go/pkg/kmsg"

// The types of acknowledgements.
const (
	accept  int8 = 1
	release int8 = 2
	reject  int8 = 3
)

const (
	shareWaitMs     = 500
	emptyFetchesMax = 40
)

type AckBatch = kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch

type Worker struct {
	*Connection
	group        string
	id           string
	topic        Topic
	sessionEpoch int32
}

// shareGroup returns the members of a new group that reads a topic from its beginning.
func (node *Node) shareGroup(size int, topic Topic) []*Worker {
	group := node.newGroup()
	node.configure(kmsg.ConfigResourceTypeGroupConfig, group, "share.auto.offset.reset", "earliest")
	awaitBackgroundWork()

	return times(size, func(index int) *Worker {
		worker := &Worker{Connection: node.connect(), group: group, id: newMemberID(), topic: topic}
		request := &kmsg.ShareGroupHeartbeatRequest{GroupID: group, MemberID: worker.id}
		request.SubscribedTopicNames = []string{topic.name}
		eventually(func() {
			response := node.call(request).(*kmsg.ShareGroupHeartbeatResponse)
			request.MemberEpoch = response.MemberEpoch
			// The first assignment shows that the group's state is initialized.
			isAssigned := response.Assignment != nil && len(response.Assignment.TopicPartitions) > 0
			expect(index > 0 || isAssigned, "the share group has no assignment")
		})
		return worker
	})
}

func (worker *Worker) sendFetch(recordsMax int, waitMs int32) *kmsg.ShareFetchRequest {
	request := &kmsg.ShareFetchRequest{
		GroupID:           &worker.group,
		MemberID:          &worker.id,
		ShareSessionEpoch: worker.sessionEpoch,
		MaxWaitMillis:     waitMs,
		MinBytes:          1,
		MaxBytes:          50 << 20,
		MaxRecords:        int32(recordsMax),
		BatchSize:         int32(recordsMax),
	}
	if worker.sessionEpoch == 0 {
		partitions := each(worker.topic.partitions, func(index int32) kmsg.ShareFetchRequestTopicPartition {
			return kmsg.ShareFetchRequestTopicPartition{Partition: index}
		})
		request.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: worker.topic.id, Partitions: partitions}}
	}

	worker.send(request)
	worker.sessionEpoch++
	return request
}

// receiveOffsets returns the offsets that a fetch has acquired.
func (worker *Worker) receiveOffsets(request *kmsg.ShareFetchRequest) (offsets []int64) {
	for _, topic := range worker.receive(request).(*kmsg.ShareFetchResponse).Topics {
		for _, partition := range topic.Partitions {
			for _, acquired := range partition.AcquiredRecords {
				for offset := acquired.FirstOffset; offset <= acquired.LastOffset; offset++ {
					offsets = append(offsets, offset)
				}
			}
		}
	}
	return offsets
}

// acquire fetches until it has at least one record.
func (worker *Worker) acquire(recordsMax int) []int64 {
	for range emptyFetchesMax {
		if offsets := worker.receiveOffsets(worker.sendFetch(recordsMax, shareWaitMs)); len(offsets) > 0 {
			return offsets
		}
	}
	panic("the worker receives no records")
}

func (worker *Worker) acceptAll(partition int, offsets []int64) {
	worker.acknowledge(partition, offsets, func(int64) int8 { return accept })
}

func (worker *Worker) acknowledge(partition int, offsets []int64, typeOf func(offset int64) int8) {
	partitions := []kmsg.ShareAcknowledgeRequestTopicPartition{
		{Partition: int32(partition), AcknowledgementBatches: ackBatches(offsets, typeOf)},
	}
	worker.call(&kmsg.ShareAcknowledgeRequest{
		GroupID:           &worker.group,
		MemberID:          &worker.id,
		ShareSessionEpoch: worker.sessionEpoch,
		Topics:            []kmsg.ShareAcknowledgeRequestTopic{{TopicID: worker.topic.id, Partitions: partitions}},
	})
	worker.sessionEpoch++
}

// ackBatches merges adjacent offsets that have the same type.
func ackBatches(offsets []int64, typeOf func(offset int64) int8) (batches []AckBatch) {
	for _, offset := range offsets {
		ackType := typeOf(offset)
		last := len(batches) - 1
		if last >= 0 && batches[last].LastOffset == offset-1 && batches[last].AcknowledgeTypes[0] == ackType {
			batches[last].LastOffset++
			continue
		}
		batches = append(batches, AckBatch{FirstOffset: offset, LastOffset: offset, AcknowledgeTypes: []int8{ackType}})
	}
	return batches
}
