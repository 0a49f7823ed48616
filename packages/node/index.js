// Runs `milena --json`, which owns the nodes, their ports and their directory. types.d.ts documents the interface.
// This is a CommonJS module whose exports Node also offers to `import`.
"use strict";

const { spawn } = require("node:child_process");
const { rm } = require("node:fs/promises");
const { join } = require("node:path");
const { createInterface } = require("node:readline");
const process = require("node:process");
// A test may replace the global timers. Advancing its clock must not cause a timeout here.
const { clearTimeout, setTimeout } = require("node:timers");

const BINARY = join(__dirname, "bin", "milena");
const FLAGS = ["--temporary", "--port=0", "--json", "--exit-on-stdin-close", "--schema-registry"];
// This is longer than the time after which the process kills its nodes.
const STOP_TIMEOUT_MS = 60_000;
// Node replaces a longer delay, such as Infinity, with 1 ms.
const TIMER_MS_MAX = 2 ** 31 - 1;

/**
 * @typedef {import("./types").Cluster} ClusterInterface
 * @typedef {{id: number, address: string, pid: number | null, metrics_url: string, log_file: string}} NodeMessage
 * @typedef {object} Ready
 * @property {string} bootstrap_servers
 * @property {string | null} schema_registry_url
 * @property {string | null} console_url
 * @property {string} directory
 * @property {NodeMessage[]} nodes
 * @property {string[]} warnings
 */

class MilenaError extends Error {
  name = "MilenaError";
}

/** The child process, which responds with one line to its start and to each command. */
class Supervisor {
  #child;
  #lines;
  #timeoutMs;
  #diagnostics = "";
  #pendingCalls = 0;
  /** @type {Promise<number | string | null>} The exit status or the signal. */
  #closed;
  /** @type {Promise<unknown>} */
  #lastRequest = Promise.resolve();

  /**
   * @param {string[]} args
   * @param {number} timeoutMs
   */
  constructor(args, timeoutMs) {
    // In a session of its own, the process survives a signal to this process group and can still clean up.
    const child = spawn(BINARY, [...FLAGS, ...args], { detached: true });
    this.#child = child;
    this.#timeoutMs = Math.min(timeoutMs, TIMER_MS_MAX);
    this.#closed = new Promise((resolve) => child.on("close", (status, signal) => resolve(status ?? signal)));
    this.#lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    child.on("error", (error) => (this.#diagnostics += error.message));
    child.stderr.setEncoding("utf8").on("data", (text) => (this.#diagnostics += text));
    // If the process has exited, the end of its output reports that.
    child.stdin.on("error", () => {});
  }

  /**
   * Keeps the event loop alive only while a call is pending, so a missing stop() cannot hang a test run.
   * @template T
   * @param {Promise<T>} call
   */
  #keepAlive(call) {
    const pipes = [...this.#child.stdio].map((pipe) => /** @type {import("node:net").Socket} */ (pipe));
    const handles = [this.#child, ...pipes];
    if (this.#pendingCalls++ === 0) handles.forEach((handle) => handle.ref());
    return call.finally(() => {
      if (--this.#pendingCalls === 0) handles.forEach((handle) => handle.unref());
    });
  }

  /**
   * Returns the response to a command, or to the start.
   * @param {string} [command]
   */
  request(command, timeoutMs = this.#timeoutMs) {
    const response = this.#lastRequest.then(() => this.#exchange(command, timeoutMs));
    this.#lastRequest = response.catch(() => {});
    return this.#keepAlive(response);
  }

  /**
   * Sends a command that the process ends after the timeout, so that the cluster survives it.
   * @param {string} command
   * @param {object} fields
   */
  async wait(command, fields, timeoutMs = this.#timeoutMs) {
    const limit = Math.min(Math.ceil(timeoutMs), TIMER_MS_MAX - STOP_TIMEOUT_MS);
    if (!(limit > 0)) throw new MilenaError(`timeoutMs must be positive, not ${timeoutMs}`);
    await this.request(JSON.stringify({ command, ...fields, timeout_ms: limit }), limit + STOP_TIMEOUT_MS);
  }

  /**
   * @param {string | undefined} command
   * @param {number} timeoutMs
   */
  async #exchange(command, timeoutMs) {
    if (this.#child.killed) throw new MilenaError("the cluster is stopped");
    let timedOut = false;
    const timer = setTimeout(() => {
      timedOut = true;
      void this.stop();
    }, timeoutMs);
    if (command) this.#child.stdin.write(`${command}\n`);
    const response = await this.#read().finally(() => clearTimeout(timer));
    if (timedOut) {
      await this.stop();
      throw new MilenaError(`timed out after ${timeoutMs} ms: ${response.message ?? "the cluster is stopped"}`);
    }
    if (response.event === "error") throw new MilenaError(response.message);
    return response;
  }

  async #read() {
    const line = await this.#lines.next();
    if (!line.done) return JSON.parse(line.value);
    const status = await this.#closed;
    return { event: "error", message: `milena exited with status ${status}. ${this.#diagnostics}`.trim() };
  }

  /** Returns whether the process has cleaned up. */
  async stop() {
    this.#child.kill("SIGTERM");
    const timer = setTimeout(() => this.#child.kill("SIGKILL"), STOP_TIMEOUT_MS);
    const status = await this.#keepAlive(this.#closed);
    clearTimeout(timer);
    return status === 0;
  }
}

/** @implements {ClusterInterface} */
class Cluster {
  #supervisor;
  #ready;

  /**
   * @param {Supervisor} supervisor
   * @param {Ready} ready
   */
  constructor(supervisor, ready) {
    this.#supervisor = supervisor;
    this.#ready = ready;
  }

  get bootstrapServers() {
    return this.#ready.bootstrap_servers;
  }

  get brokers() {
    return this.bootstrapServers.split(",");
  }

  get schemaRegistryUrl() {
    return required(this.#ready.schema_registry_url, "schema registry");
  }

  get consoleUrl() {
    return required(this.#ready.console_url, "console");
  }

  get directory() {
    return this.#ready.directory;
  }

  get nodes() {
    return this.#ready.nodes.map(({ id, address, pid, metrics_url, log_file }) => ({
      id,
      address,
      pid,
      metricsUrl: metrics_url,
      logFile: log_file,
    }));
  }

  /** @param {number[]} nodes */
  #ids(nodes) {
    return nodes.length > 0 ? nodes.map(Number) : [this.#ready.nodes[0].id];
  }

  /** @param {number[]} nodes */
  kill(...nodes) {
    return this.#end("kill", this.#ids(nodes));
  }

  /** @param {number[]} nodes */
  stopNode(...nodes) {
    return this.#end("stop", this.#ids(nodes));
  }

  /**
   * @param {string} verb
   * @param {number[]} ids
   */
  async #end(verb, ids) {
    await this.#supervisor.request(`${verb} ${ids.join(" ")}`);
    for (const node of this.#ready.nodes) {
      if (ids.includes(node.id)) node.pid = null;
    }
  }

  /** @param {number[]} nodes */
  async restart(...nodes) {
    this.#ready = await this.#supervisor.request(`restart ${this.#ids(nodes).join(" ")}`);
  }

  /** @param {number[]} nodes */
  async pause(...nodes) {
    await this.#supervisor.request(`pause ${this.#ids(nodes).join(" ")}`);
  }

  /** @param {number[]} nodes */
  async resume(...nodes) {
    await this.#supervisor.request(`resume ${this.#ids(nodes).join(" ")}`);
  }

  /** @type {ClusterInterface["createTopic"]} */
  async createTopic(name, options) {
    const { replicationFactor, ...fields } = optionsOf(options);
    await this.#supervisor.wait("create-topic", { name, replication_factor: replicationFactor, ...fields });
  }

  /** @type {ClusterInterface["waitUntilAssigned"]} */
  async waitUntilAssigned(group, options) {
    const { timeoutMs, ...fields } = optionsOf(options);
    await this.#supervisor.wait("wait-until-assigned", { group, ...fields }, timeoutMs);
  }

  /** @type {ClusterInterface["waitUntilCaughtUp"]} */
  async waitUntilCaughtUp(group, options) {
    const { timeoutMs, ...fields } = optionsOf(options);
    await this.#supervisor.wait("wait-until-caught-up", { group, ...fields }, timeoutMs);
  }

  async log() {
    const response = await this.#supervisor.request(JSON.stringify({ command: "log" }));
    return String(response.text);
  }

  async stop() {
    const hasCleanedUp = await this.#supervisor.stop();
    if (!hasCleanedUp) await rm(this.directory, { recursive: true, force: true, maxRetries: 5 });
  }
}

/**
 * Destructuring would ignore a number, as in `createTopic("orders", 3)`.
 * @template {object} T
 * @param {T | undefined} options
 * @returns {Partial<T>}
 */
function optionsOf(options) {
  if (options !== undefined && typeof options !== "object") {
    throw new MilenaError(`the options must be an object, not ${options}`);
  }
  return options ?? {};
}

/**
 * @param {string | null} url
 * @param {string} name
 */
function required(url, name) {
  if (url === null) throw new MilenaError(`there is no ${name}, because its listener is disabled or did not start`);
  return url;
}

/** @param {NonNullable<import("./types").StartOptions["topics"]>} topics */
function topicArguments(topics) {
  const all = typeof topics === "string" ? [topics] : topics;
  const entries = Symbol.iterator in all ? [...all] : Object.entries(all);
  return entries.map((entry) => `--topic=${[entry].flat().join(":")}`);
}

/** @type {typeof import("./types").start} */
async function start({ nodes = 1, topics = [], port = 0, overrides = {}, timeoutMs = 60_000 } = {}) {
  const settings = Object.entries(overrides).map(([key, value]) => {
    if (value === undefined || value === null) throw new MilenaError(`the override ${key} has no value`);
    return `--override=${key}=${value}`;
  });
  settings.push(...topicArguments(topics));
  if (port) settings.push(`--client-port=${port}`);
  const supervisor = new Supervisor([`--nodes=${nodes}`, ...settings], timeoutMs);
  try {
    const ready = await supervisor.request();
    for (const warning of ready.warnings) process.emitWarning(warning, "MilenaWarning");
    return new Cluster(supervisor, ready);
  } catch (error) {
    await supervisor.stop();
    throw error;
  }
}

/** @type {typeof import("./types").withCluster} */
async function withCluster(options, body) {
  const cluster = await start(options);
  try {
    return await body(cluster);
  } catch (failure) {
    const log = await cluster.log().catch((error) => `Milena's log is not available: ${error.message}`);
    process.stderr.write(`${log}\n`);
    throw failure;
  } finally {
    await cluster.stop();
  }
}

exports.MilenaError = MilenaError;
exports.start = start;
exports.withCluster = withCluster;
