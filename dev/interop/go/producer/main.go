// The franz-go producer of the part `elections`. elections/load.py describes its input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const backoff = 10 * time.Millisecond

func report(record *kgo.Record, err error) {
	if err != nil {
		log.Fatalf("%s failed: %v", record.Value, err)
	}
	fmt.Printf("%s\n", record.Value)
}

func main() {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.DefaultProduceTopic(os.Args[2]),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(512),
		kgo.ProducerLinger(0),
		kgo.MetadataMinAge(backoff),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		record := kgo.StringRecord(lines.Text())
		if _, err := fmt.Sscan(lines.Text(), &record.Partition); err != nil {
			log.Fatal(err)
		}
		client.Produce(context.Background(), record, report)
	}
}
