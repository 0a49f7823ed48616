// Two JavaScript clients: three formats, references and evolution. The argument is the registry's URL.
const assert = require('node:assert/strict')
const confluent = require('@confluentinc/schemaregistry')
const kafkajs = require('@kafkajs/confluent-schema-registry')

const url = process.argv[2]
const value = { item: { name: 'apple' } }
const record = (name, fields) => JSON.stringify({ type: 'record', namespace: 'shop', name, fields })
const object = (properties, more) => JSON.stringify({ type: 'object', properties, additionalProperties: false, ...more })

// For each format: the referenced schema, its name, and the order, optionally with a field of the given type.
const formats = {
  AVRO: {
    item: record('Item', [{ name: 'name', type: 'string' }]),
    name: 'shop.Item',
    order: type => record('Order', [{ name: 'item', type: 'shop.Item' },
      ...(type ? [{ name: 'n', type, default: type === 'string' ? '' : 0 }] : [])]),
    number: 'int',
  },
  JSON: {
    item: object({ name: { type: 'string' } }, { $id: 'item.json' }),
    name: 'item.json',
    order: type => object({ item: { $ref: 'item.json' }, ...(type ? { n: { type } } : {}) }),
    number: 'integer',
  },
  PROTOBUF: {
    item: 'syntax = "proto3"; package shop; message Item { string name = 1; }',
    name: 'item.proto',
    order: type => `syntax = "proto3"; package shop; import "item.proto";
      message Order { Item item = 1; ${type ? `${type} n = 2;` : ''} }`,
    number: 'int32',
  },
}

// Registers the item and the order, calls `use` with the order's id, and then evolves the order.
async function evolve(topic, format, register, use) {
  await register(`${topic}-item`, format.item, undefined)
  const references = [{ name: format.name, subject: `${topic}-item`, version: 1 }]
  const order = type => register(`${topic}-value`, format.order(type), references)
  const id = await order()
  await use(id)
  assert.notEqual(await order(format.number), id)
  await assert.rejects(order('string'), error => error.status === 409)
}

async function withConfluent(schemaType, format) {
  const client = () => new confluent.SchemaRegistryClient({ baseURLs: [url] })
  const topic = `confluent-${schemaType}`
  const register = (subject, schema, references) => client().register(subject, { schemaType, schema, references })
  await evolve(topic, format, register, async () => {
    const kind = { AVRO: 'Avro', JSON: 'Json', PROTOBUF: 'Protobuf' }[schemaType]
    const side = confluent.SerdeType.VALUE
    let bytes
    if (schemaType === 'PROTOBUF') {
      // The serializer needs generated code, so the record is written by hand.
      const { id } = await client().getLatestSchemaMetadata(`${topic}-value`)
      bytes = Buffer.from('\0\0\0\0\0\0\x0a\x07\x0a\x05apple')
      bytes.writeInt32BE(id, 1)
    } else {
      bytes = await new confluent[`${kind}Serializer`](client(), side, { useLatestVersion: true }).serialize(topic, value)
    }
    const read = await new confluent[`${kind}Deserializer`](client(), side, {}).deserialize(topic, bytes)
    assert.equal(read.item.name, 'apple')
  })
}

async function withKafkajs(type, format) {
  const client = () => new kafkajs.SchemaRegistry({ host: url })
  const register = async (subject, schema, references) =>
    (await client().register({ type, schema, references }, { subject })).id
  await evolve(`kafkajs-${type}`, format, register, async id => {
    const read = await client().decode(await client().encode(id, value))
    assert.equal(read.item.name, 'apple')
  })
}

async function main() {
  for (const [type, format] of Object.entries(formats)) {
    await withConfluent(type, format)
    await withKafkajs(type, format)
    console.log(`  JavaScript clients: ${type} with references and evolution`)
  }
}

main().then(() => process.exit(0), error => { console.error(error); process.exit(1) })
