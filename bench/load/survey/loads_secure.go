// Loads with logins, ACLs and quotas. Only the clients of the plaintext listener are super users.

package main

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	itemsPerRequest      = 1000
	authorizedPartitions = 1000
	// This quota never throttles a load.
	quotaBytesPerSecond = 1e9
)

var secureLoads = []Load{
	{"connect-plain", "A connection, Metadata and one record", noSize, connecting(anonymousLogin)},
	{"connect-scram", "A connection with TLS and SCRAM, Metadata and one record", noSize, connecting(scramLogin)},
	{"connect-oauth", "A connection with TLS and OAuth, Metadata and one record", noSize, connecting(oauthLogin)},
	{"connect-mtls", "A connection with mutual TLS, Metadata and one record", noSize, connecting(certificateLogin)},
	{"acl-produce", "One record with N ACLs", 5000, authorizedProduce},
	{"acl-metadata", "Metadata of 100 topics with their authorized operations and N ACLs", 5000, authorizedMetadata},
	{"acl-fetch-idle", "An empty fetch of 1,000 partitions with N ACLs", 5000, authorizedFetch},
	{"acl-init-producer", "InitProducerId with N ACLs", 5000, authorizedInitProducer},
	{"acl-describe-all", "DescribeAcls of N ACLs", 5000, describingACLs(nil)},
	{"acl-describe-user", "DescribeAcls of one user among N ACLs", 5000, describingACLs(new("User:service-0"))},
	{"acl-change", "Creating and deleting one ACL among N", 5000, changeACL},
	{"quota-produce", "One record of one of N clients with quotas", 500, produceWithQuotas},
	{"quota-describe", "DescribeClientQuotas of N clients", 500, describingQuotas()},
	{"quota-describe-one", "DescribeClientQuotas of one of N clients", 500,
		describingQuotas(kmsg.DescribeClientQuotasRequestComponent{EntityType: "client-id", Match: new("client-0")})},
	{"quota-change", "Changing one of N quotas", 500, changeQuota},
	{"scram-describe-one", "DescribeUserScramCredentials of one of N users", 500, describeUser},
}

func allow(user, topicPrefix string) kmsg.CreateACLsRequestCreation {
	return kmsg.CreateACLsRequestCreation{
		ResourceType:        kmsg.ACLResourceTypeTopic,
		ResourceName:        topicPrefix,
		ResourcePatternType: kmsg.ACLResourcePatternTypePrefixed,
		Principal:           "User:" + user,
		Host:                "*",
		Operation:           kmsg.ACLOperationAll,
		PermissionType:      kmsg.ACLPermissionTypeAllow,
	}
}

func (node *Node) createACLs(acls ...kmsg.CreateACLsRequestCreation) {
	for chunk := range slices.Chunk(acls, itemsPerRequest) {
		node.call(&kmsg.CreateACLsRequest{Creations: chunk})
	}
}

// addOtherACLs adds ACLs of up to 1,000 other users. Each topic has five, and half of the topics are prefixes.
func (node *Node) addOtherACLs(count int) {
	const aclsPerTopic = 5
	var acls []kmsg.CreateACLsRequestCreation
	for index, topic := range node.missing("company.teams.events", count/aclsPerTopic) {
		for range aclsPerTopic {
			acl := allow(fmt.Sprint("service-", len(acls)%1000), topic)
			if index%2 == 0 {
				acl.ResourcePatternType = kmsg.ACLResourcePatternTypeLiteral
			}
			acls = append(acls, acl)
		}
	}
	node.createACLs(acls...)
	awaitBackgroundWork()
}

// authorizedClient permits the users of all logins to use the shared topics, and returns a connection with SCRAM.
func (node *Node) authorizedClient(otherACLs int) (client *Connection) {
	const prefix = "company.orders."
	node.createACLs(allow(saslUser, prefix), allow(keyPair().Leaf.Subject.String(), prefix))
	node.addUsers(saslUser)
	node.addOtherACLs(otherACLs)

	eventually(func() { client = scramLogin() })
	node.afterLoad(client.close)
	return client
}

func connecting(login func() *Connection) Prepare {
	return func(node *Node, _ int) Operation {
		node.authorizedClient(0)
		partition := node.firstPartition()
		return Operation{run: func() {
			connection := login()
			defer connection.close()
			connection.call(metadata(partition))
			connection.call(produce(oneRecord(), partition))
		}}
	}
}

func authorizedProduce(node *Node, acls int) Operation {
	return node.authorizedClient(acls).repeat(produce(oneRecord(), node.firstPartition()))
}

func authorizedMetadata(node *Node, acls int) Operation {
	node.partitions(authorizedPartitions)
	return node.authorizedClient(acls).repeat(&kmsg.MetadataRequest{IncludeTopicAuthorizedOperations: true})
}

func authorizedFetch(node *Node, acls int) Operation {
	request := node.fetchAtEnd(node.partitions(authorizedPartitions)...)
	request.MaxWaitMillis = 2
	return node.authorizedClient(acls).repeat(request)
}

// authorizedInitProducer allows the error with which a node responds while it waits for a block of producer ids.
func authorizedInitProducer(node *Node, acls int) Operation {
	return node.authorizedClient(acls).repeat(kmsg.NewPtrInitProducerIDRequest(), kerr.CoordinatorLoadInProgress)
}

func describingACLs(principal *string) Prepare {
	return func(node *Node, acls int) Operation {
		node.addOtherACLs(acls)
		return node.repeat(&kmsg.DescribeACLsRequest{
			ResourceType:        kmsg.ACLResourceTypeAny,
			ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
			Principal:           principal,
			Operation:           kmsg.ACLOperationAny,
			PermissionType:      kmsg.ACLPermissionTypeAny,
		})
	}
}

func changeACL(node *Node, acls int) Operation {
	node.addOtherACLs(acls)
	filter := kmsg.DeleteACLsRequestFilter{
		ResourceType:        kmsg.ACLResourceTypeAny,
		ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Principal:           new("User:bob"),
		Operation:           kmsg.ACLOperationAny,
		PermissionType:      kmsg.ACLPermissionTypeAny,
	}
	return Operation{run: func() {
		node.createACLs(allow("bob", "bob."))
		node.call(&kmsg.DeleteACLsRequest{Filters: []kmsg.DeleteACLsRequestFilter{filter}})
	}}
}

func (node *Node) setQuotas(bytesPerSecond float64, clientIDs ...string) {
	request := &kmsg.AlterClientQuotasRequest{}
	for _, clientID := range clientIDs {
		request.Entries = append(request.Entries, kmsg.AlterClientQuotasRequestEntry{
			Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "client-id", Name: &clientID}},
			Ops: []kmsg.AlterClientQuotasRequestEntryOp{
				{Key: "producer_byte_rate", Value: bytesPerSecond},
				{Key: "request_percentage", Value: 1000},
			},
		})
	}
	node.call(request)
}

func (node *Node) clientsWithQuotas(count int) []string {
	const prefix = "client"
	for clientIDs := range slices.Chunk(node.missing(prefix, count), itemsPerRequest) {
		node.setQuotas(quotaBytesPerSecond, clientIDs...)
	}
	return numbered(prefix, count)
}

func produceWithQuotas(node *Node, clients int) Operation {
	clientIDs := node.clientsWithQuotas(clients)
	connection := node.connect()
	request := produce(oneRecord(), node.ownTopic(1))
	turn := 0
	run := func() {
		turn++
		connection.clientID = clientIDs[turn%clients]
		connection.call(request)
	}

	// A client's first request creates its sensors.
	for range clients {
		run()
	}
	return Operation{run: run}
}

func describingQuotas(filter ...kmsg.DescribeClientQuotasRequestComponent) Prepare {
	return func(node *Node, clients int) Operation {
		node.clientsWithQuotas(clients)
		return node.repeat(&kmsg.DescribeClientQuotasRequest{Components: filter})
	}
}

func changeQuota(node *Node, clients int) Operation {
	clientID := node.clientsWithQuotas(clients)[0]
	bytesPerSecond := quotaBytesPerSecond
	return Operation{run: func() {
		bytesPerSecond++
		node.setQuotas(bytesPerSecond, clientID)
	}}
}

func describeUser(node *Node, users int) Operation {
	for names := range slices.Chunk(node.missing("service", users), itemsPerRequest) {
		node.addUsers(names...)
	}
	request := &kmsg.DescribeUserSCRAMCredentialsRequest{
		Users: []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "service-0"}},
	}
	eventually(func() { node.call(request) })
	return node.repeat(request)
}
