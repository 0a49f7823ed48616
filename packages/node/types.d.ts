/** A real Kafka broker for each test, as a child process. */

export interface StartOptions {
  /** From 1 to 9. The default is 1. */
  nodes?: number;
  /** The topics to create: their names, or each name with its number of partitions. */
  topics?: string | Iterable<string> | Map<string, number> | Record<string, number>;
  /** The client port of node 1 on localhost. Further nodes take the following ones. By default, all ports are free ones. */
  port?: number;
  /** Broker properties, such as `{ "num.partitions": 3 }`. */
  overrides?: Record<string, string | number | boolean>;
  /** Limits the start and each method of the cluster. The default is 60,000. */
  timeoutMs?: number;
}

/** One broker. Its address stays the same across restarts. */
export interface ClusterNode {
  readonly id: number;
  readonly address: string;
  /** Is `null` while the node is down. */
  readonly pid: number | null;
  readonly metricsUrl: string;
  readonly logFile: string;
}

/** The defaults are the cluster's. */
export interface TopicOptions {
  partitions?: number;
  replicationFactor?: number;
  configs?: Record<string, string | number | boolean>;
}

export interface Cluster {
  /** The addresses of all nodes, separated by commas. */
  readonly bootstrapServers: string;
  /** The same addresses as a list, as kafkajs takes them. */
  readonly brokers: string[];
  /** The schema registry, which runs in node 1. Throws if an override has disabled it. */
  readonly schemaRegistryUrl: string;
  /** The web console, which runs in node 1. Throws if an override has disabled it. */
  readonly consoleUrl: string;
  /** The temporary directory with the nodes' data and logs. */
  readonly directory: string;
  /** The nodes in the order of their ids, which start at 1. A single node takes the override `node.id`. */
  readonly nodes: ClusterNode[];
  /** Kills nodes, by default the first, with SIGKILL, and waits until they have exited. Their data and ports are kept. */
  kill(...nodes: number[]): Promise<void>;
  /**
   * Starts nodes again, by default the first, and waits until they serve clients. A node that is running is killed first.
   * A node serves clients only while a majority of the controllers runs, so restart such nodes in one call.
   */
  restart(...nodes: number[]): Promise<void>;
  /** Like `kill`, but with a controlled shutdown, which first moves the leaders to other nodes. */
  stopNode(...nodes: number[]): Promise<void>;
  /** Freezes nodes, by default the first, with SIGSTOP. Their connections stay open, but they do not respond. */
  pause(...nodes: number[]): Promise<void>;
  /** Lets paused nodes continue, by default the first. */
  resume(...nodes: number[]): Promise<void>;
  /** Creates a topic, and waits until all serving nodes know its leaders. Rejects if the topic exists. */
  createTopic(name: string, options?: TopicOptions): Promise<void>;
  /** Waits until a group is stable, has partitions, and has at least `members` members, by default one. */
  waitUntilAssigned(group: string, options?: { members?: number; timeoutMs?: number }): Promise<void>;
  /** Waits until a group has committed all records of these topics, by default of all its topics. */
  waitUntilCaughtUp(group: string, options?: { topics?: string[]; timeoutMs?: number }): Promise<void>;
  /** The last 100 lines of each node's log. */
  log(): Promise<string>;
  /** Stops all nodes and deletes the directory. A second call does nothing. */
  stop(): Promise<void>;
}

/** The cluster could not start, or could not execute a command. */
export class MilenaError extends Error {}

/**
 * Starts a cluster on loopback, and resolves when all its nodes serve clients and the topics exist. The cluster does
 * not keep this process alive, and ends with it at the latest.
 * Rejects with a `MilenaError` that has the broker's message.
 */
export function start(options?: StartOptions): Promise<Cluster>;

/** Runs `body` with a new cluster, and stops the cluster. If `body` fails, the nodes' logs go to standard error. */
export function withCluster<T>(options: StartOptions, body: (cluster: Cluster) => T | Promise<T>): Promise<T>;
