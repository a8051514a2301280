/**
 * Supervises the node processes of a local cluster: starts each with `cairn node run`, waits until
 * all are ready and the log has its first head, and stops them. Each node's stdin is a pipe from
 * this process, so the nodes exit however this process dies. A node that dies is restarted only if
 * that was requested.
 */

import { join } from "node:path";
import { EngineError, errorCodeOf, errorTable, isErrorCode } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { Trust } from "../../calls/client-trust.ts";
import { fetchNode } from "../../calls/fetch-node.ts";
import type { Cluster, ClusterNode } from "../../config/cluster-file.ts";
import { loadNode, type NodeConfig } from "../../config/config.ts";
import { readRunning } from "../../config/running.ts";
import { urlOf } from "../../config/security-config.ts";
import { daemonEnvironment } from "../../config/settings/start-options.ts";
import type { Health } from "../../http/health.ts";
import { fetchErrorText } from "../../os/endpoint.ts";
import { IdleTimeout } from "../../os/idle-timeout.ts";
import { lockFile } from "../../os/lock.ts";
import { selfCommand } from "../../os/self.ts";
import { startCommand } from "../../os/start-command.ts";
import type { ReadyLine } from "../daemon/start.ts";
import { streamTextLines } from "../log/step-process.ts";
import { makeFirstHead, runStep } from "../log/steps.ts";
import { formatNodeLine, formatUpLine, nodeLogArgs, type UpLogOptions } from "./node-lines.ts";

/** The timeout for a silent node at startup. A node opens within a second, or reports progress on a large store. */
const READY_MS = 60_000;
/** The timeout for the log's first checkpoint to reach the frontends, which is slow only under overload. */
const HEAD_MS = 30_000;
const ASK_EVERY_MS = 50;
const TRY_AGAIN_MS = 500;
/**
 * A node must finish its requests, merge steps and writes within this time, or it is killed. Its
 * files are crash-safe.
 */
const STOP_MS = 10_000;
const RESTART_FIRST_MS = 200;
const RESTART_MAX_MS = 10_000;
/** After a node has run for this long, its restart backoff is reset. */
const HEALTHY_MS = 30_000;

export type LocalClusterOptions = {
  readonly merge: boolean;
  readonly keepsLeases?: boolean;
  /** Whether the nodes stay unsealed, even if this process has a seal key in its variables. */
  readonly isUnsealed?: boolean;
  readonly paranoidBytesMax?: number | undefined;
  readonly restart: boolean;
  /** Further options of each node, in the order of the nodes. */
  readonly nodeOptions?: readonly (readonly string[])[];
  readonly log: UpLogOptions;
  /** Prints one log line. */
  readonly logLine: (text: string) => void;
};

type Child = Bun.Subprocess<"pipe", "pipe", "pipe">;

export class ClusterProcesses {
  private readonly cluster: Cluster;
  private readonly options: LocalClusterOptions;
  /** Whether the start succeeded. */
  private wasReady = false;
  /** Every process, from its spawn to its exit. */
  private readonly children = new Set<Child>();
  /** Nodes that have reported ready. */
  private readonly running = new Map<NodeId, ReadyLine>();
  /** Why nodes exited after reporting ready. A problem with a store may show a moment later. */
  private readonly ends = new Map<NodeId, EngineError>();
  private readonly trust = new Trust();
  private readonly logUrls = new Map<string, string>();
  private readonly watchers: Promise<void>[] = [];
  private readonly stopped = Promise.withResolvers<void>();
  private readonly stopping = new AbortController();
  private starting: Promise<void> = Promise.resolve();

  constructor(cluster: Cluster, options: LocalClusterOptions) {
    this.cluster = cluster;
    this.options = options;
  }

  /**
   * Starts all nodes, and waits until they are ready and, with `needsLog`, serve a signed checkpoint.
   * On any failure nothing is left running.
   */
  async start({ needsLog } = { needsLog: true }): Promise<readonly ReadyLine[]> {
    this.starting = this.startAll(needsLog);
    try {
      await this.starting;
      this.wasReady = true;
      return this.cluster.nodes.flatMap(({ id }) => this.running.get(id) ?? []);
    } catch (error) {
      await this.stop();
      throw error;
    }
  }

  /**
   * Stops every node, including those not yet ready. If the cluster had started, also stops nodes
   * that were restarted by hand.
   */
  async stop(): Promise<void> {
    this.stopping.abort();
    this.stopped.resolve();
    await Promise.all([...this.children].map(endChild));
    await this.starting.catch(() => {}); // the caller of `start` gets the error
    await Promise.all(this.watchers);
    await Promise.all(this.wasReady ? this.cluster.nodes.map(endByHand) : []);
  }

  private get isStopping(): boolean {
    return this.stopping.signal.aborted;
  }

  private warn(text: string): void {
    this.options.logLine(formatUpLine(this.options.log, "warn", text));
  }

  private async startAll(needsLog: boolean): Promise<void> {
    const started = await Promise.allSettled(
      this.cluster.nodes.map((node) => this.startNode(node)),
    );
    for (const each of started) if (each.status === "rejected") throw each.reason;
    await Promise.all(this.cluster.nodes.map((node) => this.awaitReady(node)));
    if (needsLog) await this.initialise();
  }

  /**
   * Waits until `/health` returns 200: the node is running and knows a leader that has a majority.
   */
  private async awaitReady(node: ClusterNode): Promise<void> {
    const config = await loadNode(node.dir);
    this.trust.use(config);
    this.logUrls.set(node.id, urlOf(config, node.log));
    for (const deadline = readyDeadline(); ;) {
      const missing = await missingOf(urlOf(config, node.admin), config, this.trust);
      if (missing === null) return;
      if (this.isStopping) throw stoppingError();
      const end = this.ends.get(node.id);
      if (end !== undefined && !this.options.restart) throw end;
      if (performance.now() >= deadline(missing))
        throw new EngineError(
          "TIMEOUT",
          `node ${node.id} was not ready within ${READY_MS / 1_000} s: ${missing}`,
        );
      await Bun.sleep(ASK_EVERY_MS);
    }
  }

  pids(): number[] {
    return [...this.children].map(({ pid }) => pid);
  }

  /** Spawns a node's process and waits for its ready line. `delayMs` is the restart backoff if it exits soon. */
  private async startNode(node: ClusterNode, delayMs = RESTART_FIRST_MS): Promise<void> {
    await Promise.race([awaitEnd(node), this.stopped.promise]);
    if (this.isStopping) throw stoppingError();
    const words = ["node", "run", "--dir", node.dir, "--stdin", "--json"];
    words.push(...nodeLogArgs(this.options.log));
    if (!this.options.merge) words.push("--no-merge");
    if (this.options.keepsLeases === true) words.push("--no-lease-expiry");
    if (this.options.isUnsealed === true) words.push("--seal-key-file=", "--seal-key-command=");
    if (this.options.paranoidBytesMax !== undefined)
      words.push("--paranoid", "--paranoid-max", String(this.options.paranoidBytesMax));
    words.push(...(this.options.nodeOptions?.[this.cluster.nodes.indexOf(node)] ?? []));
    const child: Child = Bun.spawn(selfCommand(...words), {
      stdin: "pipe",
      stdout: "pipe",
      stderr: "pipe",
      env: daemonEnvironment(),
    });
    this.children.add(child);
    void child.exited.then(() => this.children.delete(child));
    const { ready: starting, reported } = readNodeOutput(child, (line) => {
      const shown = formatNodeLine(this.options.log, node.id, line);
      if (shown !== null) this.options.logLine(shown);
    });
    const ready = await starting;
    if (ready === null) {
      await endChild(child);
      throw startFailure(node, await reported, child);
    }
    this.running.set(node.id, ready);
    this.watchers.push(this.watch(node, child, reported, delayMs));
  }

  private async watch(
    node: ClusterNode,
    child: Child,
    reported: Promise<NodeError | null>,
    delayMs: number,
  ): Promise<void> {
    const startedMs = performance.now();
    await child.exited;
    const last = await reported;
    this.running.delete(node.id);
    this.ends.set(node.id, startFailure(node, last, child));
    // A node ends without an error or a signal only when it was removed from the cluster.
    if (this.isStopping || child.exitCode === 0) return;
    let waitMs = performance.now() - startedMs > HEALTHY_MS ? RESTART_FIRST_MS : delayMs;
    const next = this.options.restart
      ? `restarting it in ${waitMs} ms`
      : `start it again with: ${startCommand(node.dir)}`;
    this.warn(`node ${node.id} ended with ${child.exitCode ?? child.signalCode}; ${next}`);
    while (this.options.restart && !this.isStopping) {
      await Promise.race([Bun.sleep(waitMs), this.stopped.promise]);
      if (this.isStopping) return;
      waitMs = Math.min(waitMs * 2, RESTART_MAX_MS);
      try {
        return await this.startNode(node, waitMs);
      } catch (error) {
        this.warn(error instanceof Error ? error.message : String(error));
      }
    }
  }

  /** Creates the log's first head if there is none, and waits until every frontend serves one. */
  private async initialise(): Promise<void> {
    if (await this.allServeHead(0)) return;
    const [primary] = this.cluster.nodes;
    if (primary === undefined) return;
    const node = await loadNode(primary.dir);
    await this.makeHead(node);
    await this.pushHead(node);
  }

  private async makeHead(node: NodeConfig): Promise<void> {
    const { error } = await makeFirstHead(node, HEAD_MS, this.stopping.signal);
    if (error !== undefined && error.code !== "LOG_EXISTS")
      throw new EngineError(errorCodeOf(error.code), `log init: ${error.detail}`);
  }

  private async pushHead(node: NodeConfig): Promise<void> {
    if (await this.allServeHead(ASK_EVERY_MS)) return;
    for (const untilMs = performance.now() + HEAD_MS; ;) {
      const { error, notes } = await runStep(
        node,
        { step: "dist" },
        { wait: true, totalMs: HEAD_MS, signal: this.stopping.signal },
      );
      if (await this.allServeHead(TRY_AGAIN_MS)) return;
      if (this.isStopping) throw stoppingError();
      if (performance.now() >= untilMs)
        throw new EngineError(
          "TIMEOUT",
          `the log's head did not reach every frontend: ${error?.detail ?? notes.join("; ")}`,
        );
    }
  }

  private async allServeHead(withinMs: number): Promise<boolean> {
    const deadline = performance.now() + withinMs;
    for (;;) {
      const served = await Promise.all(
        [...this.logUrls.values()].map((url) => servesHead(url, this.trust)),
      );
      if (served.every(Boolean)) return true;
      if (performance.now() >= deadline || this.isStopping) return false;
      await Bun.sleep(ASK_EVERY_MS);
    }
  }
}

async function servesHead(url: string, trust: Trust): Promise<boolean> {
  try {
    const answer = await fetchNode(
      `${url}/log/checkpoint`,
      {
        signal: AbortSignal.timeout(5_000),
      },
      trust,
    );
    await answer.arrayBuffer();
    return answer.ok;
  } catch {
    return false; // not ready yet; the caller enforces the deadline
  }
}

/** Fetches a node's `/health`, and returns why the node is not ready, or null if it is. */
async function missingOf(
  url: string,
  { adminToken: token, tls }: NodeConfig,
  trust: Trust,
): Promise<string | null> {
  try {
    const headers: Record<string, string> =
      token === null ? {} : { authorization: `Bearer ${token}` };
    const answer = await fetchNode(
      `${url}/health`,
      {
        headers,
        signal: AbortSignal.timeout(5_000),
      },
      trust,
    );
    const text = (await answer.text()).trim();
    return answer.ok ? null : text;
  } catch (error) {
    if (!(error instanceof EngineError)) return fetchErrorText(error);
    // Restored nodes take up the cluster's own authority one after the other. Nothing else passes by itself.
    if (error.code === "TLS_UNTRUSTED" && tls?.auto != null) return error.message;
    throw error;
  }
}

/**
 * The deadline for a node, given what its `/health` says now: one minute, renewed whenever its sync
 * reports new progress. Copying a large store takes minutes, and stopping the cluster would abort
 * the copy.
 */
export function readyDeadline(): (missing: string) => number {
  let untilMs = performance.now() + READY_MS;
  const reported = new Set<string>();
  return (missing) => {
    const copy = copyIn(missing);
    if (copy !== null && !reported.has(copy)) {
      reported.add(copy);
      untilMs = performance.now() + READY_MS;
    }
    return untilMs;
  };
}

/** A node's sync progress text; null if it is waiting for something else or did not answer. */
function copyIn(text: string): string | null {
  try {
    // The JSON comes from this program, so it is not validated.
    return (JSON.parse(text) as Health).missing.find(({ step }) => step === "sync")?.detail ?? null;
  } catch {
    return null;
  }
}

const stoppingError = (): EngineError =>
  new EngineError("NOT_READY", "the cluster is being stopped");

/**
 * Waits for the node's lock: the nodes of a killed `up` exit a moment after it. Throws NODE_RUNNING
 * if one keeps running.
 */
async function awaitEnd({ dir }: ClusterNode): Promise<void> {
  const lock = await lockFile(join(dir, "lock.node"), {
    wait: true,
    waitMs: STOP_MS,
    busy: "NODE_RUNNING",
  });
  await lock.release();
}

/**
 * Stops a node that is not our child. Throws NODE_RUNNING if it keeps running, as another user's
 * node does.
 */
async function endByHand(node: ClusterNode): Promise<void> {
  const running = await readRunning(node.dir);
  if (running === null) return;
  try {
    process.kill(running.pid, "SIGTERM");
  } catch {} // it has exited, or we may not signal it: its lock will show which
  await awaitEnd(node);
}

/** Asks a node to end by closing its stdin, and kills it when it does not. */
async function endChild(child: Child): Promise<void> {
  await child.stdin.end();
  const killer = setTimeout(() => child.kill("SIGKILL"), STOP_MS);
  await child.exited;
  clearTimeout(killer);
}

/** The error with which a node exits. */
type NodeError = { readonly code: string; readonly message: string };

/**
 * Reads a node process's output and forwards its stderr. `ready` is its ready line, or null if it
 * exited or timed out. `reported` is the error that it printed as JSON, once its output has ended.
 */
export function readNodeOutput(
  { stdout, stderr }: Pick<Child, "stdout" | "stderr">,
  logLine: (line: string) => void,
): { readonly ready: Promise<ReadyLine | null>; readonly reported: Promise<NodeError | null> } {
  const { promise: ready, resolve } = Promise.withResolvers<ReadyLine | null>();
  const silence = new IdleTimeout(READY_MS, () => resolve(null));
  const forward = async (): Promise<void> => {
    for await (const line of streamTextLines(stderr)) {
      silence.heard();
      if (line !== "") logLine(line);
    }
  };
  const ended = readStdout(stdout, resolve).finally(() => resolve(null));
  const reported = Promise.all([ended, forward()]).then(([error]) => error);
  return { ready: ready.finally(() => silence.end()), reported };
}

/** Reads a node's ready line and final error from its stdout. Only the first call of `found` counts. */
async function readStdout(
  stdout: Child["stdout"],
  found: (ready: ReadyLine | null) => void,
): Promise<NodeError | null> {
  let error: NodeError | null = null;
  for await (const line of streamTextLines(stdout)) {
    const value = parseLine(line);
    found(value?.event === "ready" ? (value as ReadyLine) : null);
    error = value?.error ?? error;
  }
  return error;
}

/** Parses a JSON line from a node's stdout. Returns null for other output, such as a crash report. */
function parseLine(line: string): { readonly event?: string; readonly error?: NodeError } | null {
  try {
    return JSON.parse(line);
  } catch {
    return null;
  }
}

const isFault = (signal: unknown): boolean => signal === "SIGSEGV" || signal === "SIGBUS";

/** Builds the error for a node that exited, with the node's own code, so that the exit status is kept. */
function startFailure(node: ClusterNode, reported: NodeError | null, child: Child): EngineError {
  const how = `node ${node.id} did not start (${child.exitCode ?? child.signalCode})`;
  if (reported !== null && isErrorCode(reported.code))
    return new EngineError(reported.code, `${how}: ${reported.message}`);
  const why = isFault(child.signalCode)
    ? `a damaged page in its store can cause this; try cairn debug store check ${node.dir}`
    : `${errorTable.FAILED.description}; see ${node.dir}`;
  return new EngineError("FAILED", `${how}: ${why}`);
}
