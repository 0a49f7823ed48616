// Raw clients for partition 0 of an existing topic on one broker. They cost almost no CPU themselves.

package main

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// The size of a batch before compression.
	replayBatchBytes = 64 << 10
	// The default of max.in.flight.requests.per.connection in Kafka's Java producer.
	replayInFlight = 5
	produceVersion = 7
	fetchVersion   = 11
)

// The codec numbers in the attributes of a batch.
var codecNumbers = map[string]int16{"none": 0, "gzip": 1, "snappy": 2, "lz4": 3, "zstd": 4}

// events returns a generator of JSON documents of about 200 bytes. It yields the same ones in every run.
func events() func(id int) []byte {
	random := rand.New(rand.NewPCG(1, 1))
	words := make([][]byte, 2000)
	for i := range words {
		for range 3 + random.IntN(7) {
			words[i] = append(words[i], byte('a'+random.IntN(26)))
		}
	}
	kinds := []string{"view", "click", "order"}
	return func(id int) []byte {
		text := fmt.Appendf(nil, `{"id": %d, "user": %d, "type": "%s", "amount": %d, "at": %d, "note": "`,
			id, random.IntN(1e6), kinds[random.IntN(len(kinds))], random.IntN(1e5), 1766000000000+id*7)
		for len(text) < 195 {
			text = append(append(text, words[random.IntN(len(words))]...), ' ')
		}
		return append(text[:len(text)-1], `"}`...)
	}
}

func compressed(records []byte) []byte {
	var out bytes.Buffer
	var writer io.WriteCloser
	switch *compress {
	case "none":
		return records
	case "snappy":
		return snappy.Encode(nil, records)
	case "gzip":
		writer = gzip.NewWriter(&out)
	case "lz4":
		// These are the frame options of Kafka's Java producer.
		frames := lz4.NewWriter(&out)
		die(frames.Apply(lz4.BlockSizeOption(lz4.Block64Kb), lz4.ChecksumOption(false)))
		writer = frames
	case "zstd":
		encoder, err := zstd.NewWriter(&out, zstd.WithEncoderCRC(false), zstd.WithWindowSize(128<<10))
		die(err)
		writer = encoder
	default:
		die(fmt.Errorf("unknown codec %s", *compress))
	}
	_, err := writer.Write(records)
	die(errors.Join(err, writer.Close()))
	return out.Bytes()
}

func encodeBatch(records []byte, count int) []byte {
	now := time.Now().UnixMilli()
	header := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1, Magic: 2, Attributes: codecNumbers[*compress], LastOffsetDelta: int32(count - 1),
		FirstTimestamp: now, MaxTimestamp: now, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1,
		NumRecords: int32(count), Records: compressed(records),
	}
	encoded := header.AppendTo(nil)
	binary.BigEndian.PutUint32(encoded[8:], uint32(len(encoded)-12))
	binary.BigEndian.PutUint32(encoded[17:], crc32.Checksum(encoded[21:], crc32.MakeTable(crc32.Castagnoli)))
	return encoded
}

type preparedRequest struct {
	frame   []byte
	records int
	// The position of the partition index in the frame.
	partitionAt int
}

// prepareRequests encodes -keys records with distinct keys as Produce requests of one batch each.
func prepareRequests(batchBytes int) []preparedRequest {
	var requests []preparedRequest
	event := events()
	for id := 0; id < *keys; {
		var records []byte
		count := 0
		for ; id < *keys && (count == 0 || len(records) < batchBytes-256); id, count = id+1, count+1 {
			record := kmsg.Record{OffsetDelta: int32(count), Key: []byte(strconv.Itoa(id)), Value: event(id)}
			// While the length is zero, it is encoded in one byte.
			record.Length = int32(len(record.AppendTo(nil)) - 1)
			records = record.AppendTo(records)
		}
		request := kmsg.NewPtrProduceRequest()
		request.Version, request.Acks, request.TimeoutMillis = produceVersion, -1, 30000
		if *acks == "1" {
			request.Acks = 1
		}
		partition := kmsg.ProduceRequestTopicPartition{Records: encodeBatch(records, count)}
		request.Topics = []kmsg.ProduceRequestTopic{{Topic: *topic, Partitions: []kmsg.ProduceRequestTopicPartition{partition}}}
		frame := formatter.AppendRequest(nil, request, 1)
		// The frame ends with the partition index, the length of the batch, and the batch.
		requests = append(requests, preparedRequest{frame, count, len(frame) - len(partition.Records) - 8})
	}
	return requests
}

func (c *raw) awaitProduceResponse() {
	var head [8]byte
	_, err := io.ReadFull(c, head[:])
	die(err)
	body := make([]byte, binary.BigEndian.Uint32(head[:])-4)
	_, err = io.ReadFull(c, body)
	die(err)
	response := kmsg.ProduceResponse{Version: produceVersion}
	die(response.ReadFrom(body))
	if code := response.Topics[0].Partitions[0].ErrorCode; code != 0 {
		die(fmt.Errorf("produce: code %d", code))
	}
}

// replay sends the same batches of JSON records repeatedly, until at least -count records are acknowledged.
func replay() map[string]any {
	requests, c := prepareRequests(replayBatchBytes), dial()
	start := time.Now()
	records, sent, inFlight := 0, 0, 0
	for next := 0; records < *count; next++ {
		if inFlight == replayInFlight {
			c.awaitProduceResponse()
			inFlight--
		}
		request := requests[next%len(requests)]
		_, err := c.Write(request.frame)
		die(err)
		records, sent, inFlight = records+request.records, sent+len(request.frame), inFlight+1
	}
	for range inFlight {
		c.awaitProduceResponse()
	}
	took := time.Since(start).Seconds()
	return map[string]any{"records": records, "gb": float64(sent) / 1e9, "secs": took, "rps": float64(records) / took}
}

// drain fetches from offset 0 at -rate MB a second, for -secs seconds or until the end of the log.
func drain() map[string]any {
	c, start := dial(), time.Now()
	offset, end, fetched := int64(0), int64(0), 0
	for time.Since(start) < time.Duration(*secs)*time.Second {
		partition := kmsg.NewFetchRequestTopicPartition()
		partition.FetchOffset, partition.PartitionMaxBytes = offset, 1<<20
		request := kmsg.NewPtrFetchRequest()
		request.Topics = []kmsg.FetchRequestTopic{{Topic: *topic, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
		data := c.call(request, fetchVersion).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if data.ErrorCode != 0 {
			die(fmt.Errorf("fetch: code %d", data.ErrorCode))
		}
		// The last batch may be incomplete.
		for rest := data.RecordBatches; len(rest) >= 12; {
			length := 12 + int(binary.BigEndian.Uint32(rest[8:]))
			if length > len(rest) {
				break
			}
			offset = int64(binary.BigEndian.Uint64(rest)) + int64(binary.BigEndian.Uint32(rest[23:])) + 1
			rest, fetched = rest[length:], fetched+length
		}
		if end = data.HighWatermark; offset >= end {
			break
		}
		time.Sleep(time.Until(start.Add(time.Duration(fetched / *rate) * time.Microsecond)))
	}
	took := time.Since(start).Seconds()
	return map[string]any{"gb": float64(fetched) / 1e9, "secs": took, "MBps": float64(fetched) / 1e6 / took,
		"offset": offset, "high_watermark": end}
}
