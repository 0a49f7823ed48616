// One producer and one consumer of a partition whose replicas are in different zones.

package main

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// The broker in the consumer's zone.
	nearbyBroker = 2
	// For this time after a redirect, Milena's leader sends each high watermark to all followers.
	redirectTimeout = 2 * time.Second
	// This exceeds replica.fetch.wait.max.ms, so that no record brings the high watermark of the previous one. It also
	// avoids the round trip after that timeout, in which no fetch is parked.
	quietGap          = 800 * time.Millisecond
	quietRecords      = 3
	sequentialRecords = 20
)

var (
	consumerRack = flag.String("rack", "", "zone-latency, zone-bytes: the consumer's client.rack")
	sourceBroker = flag.Int("source", 1, "zone-latency, zone-bytes: the broker that has to serve the consumer")
)

type zoneClients struct {
	producer *kgo.Client
	begun    time.Time
	// The latency of each record, in milliseconds.
	acknowledged, consumed chan float64
	// The consumer's requests to the brokers of other zones, and their responses.
	remoteBytes atomic.Int64
}

func (z *zoneClients) OnBrokerE2E(broker kgo.BrokerMetadata, _ int16, request kgo.BrokerE2E) {
	if broker.NodeID != nearbyBroker {
		z.remoteBytes.Add(int64(request.BytesWritten + request.BytesRead))
	}
}

func (z *zoneClients) OnFetchBatchRead(broker kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	if int(broker.NodeID) != *sourceBroker {
		die(fmt.Errorf("broker %d served the consumer instead of broker %d", broker.NodeID, *sourceBroker))
	}
}

// connectZoneClients returns once a first record has passed through the topic.
func connectZoneClients(ctx context.Context) *zoneClients {
	*linger = 0
	producer, err := client(producerOpts()...)
	die(err)
	capacity := *rate**secs + sequentialRecords
	z := &zoneClients{producer: producer, begun: time.Now()}
	z.acknowledged = make(chan float64, capacity)
	z.consumed = make(chan float64, capacity)
	// The leader redirects a consumer only to a follower that has fetched from it.
	first, err := producer.ProduceSync(ctx, &kgo.Record{Value: make([]byte, *size)}).First()
	die(err)
	consumer, err := client(kgo.ConsumeTopics(*topic), kgo.Rack(*consumerRack), kgo.WithHooks(z),
		kgo.ConsumeResetOffset(kgo.NewOffset().At(first.Offset)), kgo.FetchMaxWait(500*time.Millisecond))
	die(err)
	go func() {
		for {
			fetches := consumer.PollFetches(ctx)
			die(fetches.Err())
			fetches.EachRecord(func(record *kgo.Record) { z.consumed <- z.ageMs(record) })
		}
	}()
	awaitLatencies(z.consumed, 1)
	time.Sleep(redirectTimeout)
	z.remoteBytes.Store(0)
	return z
}

func (z *zoneClients) send(ctx context.Context) {
	value := make([]byte, *size)
	binary.LittleEndian.PutUint64(value, uint64(time.Since(z.begun)))
	z.producer.Produce(ctx, &kgo.Record{Value: value}, func(record *kgo.Record, err error) {
		die(err)
		z.acknowledged <- z.ageMs(record)
	})
}

func (z *zoneClients) ageMs(record *kgo.Record) float64 {
	sent := time.Duration(binary.LittleEndian.Uint64(record.Value))
	return (time.Since(z.begun) - sent).Seconds() * 1000
}

// awaitLatencies returns the next values in ascending order.
func awaitLatencies(latencies <-chan float64, records int) []float64 {
	var all []float64
	timeout := time.After(30 * time.Second)
	for range records {
		select {
		case latency := <-latencies:
			all = append(all, latency)
		case <-timeout:
			die(fmt.Errorf("%d of %d records arrived", len(all), records))
		}
	}
	slices.Sort(all)
	return all
}

// run calls pause before each record, and returns the producer's and the consumer's latencies.
func (z *zoneClients) run(ctx context.Context, records int, pause func()) (acknowledged, consumed []float64) {
	for range records {
		pause()
		z.send(ctx)
	}
	return awaitLatencies(z.acknowledged, records), awaitLatencies(z.consumed, records)
}

// randomPause paces independent arrivals at -rate, which are the same in each run.
func randomPause() func() {
	random := rand.New(rand.NewSource(1))
	due := time.Now()
	return func() {
		due = due.Add(time.Duration(random.ExpFloat64() * float64(time.Second) / float64(*rate)))
		time.Sleep(time.Until(due))
	}
}

func meanOf(values []float64) float64 {
	sum := 0.0
	for _, value := range values {
		sum += value
	}
	return sum / float64(len(values))
}

func zoneLatency(ctx context.Context) map[string]any {
	z := connectZoneClients(ctx)
	_, quiet := z.run(ctx, quietRecords, func() { time.Sleep(quietGap) })
	randomAcks, random := z.run(ctx, *rate**secs, randomPause())
	sequentialAcks, _ := z.run(ctx, sequentialRecords, func() { die(z.producer.Flush(ctx)) })
	return map[string]any{"quiet_e2e": quantile(quiet, .5), "random_e2e": meanOf(random),
		"random_ack": meanOf(randomAcks), "sequential_ack": quantile(sequentialAcks, .5)}
}

func zoneBytes(ctx context.Context) map[string]any {
	z := connectZoneClients(ctx)
	_, consumed := z.run(ctx, *rate**secs, randomPause())
	return map[string]any{"records": len(consumed), "remote_bytes": z.remoteBytes.Load()}
}
