// Prints a topic's records with KafkaJS until it is killed. `readers.rs` describes its arguments.
"use strict";

const fs = require("node:fs");
const process = require("node:process");
const { Kafka, logLevel } = require("kafkajs");

async function main([bootstrap, topic, groupId]) {
  const { READER_CA: ca, READER_RACK: rackId, READER_CLIENT_ID: clientId } = process.env;
  const kafka = new Kafka({
    brokers: [bootstrap],
    clientId,
    ssl: ca && { ca: [fs.readFileSync(ca)] },
    logLevel: logLevel.ERROR,
  });
  // KafkaJS reads committed records by default.
  const consumer = kafka.consumer({ groupId, rackId });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ partition, message }) => {
      process.stdout.write(`${partition} ${message.offset} ${message.value}\n`);
    },
  });
}

main(process.argv.slice(2));
