// What users of kafkajs do with groups and transactions; a line for each fact: kafkajs.js BOOTSTRAP
const { Kafka, logLevel } = require('kafkajs');

const IN_TIME_MS = 40000;
const kafka = new Kafka({ brokers: [process.argv[2]], logLevel: logLevel.NOTHING });
const admin = kafka.admin();
const sleep = (ms) => new Promise((done) => setTimeout(done, ms));

async function create(topics, numPartitions = 4) {
  await admin.createTopics({ waitForLeaders: true, topics: topics.map((topic) => ({ topic, numPartitions })) });
}

async function until(what, holds) {
  for (const end = Date.now() + IN_TIME_MS; !holds(); await sleep(50)) {
    if (Date.now() > end) throw new Error(`not in time: ${what}`);
  }
}

// A member that knows its partitions and the values it was given.
async function member(groupId, topics, more = {}) {
  const consumer = kafka.consumer({ groupId, sessionTimeout: 6000, heartbeatInterval: 500, maxWaitTimeInMs: 200, ...more });
  const it = { consumer, assigned: {}, values: [], count: 0 };
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
    it.assigned = payload.memberAssignment;
    it.count = Object.values(it.assigned).flat().length;
  });
  await consumer.connect();
  await consumer.subscribe({ topics, fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => { it.values.push(message.value.toString()); } });
  return it;
}

async function membership() {
  await create(['js-shared']);
  const [first, second] = [await member('js-shared', ['js-shared']), await member('js-shared', ['js-shared'])];
  await until('2 and 2', () => first.count === 2 && second.count === 2);
  await second.consumer.disconnect();
  await until('4', () => first.count === 4);
  await first.consumer.disconnect();
  console.log('two members share 4 partitions, who stays gets all');
}

async function patterns() {
  await create(['js-east-1', 'js-west-1', 'js-north-1']);
  const it = await member('js-patterns', [/^js-(east|north)-[0-9]$/]);
  await until('8 of a pattern', () => it.count === 8);
  console.log('a pattern matches', ...Object.keys(it.assigned).sort());
  await it.consumer.disconnect();
}

async function transactional(transactionalId) {
  const producer = kafka.producer({ transactionalId, idempotent: true, maxInFlightRequests: 1, retry: { retries: 3 } });
  await producer.connect();
  return producer;
}

async function transactions() {
  await create(['js-transactions'], 1);
  const producer = await transactional('js-writer');
  for (const [value, end] of [['a', 'commit'], ['b', 'abort'], ['c', 'commit']]) {
    const transaction = await producer.transaction();
    await transaction.send({ topic: 'js-transactions', messages: [{ value }] });
    const partitions = [{ partition: 0, offset: String(value.charCodeAt(0)) }];
    await transaction.sendOffsets({ consumerGroupId: 'js-copiers', topics: [{ topic: 'js-transactions', partitions }] });
    await transaction[end]();
  }
  await producer.disconnect();
  const [{ partitions }] = await admin.fetchOffsets({ groupId: 'js-copiers', topics: ['js-transactions'] });
  console.log('the committed offset is', partitions[0].offset);
  for (const [readUncommitted, count] of [[false, 2], [true, 3]]) {
    const it = await member(`js-${readUncommitted}`, ['js-transactions'], { readUncommitted });
    await until('the records', () => it.values.length >= count);
    console.log('uncommitted:', readUncommitted, ...it.values);
    await it.consumer.disconnect();
  }
}

async function fencing() {
  const zombie = await (await transactional('js-twice')).transaction();
  await zombie.send({ topic: 'js-transactions', messages: [{ value: 'zombie' }] });
  await (await transactional('js-twice')).transaction().then((successor) => successor.abort());
  const late = zombie.send({ topic: 'js-transactions', messages: [{ value: 'late' }] });
  console.log('a producer whose id was taken sends:', await late.then(() => 'none', (error) => error.type || error.name));
}

async function main() {
  await admin.connect();
  for (const part of [membership, patterns, transactions, fencing]) await part();
  process.exit(0);
}

main().catch((error) => { console.log(error); process.exit(1); });
