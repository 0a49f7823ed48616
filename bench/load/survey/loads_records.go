// Loads that produce different kinds of batches to one partition.

package main

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A topic that has received more than this is replaced before the next round, so that a warm-up cannot fill the disk.
const topicBytesMax = 500 << 20

var recordLoads = []Load{
	{"single", "A batch of one record", noSize, withSize(1, producing(orders, noCodec))},
	{"gzip", "A gzip batch of N records", 50, producing(orders, gzipCodec)},
	{"snappy", "A snappy batch of N records", 50, producing(orders, snappyCodec)},
	{"zstd", "A zstd batch of N records", 50, producing(orders, zstdCodec)},
	{"snappy-documents", "A snappy batch of N records of 20 kB", 4, producing(documents, snappyCodec)},
	{"zstd-documents", "A zstd batch of N records of 20 kB", 4, producing(documents, zstdCodec)},
	{"to-gzip", "The broker compresses N records with gzip", 50, converting(noCodec, "gzip")},
	{"to-snappy", "The broker compresses N records with snappy", 50, converting(noCodec, "snappy")},
	{"to-lz4", "The broker compresses N records with lz4", 50, converting(noCodec, "lz4")},
	{"to-zstd", "The broker compresses N records with zstd", 50, converting(noCodec, "zstd")},
	{"single-to-gzip", "The broker compresses one record with gzip", noSize, withSize(1, converting(noCodec, "gzip"))},
	{"single-to-zstd", "The broker compresses one record with zstd", noSize, withSize(1, converting(noCodec, "zstd"))},
	{"to-uncompressed", "The broker decompresses N records", 50, converting(lz4Codec, "uncompressed")},
	{"append-time", "A batch of N records with LogAppendTime", 50,
		producing(orders, noCodec, "message.timestamp.type=LogAppendTime")},
	{"headers", "A batch of N records with 50 headers", 10, producing(ordersWithHeaders, noCodec)},
	{"headers-lz4", "An lz4 batch of N records with 50 headers", 10, producing(ordersWithHeaders, lz4Codec)},
	{"tiny", "A batch of N records of 8 bytes", 1000, producing(tinyRecords, noCodec)},
	{"large", "One record of N bytes", 800_000, producing(largeRecord, noCodec)},
}

func producing(records func(size int) []kmsg.Record, codec Codec, configs ...string) Prepare {
	return func(node *Node, size int) Operation {
		batch := Batch{records: records(size), codec: codec}.encode()
		request := produce(batch, node.ownTopic(1, configs...))
		sentBytes := 0

		stage := func() {
			if sentBytes > topicBytesMax {
				node.deleteOwnTopics()
				request = produce(batch, node.ownTopic(1, configs...))
				sentBytes = 0
				awaitBackgroundWork()
			}
		}
		run := func() {
			node.call(request)
			sentBytes += len(batch)
		}
		return Operation{run: run, stage: stage}
	}
}

func converting(from Codec, to string) Prepare {
	return producing(orders, from, "compression.type="+to)
}

// documents returns records with 100 orders each.
func documents(count int) []kmsg.Record {
	records := make([]kmsg.Record, count)
	for index, order := range orders(100 * count) {
		record := &records[index%count]
		record.Value = append(record.Value, order.Value...)
	}
	return records
}

func ordersWithHeaders(count int) []kmsg.Record {
	return each(orders(count), func(record kmsg.Record) kmsg.Record {
		for index := range 50 {
			record.Headers = append(record.Headers, kmsg.Header{Key: fmt.Sprint("x-trace-", index), Value: record.Key})
		}
		return record
	})
}

func tinyRecords(count int) []kmsg.Record {
	return times(count, func(int) kmsg.Record { return kmsg.Record{Value: []byte("12345678")} })
}

func largeRecord(bytes int) []kmsg.Record {
	return []kmsg.Record{{Value: make([]byte, bytes)}}
}
