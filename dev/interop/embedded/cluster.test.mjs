// Uses the installed npm package as its users do. The part `embedded --long` runs this.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createServer } from "node:net";
import process from "node:process";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Kafka, logLevel } from "kafkajs";
import { MilenaError, start, withCluster } from "milena";

const TIMEOUT = { timeout: 120_000 };
const COMMONJS_PARENT = `require("milena").start({ nodes: 3 }).then((cluster) => {
  console.log(JSON.stringify([cluster.directory, cluster.nodes.map((node) => node.pid)]));
  process.stdin.resume();
})`;

const isRunning = (pid) => existsSync(`/proc/${pid}/exe`);

function client(cluster) {
  return new Kafka({ brokers: cluster.brokers, logLevel: logLevel.NOTHING, retry: { retries: 10 } });
}

async function startFor(t, options) {
  const cluster = await start(options);
  t.after(() => cluster.stop());
  return cluster;
}

async function produce(cluster, value) {
  const producer = client(cluster).producer();
  await producer.connect();
  await producer.send({ topic: "events", messages: [{ value, partition: 0 }] });
  await producer.disconnect();
}

async function consume(cluster, count) {
  const consumer = client(cluster).consumer({ groupId: "test", maxWaitTimeInMs: 20 });
  const values = [];
  await consumer.connect();
  await consumer.subscribe({ topic: "events", fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => void values.push(message.value.toString()) });
  await until(() => values.length >= count);
  await consumer.disconnect();
  return values;
}

async function until(holds) {
  for (const deadline = Date.now() + 60_000; !holds(); await sleep(20)) assert(Date.now() < deadline);
}

describe("each test has its own broker", { concurrency: 4 }, () => {
  for (let number = 0; number < 100; number++) {
    test(`broker ${number}`, TIMEOUT, async (t) => {
      const cluster = await startFor(t);
      await produce(cluster, `${number}`);
      assert.deepEqual(await consume(cluster, 1), [`${number}`]);
    });
  }
});

test("overrides apply, and the registry and the tools work", TIMEOUT, async (t) => {
  const cluster = await startFor(t, { overrides: { "num.partitions": 3 }, timeoutMs: Infinity });
  await produce(cluster, "a");
  const args = ["--bootstrap-server", cluster.bootstrapServers, "--describe", "--topic", "events"];
  assert.match(execFileSync("kafka-topics.sh", args, { encoding: "utf8" }), /PartitionCount: 3/);
  assert.deepEqual(await (await fetch(`${cluster.schemaRegistryUrl}/subjects`)).json(), []);
  await cluster.stop();
  assert(!existsSync(cluster.directory));
  await assert.rejects(cluster.kill(), /is stopped/);
});

test("topics exist at the start on a fixed port", TIMEOUT, async (t) => {
  const unused = createServer().listen(0, "127.0.0.1");
  await once(unused, "listening");
  const { port } = unused.address();
  await once(unused.close(), "close");
  await startFor(t, { topics: { orders: 2 }, port });
  const offsets = execFileSync("kafka-get-offsets.sh", ["--bootstrap-server", `localhost:${port}`]);
  assert.equal(offsets.toString(), "orders:0:0\norders:1:0\n");
});

test("topics may be a name, a set or a map", TIMEOUT, async (t) => {
  for (const topics of ["orders", new Set(["orders"]), new Map([["orders", 1]])]) {
    const cluster = await startFor(t, { topics });
    const offsets = execFileSync("kafka-get-offsets.sh", ["--bootstrap-server", cluster.bootstrapServers]);
    assert.match(offsets.toString(), /^orders:0:0$/m);
  }
});

test("calls return under fake timers", TIMEOUT, () => {
  const program = `for (const timers of [globalThis, require("node:timers")]) timers.setTimeout = () => ({});
    require("milena").start({ topics: ["a"] }).then(async (cluster) => {
      await cluster.restart();
      await cluster.stop();
      console.log("stopped");
    })`;
  assert.equal(execFileSync(process.execPath, ["--eval", program], { encoding: "utf8" }), "stopped\n");
});

test("a killed node returns with its port and its records", TIMEOUT, async (t) => {
  const cluster = await startFor(t, { nodes: 3 });
  const before = cluster.nodes[1];
  await produce(cluster, "a");
  await cluster.kill(2);
  assert(!isRunning(before.pid));
  assert.equal(cluster.nodes[1].pid, null);
  await assert.rejects(cluster.kill(4), /there is no node 4/);
  await cluster.restart(2);
  assert.equal(cluster.nodes[1].address, before.address);
  assert(isRunning(cluster.nodes[1].pid));
  assert.deepEqual(await consume(cluster, 1), ["a"]);
});

test("the helpers follow a group, and control a node with a chosen id", TIMEOUT, async (t) => {
  const cluster = await startFor(t, { overrides: { "node.id": 0 } });
  await assert.rejects(cluster.createTopic("events", 2), /must be an object/);
  await assert.rejects(cluster.createTopic("events", { replicationFactor: 2 }), /replication factor/);
  await assert.rejects(cluster.createTopic("events", { configs: { "retention.ms": "long" } }), /retention.ms/);
  await cluster.createTopic("events", { partitions: 2 });
  await assert.rejects(cluster.waitUntilAssigned("test", { timeoutMs: 50 }), /test is not assigned/);
  const consumer = client(cluster).consumer({ groupId: "test", maxWaitTimeInMs: 20 });
  const values = [];
  await consumer.subscribe({ topic: "events", fromBeginning: true });
  void consumer.run({ eachMessage: async ({ message }) => void values.push(await sleep(200, `${message.value}`)) });
  await cluster.waitUntilAssigned("test", { timeoutMs: Infinity });
  await produce(cluster, "a");
  await cluster.waitUntilCaughtUp("test", { topics: ["events"] });
  assert.deepEqual(values, ["a"]);
  await consumer.disconnect();
  await cluster.pause();
  await assert.rejects(cluster.waitUntilCaughtUp("test"), /paused/);
  await cluster.resume();
  await cluster.waitUntilCaughtUp("test");
  await cluster.stopNode();
  assert.equal(cluster.nodes[0].pid, null);
});

test("withCluster stops its cluster, and prints the log only after a failure", TIMEOUT, async (t) => {
  const write = t.mock.method(process.stderr, "write", () => true);
  const logs = () => write.mock.calls.filter((call) => /node 1 ends with:\n.*INFO/s.test(call.arguments[0]));
  assert(!existsSync(await withCluster({}, (cluster) => cluster.directory)));
  assert.equal(logs().length, 0);
  await assert.rejects(withCluster({}, () => assert.fail("on purpose")), /on purpose/);
  assert.equal(logs().length, 1);
});

test("a bad argument fails with the reason", TIMEOUT, async () => {
  const namesKey = (error) => error instanceof MilenaError && error.message.includes("num.partitions");
  await assert.rejects(start({ overrides: { "num.partitions": "many" } }), namesKey);
  await assert.rejects(start({ overrides: { "broker.rack": undefined } }), /broker.rack has no value/);
  await assert.rejects(start({ nodes: 10 }), /--nodes must be from 1 to 9/);
  await assert.rejects(start({ nodes: 3, timeoutMs: 1 }), /timed out after 1 ms/);
});

for (const [name, end] of [
  ["is killed", (parent) => process.kill(-parent.pid, "SIGKILL")],
  ["exits without stop()", (parent) => parent.stdin.end()],
]) {
  test(`the cluster ends when a CommonJS parent ${name}`, TIMEOUT, async () => {
    const parent = spawn(process.execPath, ["--eval", COMMONJS_PARENT], { detached: true });
    const [directory, pids] = JSON.parse(await once(parent.stdout, "data"));
    assert(existsSync(directory) && pids.every(isRunning));
    end(parent);
    await until(() => !existsSync(directory));
    assert(!pids.some(isRunning));
  });
}
