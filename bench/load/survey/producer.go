// Transactional producers, with the protocol of KIP-890.

package main

import "github.com/twmb/franz-go/pkg/kmsg"

const (
	transactionCoordinator = 1
	producersInTurn        = 20
)

type Outcome bool

const (
	abort  Outcome = false
	commit Outcome = true
)

// A Producer retries its requests, because they can be refused until its previous transaction is complete.
type Producer struct {
	node            *Node
	transactionalID string
	id              int64
	epoch           int16
}

func (node *Node) producer(transactionalID string) *Producer {
	find := &kmsg.FindCoordinatorRequest{
		CoordinatorType: transactionCoordinator,
		CoordinatorKeys: []string{transactionalID},
	}
	request := kmsg.NewPtrInitProducerIDRequest()
	request.TransactionalID = &transactionalID
	request.TransactionTimeoutMillis = requestTimeoutMs

	var response *kmsg.InitProducerIDResponse
	eventually(func() {
		node.call(find)
		response = node.call(request).(*kmsg.InitProducerIDResponse)
	})
	return &Producer{node, transactionalID, response.ProducerID, response.ProducerEpoch}
}

// producers returns a function that yields several producers in turn. A single one would mostly wait for the markers
// of its previous transaction, so the load would measure retries and an idle node.
func (node *Node) producers() func() *Producer {
	producers := each(numbered(node.uniqueName("producer"), producersInTurn), node.producer)
	turn := 0
	return func() *Producer {
		turn++
		return producers[turn%len(producers)]
	}
}

// write begins a transaction with one record for each partition.
func (producer *Producer) write(topics ...Topic) {
	request := produce(Batch{records: oneOrder, producer: producer}.encode(), topics...)
	request.TransactionID = &producer.transactionalID
	eventually(func() { producer.node.call(request) })
}

func (producer *Producer) sendOffsets(group string, topics ...Topic) {
	request := txnOffsetCommit(group, topics...)
	request.TransactionalID = producer.transactionalID
	request.ProducerID = producer.id
	request.ProducerEpoch = producer.epoch
	eventually(func() { producer.node.call(request) })
}

func (producer *Producer) end(outcome Outcome) {
	request := &kmsg.EndTxnRequest{
		TransactionalID: producer.transactionalID,
		ProducerID:      producer.id,
		ProducerEpoch:   producer.epoch,
		Commit:          outcome == commit,
	}
	eventually(func() {
		response := producer.node.call(request).(*kmsg.EndTxnResponse)
		producer.id = response.ProducerID
		producer.epoch = response.ProducerEpoch
	})
}
