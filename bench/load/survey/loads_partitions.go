// Loads on a node with many partitions: wide fetches, and the requests of tools that monitor a cluster.

package main

import (
	"io"
	"math/rand"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var partitionLoads = []Load{
	{"idle", "2.5 s without requests, with N partitions", 1000, idle},
	{"metadata-all", "Metadata of all N partitions", 1000, besidePartitions(&kmsg.MetadataRequest{})},
	{"metadata-named", "Metadata that names N partitions' topics", 1000, namedMetadata},
	{"metadata-one", "Metadata of one topic among N partitions", 1000, metadataOfOneTopic},
	{"describe-partitions", "The first page of DescribeTopicPartitions with N partitions", 1000,
		besidePartitions(kmsg.NewPtrDescribeTopicPartitionsRequest())},
	{"end-offsets", "ListOffsets of N partitions", 1000, offsetsAt(latest)},
	{"offsets-by-time", "ListOffsets of N partitions by timestamp", 1000, offsetsAt(1)},
	{"log-dirs", "DescribeLogDirs of N partitions", 1000, besidePartitions(&kmsg.DescribeLogDirsRequest{})},
	{"log-dirs-one", "DescribeLogDirs of one topic among N partitions", 1000, logDirsOfOneTopic},
	{"topic-configs", "DescribeConfigs of the topics of N partitions", 1000, topicConfigs()},
	{"topic-configs-one-key", "DescribeConfigs of one key for the topics of N partitions", 1000,
		topicConfigs("cleanup.policy")},
	{"broker-configs", "DescribeConfigs of the broker", noSize,
		besidePartitions(describeConfigs(kmsg.ConfigResourceTypeBroker, []string{"1"}))},
	{"describe-cluster", "DescribeCluster with N partitions", 1000,
		besidePartitions(kmsg.NewPtrDescribeClusterRequest())},
	{"reassignments", "ListPartitionReassignments with N partitions", 1000,
		besidePartitions(kmsg.NewPtrListPartitionReassignmentsRequest())},
	{"fetch-idle", "A fetch without a session expires on N partitions", 200, expiringFetch},
	{"fetch-sessionless", "One record for a consumer of N partitions without a session", 200,
		Tail{records: 1, consumers: 1}.prepare},
	{"fetch-session", "One record for a consumer of N partitions", 200,
		Tail{records: 1, consumers: 1, hasSessions: true}.prepare},
	{"min-bytes-sessionless", "A consumer of N partitions without a session waits for 200 records", 20,
		Tail{records: 200, consumers: 1}.prepare},
	{"min-bytes-session", "A consumer of N partitions waits for 200 records", 20,
		Tail{records: 200, consumers: 1, hasSessions: true}.prepare},
	{"min-bytes-busy", "A consumer of N partitions waits for 1,000 records", 50,
		Tail{records: 1000, consumers: 1, hasSessions: true}.prepare},
	{"min-bytes-five-groups", "Five consumers of N partitions wait for 1,000 records", 50,
		Tail{records: 1000, consumers: 5, hasSessions: true}.prepare},
	{"produce-wide", "A record for each of N partitions", 200, produceToAll},
	{"create-delete", "Creating and deleting a topic beside N partitions", 1000, createAndDelete},
	{"alter-topic", "Changing one topic's config beside N partitions", 1000, alterTopic},
	{"alter-broker", "Changing a replication throttle with N partitions", 1000, alterBroker},
	{"scrape", "A scrape of the usual metrics with N partitions", 1000, scraping(metricsAddress)},
	{"scrape-rules", "A scrape with the JMX exporter's rules and N partitions", 1000, scraping(exporterAddress)},
}

func idle(node *Node, partitions int) Operation {
	node.partitions(partitions)
	return Operation{run: func() { time.Sleep(2500 * time.Millisecond) }}
}

// besidePartitions repeats a request that names no partitions.
func besidePartitions(request kmsg.Request) Prepare {
	return func(node *Node, partitions int) Operation {
		node.partitions(partitions)
		return node.repeat(request)
	}
}

func namedMetadata(node *Node, partitions int) Operation {
	return node.repeat(metadata(node.partitions(partitions)...))
}

func metadataOfOneTopic(node *Node, partitions int) Operation {
	return node.repeat(metadata(node.partitions(partitions)[0]))
}

func offsetsAt(timestamp int64) Prepare {
	return func(node *Node, partitions int) Operation {
		return node.repeat(listOffsets(timestamp, node.partitions(partitions)...))
	}
}

func logDirsOfOneTopic(node *Node, partitions int) Operation {
	topic := node.partitions(partitions)[0]
	entries := []kmsg.DescribeLogDirsRequestTopic{{Topic: topic.name, Partitions: topic.partitions}}
	return node.repeat(&kmsg.DescribeLogDirsRequest{Topics: entries})
}

func topicConfigs(keys ...string) Prepare {
	return func(node *Node, partitions int) Operation {
		return node.repeat(describeConfigs(kmsg.ConfigResourceTypeTopic, namesOf(node.partitions(partitions)), keys...))
	}
}

func expiringFetch(node *Node, partitions int) Operation {
	request := node.fetchAtEnd(node.partitions(partitions)...)
	request.MaxWaitMillis = 2
	return node.repeat(request)
}

func produceToAll(node *Node, partitions int) Operation {
	return node.repeat(produce(oneRecord(), node.partitions(partitions)...))
}

func createAndDelete(node *Node, partitions int) Operation {
	node.partitions(partitions)
	return Operation{run: func() {
		node.ownTopic(1)
		node.deleteOwnTopics()
	}}
}

func alterTopic(node *Node, partitions int) Operation {
	topic := node.partitions(partitions)[0]
	return Operation{run: func() {
		node.configure(kmsg.ConfigResourceTypeTopic, topic.name, "retention.ms", 1e8+rand.Intn(1e8))
	}}
}

func alterBroker(node *Node, partitions int) Operation {
	node.partitions(partitions)
	return Operation{run: func() {
		node.configure(kmsg.ConfigResourceTypeBroker, "1", "leader.replication.throttled.rate", 1e8+rand.Intn(1e8))
		awaitBackgroundWork()
	}}
}

func scraping(address *string) Prepare {
	const bytesPerPartitionMin = 100
	// Like Prometheus, the client accepts gzip. Unlike Go's default one, it uses no proxy.
	client := http.Client{Timeout: timeout, Transport: &http.Transport{}}
	return func(node *Node, partitions int) Operation {
		node.partitions(partitions)
		return Operation{run: func() {
			response := must(client.Get("http://" + *address + "/metrics"))
			defer response.Body.Close()
			expect(response.StatusCode == http.StatusOK, "the scrape has the status %s", response.Status)

			bytes := int(must(io.Copy(io.Discard, response.Body)))
			expect(bytes > bytesPerPartitionMin*partitions, "the scrape has only %d bytes", bytes)
		}}
	}
}
