// Loads whose cost can depend on what a log contains, or on the number of its readers.

package main

import (
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const historyBatchRecords = 20

var logLoads = []Load{
	{"fan-out", "One record for N waiting consumers", 20, fanOut},
	{"fan-out-min-bytes", "One record while N consumers of 12 partitions wait for 1 MB", 2, fanOutWithMinBytes},
	{"time-lookup", "ListOffsets at a random time in N batches", 2000, timeLookup},
	{"random-fetch", "A fetch of one of N batches", 2000, randomFetch},
	{"segments", "A record and its fetch after N segments", 100, followAfterSegments},
	{"delete-records", "A record and DeleteRecords for one of N partitions", 100, produceAndDelete},
	{"transaction", "A transaction on N partitions", 10, transaction},
	{"transaction-offsets", "A transaction with one record and N offsets", 10, transactionWithOffsets},
	{"aborted-tail", "A record and its `read_committed` fetch after N aborts", 300, followAfterAborts},
	{"aborted-start", "A `read_committed` fetch of 64 KiB before N aborts", 1000, fetchBeforeAborts},
	{"list-transactions", "ListTransactions with N transactional ids", 1000, listTransactions},
	{"producer-ids", "The first record of a producer after N others", 50_000, newProducers},
	{"compaction", "Compacting N records, two for each key", 200_000, compaction(noCodec, 500)},
	{"compaction-zstd", "Compacting N records in zstd batches of ten", 20_000, compaction(zstdCodec, 10)},
}

// follow returns an operation that appends a record to a topic's only partition, where consumers wait for it.
func follow(node *Node, topic Topic, consumerCount int) Operation {
	consumers := node.connections(consumerCount)
	request := node.fetchAtEnd(topic)
	request.MaxWaitMillis = requestTimeoutMs

	return Operation{run: func() {
		for _, consumer := range consumers {
			consumer.send(request)
		}
		batch := oneRecord()
		node.call(produce(batch, topic))
		for _, consumer := range consumers {
			expect(fetchedBytes(consumer.receive(request)) == len(batch), "the fetch did not return the new record")
		}
		request.Topics[0].Partitions[0].FetchOffset++
	}}
}

func fanOut(node *Node, consumers int) Operation {
	return follow(node, node.ownTopic(1), consumers)
}

func fanOutWithMinBytes(node *Node, consumers int) Operation {
	const partitions = 12
	topic := node.ownTopic(partitions)
	for _, consumer := range node.connections(consumers) {
		request := fetch(0, topic)
		request.MinBytes = 1e6
		inBackground(func() {
			for _, partition := range consumer.call(request).(*kmsg.FetchResponse).Topics[0].Partitions {
				request.Topics[0].Partitions[partition.Partition].FetchOffset = partition.HighWatermark
			}
		})
	}
	return Operation{run: func() { node.call(produce(oneRecord(), topic.only(rand.Intn(partitions)))) }}
}

// history returns a topic whose batches are a millisecond apart.
func history(node *Node, batches int) (topic Topic, firstTimestamp int64) {
	topic = node.ownTopic(1)
	firstTimestamp = time.Now().UnixMilli() - int64(batches)
	records := orders(historyBatchRecords)
	node.pipeline(batches, func(index int) kmsg.Request {
		return produce(Batch{records: records, timestamp: firstTimestamp + int64(index)}.encode(), topic)
	})
	return topic, firstTimestamp
}

func timeLookup(node *Node, batches int) Operation {
	topic, firstTimestamp := history(node, batches)
	return Operation{run: func() { node.call(listOffsets(firstTimestamp+int64(rand.Intn(batches)), topic)) }}
}

func randomFetch(node *Node, batches int) Operation {
	topic, _ := history(node, batches)
	return Operation{run: func() {
		request := fetch(int64(historyBatchRecords*rand.Intn(batches)), topic)
		request.MaxBytes = 1
		expect(fetchedBytes(node.call(request)) > 0, "the fetch returned no batch")
	}}
}

func followAfterSegments(node *Node, segments int) Operation {
	const segmentMs = 3_600_000
	topic := node.ownTopic(1, fmt.Sprint("segment.ms=", segmentMs), "retention.ms=-1")
	for index := range int64(segments) {
		node.call(produce(Batch{records: oneOrder, timestamp: 1 + 2*segmentMs*index}.encode(), topic))
	}
	return follow(node, topic, 1)
}

// produceAndDelete resembles Kafka Streams, which deletes the records of its repartition topics.
func produceAndDelete(node *Node, partitions int) Operation {
	topic := node.ownTopic(partitions)
	node.call(produce(oneRecord(), topic))
	node.call(deleteRecords(topic))
	return Operation{run: func() {
		node.call(produce(oneRecord(), topic.only(0)))
		node.call(deleteRecords(topic.only(0)))
	}}
}

func transaction(node *Node, partitions int) Operation {
	topics := node.partitions(partitions)
	nextProducer := node.producers()
	return Operation{run: func() {
		producer := nextProducer()
		producer.write(topics...)
		producer.end(commit)
	}}
}

func transactionWithOffsets(node *Node, offsets int) Operation {
	group := node.newGroup()
	topics := node.partitions(offsets)
	nextProducer := node.producers()
	return Operation{run: func() {
		producer := nextProducer()
		producer.write(topics[0].only(0))
		producer.sendOffsets(group, topics...)
		producer.end(commit)
	}}
}

// topicWithAborts returns when each transaction's record is followed by its marker.
func topicWithAborts(node *Node, aborts int) Topic {
	topic := node.ownTopic(1)
	nextProducer := node.producers()
	for range aborts {
		producer := nextProducer()
		producer.write(topic)
		producer.end(abort)
	}

	eventually(func() {
		end := node.call(listOffsets(latest, topic)).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset
		expect(end >= int64(2*aborts), "markers are missing")
	})
	return topic
}

func followAfterAborts(node *Node, aborts int) Operation {
	return follow(node, topicWithAborts(node, aborts), 1)
}

func fetchBeforeAborts(node *Node, aborts int) Operation {
	request := fetch(0, topicWithAborts(node, aborts))
	request.MaxBytes = 64 << 10
	return node.repeat(request)
}

func listTransactions(node *Node, ids int) Operation {
	for _, id := range node.missing("application", ids) {
		node.producer(id)
	}
	return node.repeat(&kmsg.ListTransactionsRequest{})
}

func newProducers(node *Node, earlierProducers int) Operation {
	topic := node.ownTopic(1)
	firstRequest := func() kmsg.Request {
		return produce(Batch{records: oneOrder, producer: &Producer{id: rand.Int63()}}.encode(), topic)
	}
	node.pipeline(earlierProducers, func(int) kmsg.Request { return firstRequest() })
	return Operation{run: func() { node.call(firstRequest()) }}
}

// compaction fills a topic before each round. The operation enables compaction, and waits for the cleaner.
func compaction(codec Codec, batchRecords int) Prepare {
	return func(node *Node, records int) Operation {
		shortenCleanerBackoff(node)
		batches := oldBatches(codec, max(1, records/batchRecords), batchRecords)
		var topic Topic

		stage := func() {
			node.deleteOwnTopics()
			topic = node.ownTopic(1, "retention.ms=-1", "min.cleanable.dirty.ratio=0.001")
			node.pipeline(len(batches), func(index int) kmsg.Request { return produce(batches[index], topic) })
			node.call(produce(oneRecord(), topic)) // Its current timestamp rolls the segment.
			awaitBackgroundWork()
		}
		run := func() {
			node.configure(kmsg.ConfigResourceTypeTopic, topic.name, "cleanup.policy", "compact")
			awaitCleanedOffset(topic, len(batches)*batchRecords)
		}
		return Operation{run: run, stage: stage, isOncePerRound: true}
	}
}

// shortenCleanerBackoff lasts only for this load, because the cleaner's searches would add to the cost of others.
func shortenCleanerBackoff(node *Node) {
	const defaultMs = 15_000
	setBackoff := func(ms int) { node.configure(kmsg.ConfigResourceTypeBroker, "", "log.cleaner.backoff.ms", ms) }
	setBackoff(200)
	node.afterLoad(func() { setBackoff(defaultMs) })
}

// oldBatches returns batches from 1970 with random keys, of which there are half as many as records.
func oldBatches(codec Codec, count, batchRecords int) [][]byte {
	random := rand.New(rand.NewSource(1))
	keys := count * batchRecords / 2
	record := func(int) kmsg.Record {
		return kmsg.Record{Key: fmt.Append(nil, "customer-", random.Intn(keys)), Value: oneOrder[0].Value[:40]}
	}
	return times(count, func(int) []byte {
		return Batch{records: times(batchRecords, record), codec: codec, timestamp: 1}.encode()
	})
}

func awaitCleanedOffset(topic Topic, offset int) {
	line := fmt.Sprintf("\n%s 0 %d\n", topic.name, offset)
	eventually(func() {
		checkpoint := must(os.ReadFile(filepath.Join(*dataDir, "cleaner-offset-checkpoint")))
		expect(strings.Contains(string(checkpoint), line), "%s is not compacted", topic.name)
	})
}
