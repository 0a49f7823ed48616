// What the loads create on a node. Some of it is shared and only grows, because creating it takes longer than a
// measurement. The rest belongs to one load, and is removed when that load finishes.

package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const partitionsPerTopic = 10

type Node struct {
	// It serves the preparations, and the loads with one client.
	*Connection
	sharedTopics []Topic
	// The number of shared items of each kind.
	sharedCounts map[string]int
	ownTopics    []Topic
	cleanups     []func()
	nameCount    int
}

// A Topic also selects the partitions that a request names.
type Topic struct {
	name       string
	id         [16]byte
	partitions []int32
}

func (topic Topic) only(partition int) Topic {
	return Topic{topic.name, topic.id, []int32{int32(partition)}}
}

func namesOf(topics []Topic) []string {
	return each(topics, func(topic Topic) string { return topic.name })
}

func newNode() *Node {
	return &Node{Connection: dialPlaintext(), sharedCounts: map[string]int{}}
}

func (node *Node) afterLoad(cleanup func()) {
	node.cleanups = append(node.cleanups, cleanup)
}

func (node *Node) finishLoad() {
	for _, cleanup := range node.cleanups {
		cleanup()
	}
	node.cleanups = nil
	node.deleteOwnTopics()
}

// connect opens a connection that lasts until the load finishes.
func (node *Node) connect() *Connection {
	connection := dialPlaintext()
	node.afterLoad(connection.close)
	return connection
}

func (node *Node) connections(count int) []*Connection {
	return times(count, func(int) *Connection { return node.connect() })
}

func (node *Node) uniqueName(prefix string) string {
	node.nameCount++
	return fmt.Sprint(prefix, "-", node.nameCount)
}

// missing returns those of `count` numbered names that it has not returned before. The caller creates these items.
func (node *Node) missing(prefix string, count int) []string {
	existing := node.sharedCounts[prefix]
	node.sharedCounts[prefix] = max(existing, count)
	return numbered(prefix, count)[min(existing, count):]
}

// partitions returns shared topics with this many partitions, rounded up to a whole topic. None is empty.
func (node *Node) partitions(count int) []Topic {
	topicCount := (count + partitionsPerTopic - 1) / partitionsPerTopic
	for names := range slices.Chunk(node.missing("company.orders.events", topicCount), 20) {
		topics := node.createTopics(names, partitionsPerTopic, "retention.ms=86400000")
		node.call(produce(oneRecord(), topics...))
		node.sharedTopics = append(node.sharedTopics, topics...)
	}
	return node.sharedTopics[:topicCount]
}

func (node *Node) firstPartition() Topic {
	return node.partitions(1)[0].only(0)
}

// ownTopic creates an empty topic for the current load. The configs have the form KEY=VALUE.
func (node *Node) ownTopic(partitions int, configs ...string) Topic {
	topic := node.createTopics([]string{node.uniqueName("topic")}, partitions, configs...)[0]
	node.ownTopics = append(node.ownTopics, topic)
	return topic
}

func (node *Node) deleteOwnTopics() {
	if len(node.ownTopics) > 0 {
		node.call(&kmsg.DeleteTopicsRequest{TimeoutMillis: requestTimeoutMs, TopicNames: namesOf(node.ownTopics)})
	}
	node.ownTopics = nil
}

// createTopics returns when the node leads all new partitions.
func (node *Node) createTopics(names []string, partitions int, configs ...string) []Topic {
	template := kmsg.CreateTopicsRequestTopic{NumPartitions: int32(partitions), ReplicationFactor: 1}
	for _, config := range configs {
		key, value, _ := strings.Cut(config, "=")
		template.Configs = append(template.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
	}
	request := &kmsg.CreateTopicsRequest{TimeoutMillis: requestTimeoutMs}
	for _, name := range names {
		template.Topic = name
		request.Topics = append(request.Topics, template)
	}

	indexes := times(partitions, func(index int) int32 { return int32(index) })
	var topics []Topic
	for _, created := range node.call(request).(*kmsg.CreateTopicsResponse).Topics {
		topics = append(topics, Topic{created.Topic, created.TopicID, indexes})
	}
	eventually(func() { node.call(listOffsets(latest, topics...)) })
	return topics
}

func (node *Node) configure(kind kmsg.ConfigResourceType, name, key string, value any) {
	resource := kmsg.IncrementalAlterConfigsRequestResource{
		ResourceType: kind,
		ResourceName: name,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: new(fmt.Sprint(value))}},
	}
	node.call(&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}})
}

// awaitGroupCoordinator waits until the offsets topic exists, and all its partitions are loaded.
func (node *Node) awaitGroupCoordinator() {
	eventually(func() {
		node.call(&kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{"any"}})
		node.call(offsetFetch(numbered("any", 500)...))
	})
}

// newGroup returns an unused group id whose coordinator is ready.
func (node *Node) newGroup() string {
	node.awaitGroupCoordinator()
	return node.uniqueName("group")
}

// groups returns shared groups without members, which have the offsets of one topic.
func (node *Node) groups(count int) []string {
	const prefix = "company.service"
	node.awaitGroupCoordinator()
	for _, group := range node.missing(prefix, count) {
		node.call(offsetCommit(group, node.partitions(partitionsPerTopic)...))
	}
	return numbered(prefix, count)
}

// fetchAtEnd returns a request for the records after the current end of each partition.
func (node *Node) fetchAtEnd(topics ...Topic) *kmsg.FetchRequest {
	request := fetch(0, topics...)
	for index, topic := range topics {
		response := node.call(listOffsets(latest, topic)).(*kmsg.ListOffsetsResponse)
		for _, end := range response.Topics[0].Partitions {
			request.Topics[index].Partitions[end.Partition].FetchOffset = end.Offset
		}
	}
	return request
}

// awaitBackgroundWork gives the node time for work that no response reports, such as applying a config, flushing a
// segment or deleting files.
func awaitBackgroundWork() {
	time.Sleep(500 * time.Millisecond)
}
