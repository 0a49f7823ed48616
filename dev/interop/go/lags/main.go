// Says of every group how far it is, as the libraries of the exporters see it: sarama is that of kafka_exporter and Burrow, franz-go that of
// kminion. One line for each number, in Prometheus' form, so that it can be compared with a broker's own page.
//
//	go run . sarama|franz-go HOST:PORT
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const patience = 30 * time.Second

func main() {
	if len(os.Args) != 3 {
		fail(fmt.Errorf("two arguments are needed: sarama or franz-go, and HOST:PORT"))
	}
	var err error
	switch library, bootstrap := os.Args[1], os.Args[2]; library {
	case "sarama":
		err = bySarama(bootstrap)
	case "franz-go":
		err = byFranzGo(bootstrap)
	default:
		err = fmt.Errorf("there is no library %q here", library)
	}
	if err != nil {
		fail(err)
	}
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

func ofPartition(name string, topic string, partition int32, value int64) {
	fmt.Printf("%s{topic=%q,partition=\"%d\"} %d\n", name, topic, partition, value)
}

func ofGroup(name string, group string, topic string, partition int32, value int64) {
	fmt.Printf("%s{consumergroup=%q,topic=%q,partition=\"%d\"} %d\n", name, group, topic, partition, value)
}

func bySarama(bootstrap string) error {
	config := sarama.NewConfig()
	config.Version = sarama.V2_8_0_0
	client, err := sarama.NewClient([]string{bootstrap}, config)
	if err != nil {
		return err
	}
	defer client.Close()
	ends, err := endsBySarama(client)
	if err != nil {
		return err
	}
	admin, err := sarama.NewClusterAdminFromClient(client)
	if err != nil {
		return err
	}
	groups, err := admin.ListConsumerGroups()
	if err != nil {
		return err
	}
	for group := range groups {
		committed, err := admin.ListConsumerGroupOffsets(group, nil)
		if err != nil {
			return err
		}
		for topic, partitions := range committed.Blocks {
			for partition, block := range partitions {
				if block.Err != sarama.ErrNoError || block.Offset < 0 {
					continue
				}
				ofGroup("kafka_consumergroup_current_offset", group, topic, partition, block.Offset)
				ofGroup("kafka_consumergroup_lag", group, topic, partition, ends[topic][partition]-block.Offset)
			}
		}
	}
	return nil
}

// Where each partition ends. It says so, too, and how the partition stands.
func endsBySarama(client sarama.Client) (map[string]map[int32]int64, error) {
	topics, err := client.Topics()
	if err != nil {
		return nil, err
	}
	ends := make(map[string]map[int32]int64)
	for _, topic := range topics {
		partitions, err := client.Partitions(topic)
		if err != nil {
			return nil, err
		}
		ends[topic] = make(map[int32]int64)
		fmt.Printf("kafka_topic_partitions{topic=%q} %d\n", topic, len(partitions))
		for _, partition := range partitions {
			end, err := client.GetOffset(topic, partition, sarama.OffsetNewest)
			if err != nil {
				return nil, err
			}
			oldest, err := client.GetOffset(topic, partition, sarama.OffsetOldest)
			if err != nil {
				return nil, err
			}
			replicas, err := client.Replicas(topic, partition)
			if err != nil {
				return nil, err
			}
			inSync, err := client.InSyncReplicas(topic, partition)
			if err != nil {
				return nil, err
			}
			ends[topic][partition] = end
			ofPartition("kafka_topic_partition_current_offset", topic, partition, end)
			ofPartition("kafka_topic_partition_oldest_offset", topic, partition, oldest)
			ofPartition("kafka_topic_partition_replicas", topic, partition, int64(len(replicas)))
			ofPartition("kafka_topic_partition_in_sync_replica", topic, partition, int64(len(inSync)))
		}
	}
	return ends, nil
}

func byFranzGo(bootstrap string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap))
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	admin := kadm.NewClient(client)
	lags, err := admin.Lag(ctx)
	if err != nil {
		return err
	}
	for _, group := range lags.Sorted() {
		if err := group.Error(); err != nil {
			return fmt.Errorf("%s: %w", group.Group, err)
		}
		fmt.Printf("kafka_consumergroup_members{consumergroup=%q} %d\n", group.Group, len(group.Members))
		for _, lag := range group.Lag.Sorted() {
			if lag.Commit.At < 0 {
				continue
			}
			ofGroup("kafka_consumergroup_current_offset", group.Group, lag.Topic, lag.Partition, lag.Commit.At)
			ofGroup("kafka_consumergroup_lag", group.Group, lag.Topic, lag.Partition, lag.Lag)
		}
	}
	return nil
}
