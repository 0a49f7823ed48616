// Prints a topic's records with franz-go, Sarama or kafka-go until it is killed. The first argument names the library,
// and readers.rs describes the others.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"sync"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	rack          = os.Getenv("READER_RACK")
	clientID      = os.Getenv("READER_CLIENT_ID")
	readCommitted = os.Getenv("READER_COMMITTED") != ""
	output        sync.Mutex
)

func main() {
	library, bootstrap, topic, group := os.Args[1], os.Args[2], os.Args[3], os.Args[4]
	switch library {
	case "franz-go":
		readWithFranz(bootstrap, topic, group)
	case "sarama":
		readWithSarama(bootstrap, topic)
	case "kafka-go":
		readWithKafkaGo(bootstrap, topic, group)
	default:
		log.Fatalf("unknown library %s", library)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func printRecord(partition int32, offset int64, value []byte) {
	output.Lock()
	defer output.Unlock()
	fmt.Printf("%d %d %s\n", partition, offset, value)
}

// tlsConfig returns nil for a plaintext listener.
func tlsConfig() *tls.Config {
	path := os.Getenv("READER_CA")
	if path == "" {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(path)))
	return &tls.Config{RootCAs: roots}
}

func readWithFranz(bootstrap, topic, group string) {
	options := []kgo.Opt{kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group), kgo.Rack(rack)}
	if config := tlsConfig(); config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	if clientID != "" {
		options = append(options, kgo.ClientID(clientID))
	}
	if readCommitted {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	client := must(kgo.NewClient(options...))
	for {
		fetches := client.PollFetches(context.Background())
		for _, record := range must(fetches.Records(), fetches.Err()) {
			printRecord(record.Partition, record.Offset, record.Value)
		}
	}
}

func readWithSarama(bootstrap, topic string) {
	config := sarama.NewConfig()
	config.RackID = rack
	config.Net.TLS.Config = tlsConfig()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	if clientID != "" {
		config.ClientID = clientID
	}
	if readCommitted {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	consumer := must(sarama.NewConsumer([]string{bootstrap}, config))
	var readers sync.WaitGroup
	for _, partition := range must(consumer.Partitions(topic)) {
		readers.Go(func() {
			for record := range must(consumer.ConsumePartition(topic, partition, sarama.OffsetOldest)).Messages() {
				printRecord(record.Partition, record.Offset, record.Value)
			}
		})
	}
	readers.Wait()
}

func readWithKafkaGo(bootstrap, topic, group string) {
	dialer := *kafka.DefaultDialer
	dialer.TLS, dialer.ClientID = tlsConfig(), clientID
	config := kafka.ReaderConfig{Brokers: []string{bootstrap}, Topic: topic, GroupID: group, Dialer: &dialer}
	if readCommitted {
		config.IsolationLevel = kafka.ReadCommitted
	}
	reader := kafka.NewReader(config)
	for {
		record := must(reader.FetchMessage(context.Background()))
		// kafka-go returns transaction markers as records, from any broker. Their key is a version and a type.
		if key := string(record.Key); key == "\x00\x00\x00\x00" || key == "\x00\x00\x00\x01" {
			continue
		}
		printRecord(int32(record.Partition), record.Offset, record.Value)
	}
}
