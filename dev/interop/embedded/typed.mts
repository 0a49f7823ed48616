// Shows that TypeScript finds the declarations from an ES module.

import { type Cluster, start, withCluster } from "milena";

const cluster: Cluster = await start({ nodes: 3, overrides: { "num.partitions": 3 } });
export const addresses: string[] = [...cluster.brokers, cluster.schemaRegistryUrl];
// @ts-expect-error A node id is a number.
await cluster.kill("1");
export const log: string = await withCluster({}, (other) => other.log());
