// Consumers that wait at the end of many partitions.

package main

import (
	"math/rand"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A Tail's operation sends single records to random partitions. Each consumer receives all of them in one response,
// because its `fetch.min.bytes` is only reached with the last one.
type Tail struct {
	records   int
	consumers int
	// If true, the consumers fetch as Java's do by default. Otherwise, they fetch as librdkafka's do.
	hasSessions bool
}

func (tail Tail) prepare(node *Node, partitions int) Operation {
	topics := node.partitions(partitions)
	consumers := node.connections(tail.consumers)
	request := node.fetchAtEnd(topics...)
	positions := request.Topics
	sessionIDs := make([]int32, len(consumers))
	if tail.hasSessions {
		sessionIDs = openSessions(consumers, request)
	}

	batch := oneRecord()
	request.MinBytes = int32((tail.records-1)*len(batch) + 1)
	request.MaxWaitMillis = requestTimeoutMs
	timeToPark := time.Duration(1+partitions/100) * time.Millisecond

	return Operation{run: func() {
		for index, consumer := range consumers {
			request.SessionID = sessionIDs[index]
			consumer.send(request)
		}
		time.Sleep(timeToPark)

		appended := make([][partitionsPerTopic]int64, len(topics))
		node.pipeline(tail.records, func(int) kmsg.Request {
			topic := rand.Intn(len(topics))
			partition := rand.Intn(partitionsPerTopic)
			appended[topic][partition]++
			return produce(batch, topics[topic].only(partition))
		})
		for _, consumer := range consumers {
			expect(fetchedBytes(consumer.receive(request)) == tail.records*len(batch), "records are missing")
		}

		changed := advance(positions, appended)
		if tail.hasSessions {
			request.SessionEpoch++
			request.Topics = changed
		}
	}}
}

// openSessions returns each consumer's session id, and turns the request into the first incremental one.
func openSessions(consumers []*Connection, request *kmsg.FetchRequest) []int32 {
	request.IsolationLevel = readUncommitted
	request.SessionEpoch = 0
	request.MaxWaitMillis = 0
	ids := each(consumers, func(consumer *Connection) int32 {
		return consumer.call(request).(*kmsg.FetchResponse).SessionID
	})

	request.SessionEpoch = 1
	request.Topics = nil
	return ids
}

// advance moves the positions past the appended records, and returns those that have changed.
func advance(positions []kmsg.FetchRequestTopic, appended [][partitionsPerTopic]int64) []kmsg.FetchRequestTopic {
	var changed []kmsg.FetchRequestTopic
	for index, topic := range positions {
		entry := kmsg.FetchRequestTopic{TopicID: topic.TopicID}
		for partition, records := range appended[index] {
			if records > 0 {
				topic.Partitions[partition].FetchOffset += records
				entry.Partitions = append(entry.Partitions, topic.Partitions[partition])
			}
		}
		if len(entry.Partitions) > 0 {
			changed = append(changed, entry)
		}
	}
	return changed
}
