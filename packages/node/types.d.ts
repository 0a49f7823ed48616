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
  /** Limits the start and each restart. A timeout stops the cluster. The default is 60,000. */
  timeoutMs?: number;
}

/** One broker. Its address stays the same across restarts. */
export interface ClusterNode {
  readonly id: number;
  readonly address: string;
  /** Is `null` after `kill`. */
  readonly pid: number | null;
  readonly metricsUrl: string;
  readonly logFile: string;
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
  /** The nodes in the order of their ids, which start at 1. */
  readonly nodes: ClusterNode[];
  /** Kills nodes, by default node 1, with SIGKILL, and waits until they have exited. Their data and ports are kept. */
  kill(...nodes: number[]): Promise<void>;
  /**
   * Starts nodes again, by default node 1, and waits until they serve clients. A node that is running is killed first.
   * A node serves clients only while a majority of the controllers runs, so restart such nodes in one call.
   */
  restart(...nodes: number[]): Promise<void>;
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
