// Builds the requests that name topics and partitions.

package main

import "github.com/twmb/franz-go/pkg/kmsg"

const (
	latest           = -1
	acksAll          = -1
	readUncommitted  = 0
	readCommitted    = 1
	requestTimeoutMs = 100_000
)

func metadata(topics ...Topic) *kmsg.MetadataRequest {
	request := &kmsg.MetadataRequest{}
	for _, topic := range topics {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &topic.name})
	}
	return request
}

func produce(batch []byte, topics ...Topic) *kmsg.ProduceRequest {
	partition := func(index int32) kmsg.ProduceRequestTopicPartition {
		return kmsg.ProduceRequestTopicPartition{Partition: index, Records: batch}
	}
	entries := each(topics, func(topic Topic) kmsg.ProduceRequestTopic {
		return kmsg.ProduceRequestTopic{Topic: topic.name, Partitions: each(topic.partitions, partition)}
	})
	return &kmsg.ProduceRequest{Acks: acksAll, TimeoutMillis: requestTimeoutMs, Topics: entries}
}

// fetch has librdkafka's defaults: no session, and read_committed.
func fetch(offset int64, topics ...Topic) *kmsg.FetchRequest {
	partition := func(index int32) kmsg.FetchRequestTopicPartition {
		entry := kmsg.NewFetchRequestTopicPartition()
		entry.Partition = index
		entry.FetchOffset = offset
		entry.PartitionMaxBytes = 1 << 20
		return entry
	}

	request := kmsg.NewPtrFetchRequest()
	request.MaxWaitMillis = 500
	request.MinBytes = 1
	request.MaxBytes = 50 << 20
	request.IsolationLevel = readCommitted
	request.Topics = each(topics, func(topic Topic) kmsg.FetchRequestTopic {
		return kmsg.FetchRequestTopic{TopicID: topic.id, Partitions: each(topic.partitions, partition)}
	})
	return request
}

func fetchedBytes(response kmsg.Response) (bytes int) {
	for _, topic := range response.(*kmsg.FetchResponse).Topics {
		for _, partition := range topic.Partitions {
			bytes += len(partition.RecordBatches)
		}
	}
	return bytes
}

func listOffsets(timestamp int64, topics ...Topic) *kmsg.ListOffsetsRequest {
	partition := func(index int32) kmsg.ListOffsetsRequestTopicPartition {
		return kmsg.ListOffsetsRequestTopicPartition{Partition: index, CurrentLeaderEpoch: -1, Timestamp: timestamp}
	}
	entries := each(topics, func(topic Topic) kmsg.ListOffsetsRequestTopic {
		return kmsg.ListOffsetsRequestTopic{Topic: topic.name, Partitions: each(topic.partitions, partition)}
	})
	return &kmsg.ListOffsetsRequest{ReplicaID: -1, Topics: entries}
}

func deleteRecords(topics ...Topic) *kmsg.DeleteRecordsRequest {
	partition := func(index int32) kmsg.DeleteRecordsRequestTopicPartition {
		return kmsg.DeleteRecordsRequestTopicPartition{Partition: index, Offset: latest}
	}
	entries := each(topics, func(topic Topic) kmsg.DeleteRecordsRequestTopic {
		return kmsg.DeleteRecordsRequestTopic{Topic: topic.name, Partitions: each(topic.partitions, partition)}
	})
	return &kmsg.DeleteRecordsRequest{TimeoutMillis: requestTimeoutMs, Topics: entries}
}

func offsetCommit(group string, topics ...Topic) *kmsg.OffsetCommitRequest {
	partition := func(index int32) kmsg.OffsetCommitRequestTopicPartition {
		return kmsg.OffsetCommitRequestTopicPartition{Partition: index, Offset: 1, LeaderEpoch: -1, Metadata: new("")}
	}
	entries := each(topics, func(topic Topic) kmsg.OffsetCommitRequestTopic {
		return kmsg.OffsetCommitRequestTopic{Topic: topic.name, Partitions: each(topic.partitions, partition)}
	})
	return &kmsg.OffsetCommitRequest{Group: group, Generation: -1, Topics: entries}
}

func txnOffsetCommit(group string, topics ...Topic) *kmsg.TxnOffsetCommitRequest {
	partition := func(index int32) kmsg.TxnOffsetCommitRequestTopicPartition {
		return kmsg.TxnOffsetCommitRequestTopicPartition{Partition: index, Offset: 1, LeaderEpoch: -1}
	}
	entries := each(topics, func(topic Topic) kmsg.TxnOffsetCommitRequestTopic {
		return kmsg.TxnOffsetCommitRequestTopic{Topic: topic.name, Partitions: each(topic.partitions, partition)}
	})
	return &kmsg.TxnOffsetCommitRequest{Group: group, Generation: -1, Topics: entries}
}

// offsetFetch requests all offsets of these groups.
func offsetFetch(groups ...string) *kmsg.OffsetFetchRequest {
	entries := each(groups, func(group string) kmsg.OffsetFetchRequestGroup {
		return kmsg.OffsetFetchRequestGroup{Group: group, MemberEpoch: -1}
	})
	return &kmsg.OffsetFetchRequest{Groups: entries}
}

// describeConfigs requests all keys if none is given.
func describeConfigs(kind kmsg.ConfigResourceType, names []string, keys ...string) *kmsg.DescribeConfigsRequest {
	entries := each(names, func(name string) kmsg.DescribeConfigsRequestResource {
		return kmsg.DescribeConfigsRequestResource{ResourceType: kind, ResourceName: name, ConfigNames: keys}
	})
	return &kmsg.DescribeConfigsRequest{Resources: entries}
}
