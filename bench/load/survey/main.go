// Survey generates the loads of `bench/survey` against one node. The harness starts the node and measures it.
//
// Each load repeats one operation with raw requests, so that both brokers receive the same ones. The program runs as
// long as its node, because later loads reuse the topics and groups of earlier ones. It reads one command from each
// line of its input, and responds with a line of JSON:
//
//	prepare LOAD N   creates what a load needs at the size N
//	stage            does the part of the next round that is not measured
//	run SECONDS      repeats the operation, and returns the number of operations
//	populate N       creates the N items of each kind that `bench/survey-tools` needs
//	finish           closes the load's connections, and deletes the topics that it does not share
//
// Any unexpected response causes a panic, which fails the load. To add a load, add it to a list in `loads_*.go`.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"os"
	"strconv"
	"strings"
	"time"
)

var (
	list            = flag.Bool("list", false, "print the loads of each scene as JSON")
	plainAddress    = flag.String("plain", "", "the address of the plaintext listener")
	tlsAddress      = flag.String("tls", "", "the address of the listener that requires a client certificate")
	saslAddress     = flag.String("sasl", "", "the address of the listener with TLS and SASL")
	metricsAddress  = flag.String("metrics", "", "the address of the node's usual metrics")
	exporterAddress = flag.String("exporter", "", "the address of the JMX exporter")
	pemFile         = flag.String("pem", "", "the node's RSA key and certificate, which the clients use too")
	dataDir         = flag.String("data", "", "the node's log directory")
)

// A scene is a list of loads that need the same settings. The harness has these under the same name.
var scenes = map[string][]Load{
	"partitions": partitionLoads,
	"records":    recordLoads,
	"logs":       logLoads,
	"groups":     groupLoads,
	"shares":     shareLoads,
	"secure":     secureLoads,
}

// A Load is one kind of work. Its Title describes an operation, in which N stands for the size.
type Load struct {
	Name    string `json:"name"`
	Title   string `json:"title"`
	Size    int    `json:"size"`
	prepare Prepare
}

// noSize is the size of a load that has nothing to scale.
const noSize = 0

// Prepare creates what a load needs on the node.
type Prepare func(node *Node, size int) Operation

// An Operation is the unit whose CPU time is reported.
type Operation struct {
	run func()
	// If it is set, it runs before each round, and is not measured.
	stage func()
	// If true, run uses up what stage has created, so a round has only one operation.
	isOncePerRound bool
}

func main() {
	flag.Parse()
	output := json.NewEncoder(os.Stdout)
	if *list {
		check(output.Encode(scenes))
		return
	}

	node := newNode()
	var operation Operation
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		figures := map[string]int{}
		switch words := strings.Fields(input.Text()); words[0] {
		case "prepare":
			operation = findLoad(words[1]).prepare(node, must(strconv.Atoi(words[2])))
		case "stage":
			if operation.stage != nil {
				operation.stage()
			}
		case "run":
			figures["operations"] = operation.runFor(must(time.ParseDuration(words[1] + "s")))
		case "populate":
			node.populate(must(strconv.Atoi(words[1])))
		case "finish":
			node.finishLoad()
		default:
			panic("there is no command " + words[0])
		}
		check(output.Encode(figures))
	}
}

func findLoad(name string) Load {
	for _, loads := range scenes {
		for _, load := range loads {
			if load.Name == name {
				return load
			}
		}
	}
	panic("there is no load " + name)
}

// runFor returns the number of operations, which is at least one.
func (operation Operation) runFor(duration time.Duration) int {
	begun := time.Now()
	for count := 1; ; count++ {
		operation.run()
		if operation.isOncePerRound || time.Since(begun) >= duration {
			return count
		}
	}
}

// withSize fixes the size, for a load that has none of its own.
func withSize(size int, prepare Prepare) Prepare {
	return func(node *Node, _ int) Operation { return prepare(node, size) }
}
