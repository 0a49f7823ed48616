// Raw producers for the partitions of an existing topic on any number of brokers.

package main

import (
	"bufio"
	"encoding/binary"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	metadataVersion    = 7
	listOffsetsVersion = 4
	latestTimestamp    = -1
	offsetsPollPause   = 5 * time.Millisecond
	responseTimeout    = time.Minute
)

var (
	duration = flag.Duration("duration", 0, "spread: produce for this long instead of -count records")
	interval = flag.Duration("interval", 0, "spread: the time between the requests of one connection")
)

// bufferedConn receives a small response with one system call.
type bufferedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c bufferedConn) Read(buffer []byte) (int, error) { return c.reader.Read(buffer) }

func dialAddress(address string) *raw {
	connection, err := net.Dial("tcp", address)
	die(err)
	return &raw{Conn: bufferedConn{connection, bufio.NewReader(connection)}}
}

// partitionsByLeader groups the first -partitions partitions of -topic by the address of their leader.
func partitionsByLeader() map[string][]int32 {
	connection := dial()
	defer connection.Close()
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: topic}}
	response := connection.call(request, metadataVersion).(*kmsg.MetadataResponse)
	addresses := map[int32]string{}
	for _, broker := range response.Brokers {
		addresses[broker.NodeID] = net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
	}
	byLeader, found := map[string][]int32{}, 0
	for _, partition := range response.Topics[0].Partitions {
		if address, hasLeader := addresses[partition.Leader]; hasLeader && int(partition.Partition) < *partitions {
			byLeader[address] = append(byLeader[address], partition.Partition)
			found++
		}
	}
	if found != *partitions {
		die(fmt.Errorf("only %d of %d partitions of %s have a leader", found, *partitions, *topic))
	}
	return byLeader
}

// rawProducer has one request with one batch in flight, and writes to its partitions in turn.
type rawProducer struct {
	connection *raw
	partitions []int32
	// Its own copies, because it writes the partition index into them.
	requests       []preparedRequest
	records, bytes int
	latenciesMs    []float64
}

// connectProducers opens -clients connections to each leader. They share a partition only if there are too few.
func connectProducers() []*rawProducer {
	requests, byLeader := prepareRequests(*batch), partitionsByLeader()
	var producers []*rawProducer
	for _, address := range slices.Sorted(maps.Keys(byLeader)) {
		led := byLeader[address]
		for index := range *clients {
			producer := &rawProducer{connection: dialAddress(address), requests: slices.Clone(requests)}
			for position := index % len(led); position < len(led); position += *clients {
				producer.partitions = append(producer.partitions, led[position])
			}
			for position := range requests {
				producer.requests[position].frame = slices.Clone(requests[position].frame)
			}
			// The broker has accepted the connection before the measurement begins.
			producer.connection.call(kmsg.NewPtrApiVersionsRequest(), 0)
			producers = append(producers, producer)
		}
	}
	return producers
}

func (p *rawProducer) run(firstDue time.Time, isFinished func() bool) {
	for turn := 0; ; turn++ {
		if *interval > 0 {
			time.Sleep(time.Until(firstDue.Add(time.Duration(turn) * *interval)))
		}
		if isFinished() {
			return
		}
		request := p.requests[turn%len(p.requests)]
		binary.BigEndian.PutUint32(request.frame[request.partitionAt:], uint32(p.partitions[turn%len(p.partitions)]))
		sent := time.Now()
		die(p.connection.SetDeadline(sent.Add(responseTimeout)))
		_, err := p.connection.Write(request.frame)
		die(err)
		p.connection.awaitProduceResponse()
		p.latenciesMs = append(p.latenciesMs, time.Since(sent).Seconds()*1000)
		p.records, p.bytes = p.records+request.records, p.bytes+len(request.frame)
	}
}

// spread sends JSON records in batches of at most -batch bytes before compression, or of one record.
func spread() map[string]any {
	producers := connectProducers()
	// Paced producers start at random times, so that they send neither together nor in step with a follower's fetches.
	random := rand.New(rand.NewPCG(1, 1))
	start := time.Now()
	var running sync.WaitGroup
	for _, producer := range producers {
		isFinished := func() bool { return producer.records*len(producers) >= *count }
		if *duration > 0 {
			isFinished = func() bool { return producer.records > 0 && time.Since(start) >= *duration }
		}
		firstDue := start.Add(time.Duration(random.Float64() * float64(*interval)))
		running.Go(func() { producer.run(firstDue, isFinished) })
	}
	running.Wait()
	took := time.Since(start).Seconds()
	records, bytes, latencies := 0, 0, []float64{}
	for _, producer := range producers {
		records, bytes = records+producer.records, bytes+producer.bytes
		latencies = append(latencies, producer.latenciesMs...)
	}
	slices.Sort(latencies)
	return map[string]any{"records": records, "gb": float64(bytes) / 1e9, "secs": took,
		"rps": float64(records) / took, "MBps": float64(bytes) / 1e6 / took,
		"ack_min": quantile(latencies, 0), "ack_p50": quantile(latencies, .5), "ack_p99": quantile(latencies, .99)}
}

// sumOfHighWatermarks returns false if a partition has an error, as it has until its leader has opened it.
func (c *raw) sumOfHighWatermarks(indexes []int32) (int64, bool) {
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: *topic}}
	for _, index := range indexes {
		partition := kmsg.NewListOffsetsRequestTopicPartition()
		partition.Partition, partition.Timestamp = index, latestTimestamp
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, partition)
	}
	sum := int64(0)
	for _, partition := range c.call(request, listOffsetsVersion).(*kmsg.ListOffsetsResponse).Topics[0].Partitions {
		if partition.ErrorCode != 0 {
			return 0, false
		}
		sum += partition.Offset
	}
	return sum, true
}

// awaitOffsets waits for up to -secs seconds until the high watermarks of -topic add up to at least -count.
func awaitOffsets() map[string]any {
	connections := map[*raw][]int32{}
	for address, indexes := range partitionsByLeader() {
		connections[dialAddress(address)] = indexes
	}
	total := int64(0)
	for start := time.Now(); time.Since(start) < time.Duration(*secs)*time.Second; time.Sleep(offsetsPollPause) {
		isComplete := true
		total = 0
		for connection, indexes := range connections {
			sum, isKnown := connection.sumOfHighWatermarks(indexes)
			total, isComplete = total+sum, isComplete && isKnown
		}
		if isComplete && total >= int64(*count) {
			return map[string]any{"offsets": total}
		}
	}
	die(fmt.Errorf("%s has only %d of %d records, or a partition is unavailable", *topic, total, *count))
	return nil
}
