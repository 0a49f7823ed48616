package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// firstRecord does what a short test does: it produces a record to a new topic and reads it in a new consumer group.
// It returns the Unix time at which the record arrived.
func firstRecord(ctx context.Context) map[string]any {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	// With the default pauses between retries, the result would measure the client.
	const pause = 10 * time.Millisecond
	retries := []kgo.Opt{
		kgo.MetadataMinAge(pause),
		kgo.RetryBackoffFn(func(int) time.Duration { return pause }),
		kgo.RequestRetries(10000),
		kgo.UnknownTopicRetries(-1),
	}
	producer, err := client(append(retries, kgo.AllowAutoTopicCreation())...)
	die(err)
	defer producer.Close()
	die(producer.ProduceSync(ctx, &kgo.Record{Topic: *topic, Value: []byte("first")}).FirstErr())
	consumer, err := client(append(retries, kgo.ConsumerGroup(*topic), kgo.ConsumeTopics(*topic))...)
	die(err)
	defer consumer.Close()
	fetches := consumer.PollFetches(ctx)
	arrived := time.Now()
	die(fetches.Err())
	if records := fetches.Records(); len(records) != 1 || string(records[0].Value) != "first" {
		die(fmt.Errorf("the group read %d records instead of the produced one", len(records)))
	}
	return map[string]any{"at": float64(arrived.UnixMicro()) / 1e6}
}
