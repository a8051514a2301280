/**
 * `cairn lock`: runs a command while it holds a lock in the store (docs/store.md). Each contender
 * has a leased key below the lock's name, and the oldest holds the lock, as with etcd's clients.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { concatBytes, utf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { fieldsOf, type JsonFields } from "../../engine/calls/http-answer.ts";
import { tryEachNode } from "../../engine/client/ask-in-turn.ts";
import type { ClientCluster, ClientNode } from "../../engine/client/cluster.ts";
import { ETCD_ERRORS, listIn, postEtcd } from "../../engine/client/etcd.ts";
import { followCluster } from "../../engine/client/follow.ts";
import { argumentBytes } from "../../engine/client/kv.ts";
import { IDEMPOTENT_RETRY_CODES } from "../../engine/operations/round-robin.ts";
import { monotonicMs } from "../../engine/os/clock.ts";
import { Refusal } from "../cli/refusal.ts";
import { command } from "../cli/spec.ts";
import { UserCommand } from "../cli/user-command.ts";
import { prefixBounds } from "./pages.ts";

const TTL_MS_MIN = 2_000;
const TTL_MS_MAX = 86_400_000;
const POLL_MS = 100;
/** When to renew the lease, send SIGTERM and send SIGKILL, as fractions of the TTL since the last renewal was sent. */
const RENEW_SHARE = 0.05;
const TERM_SHARE = 0.7;
const KILL_SHARE = 0.9;
/** The initial timeout for each node, as a fraction of the TTL. */
const ANSWER_SHARE = 0.15;
/** These signals are caught: while suspended, this process could not renew its lease, and would lose the lock. */
const SUSPENDING = ["SIGTSTP", "SIGTTIN", "SIGTTOU"] as const;

const pause = (ms: number, signal: AbortSignal): Promise<void> =>
  sleep(Math.max(0, ms), undefined, { signal }).catch(() => {});

const lostError = (name: string, why: string): EngineError =>
  new EngineError("KV_LOCK_LOST", `the lock ${JSON.stringify(name)} is lost: ${why}`);

class Contender {
  /** The fencing token: the revision that created this contender's key. */
  fence = 0;
  private readonly cluster: ClientCluster;
  private readonly name: string;
  private readonly prefix: Uint8Array;
  private readonly ttlMs: number;
  private readonly timeoutMs: number;
  /** The address of the node that answered last, which is asked first. */
  private preferred = "";
  private lease: string | null = null;
  private key = "";
  private renewedMs = 0;

  constructor(cluster: ClientCluster, name: string, ttlMs: number, timeoutMs: number) {
    this.cluster = cluster;
    this.name = name;
    this.prefix = argumentBytes("the name", `${name}/`);
    this.ttlMs = ttlMs;
    this.timeoutMs = timeoutMs;
  }

  /** The time left until this fraction of the lease's TTL has passed. */
  leftMs(share: number): number {
    return this.renewedMs + share * this.ttlMs - monotonicMs();
  }

  /**
   * Waits until this contender holds the lock under a fresh lease, or `signal` is aborted. Failed
   * requests are repeated while the lease lives. Once it has ended, the contender queues again.
   */
  async awaitTurn(untilMs: number, signal: AbortSignal): Promise<void> {
    for (let isQueued = false; !signal.aborted; await pause(POLL_MS, signal)) {
      let why = "is held by another process";
      try {
        if (!isQueued) await this.enter();
        isQueued = true;
        const isFirst = await this.isFirst();
        if (this.leftMs(RENEW_SHARE) <= 0) await this.renew(this.timeoutMs, true);
        // This process may have been paused since it sent the renewal.
        if (isFirst && this.leftMs(TERM_SHARE) > 0) return;
        if (isFirst) why = "was not taken: its lease could not be renewed in time";
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        const isLost = error.code === "KV_LOCK_LOST";
        const hasEnded = this.lease === null || this.leftMs(1) <= 0;
        if (isLost && !hasEnded) throw lostError(this.name, error.message);
        if (!isLost && !(isQueued && IDEMPOTENT_RETRY_CODES.includes(error.code))) throw error;
        why = `was not taken: ${error.message}`;
        if (hasEnded) await this.leave();
        isQueued &&= !hasEnded;
      }
      if (monotonicMs() >= untilMs)
        throw new EngineError("TIMEOUT", `the lock ${JSON.stringify(this.name)} ${why}`);
    }
  }

  private async enter(): Promise<void> {
    const granted = await this.request("lease/grant", { TTL: Math.ceil(this.ttlMs / 1_000) });
    const lease = String(granted["ID"]);
    const key = concatBytes(this.prefix, utf8(BigInt(lease).toString(16))).toBase64();
    [this.lease, this.key] = [lease, key];
    // Renew at once, to record a send time from which the TTL can safely be counted.
    await this.renew(this.timeoutMs, false);
    const success = [{ request_put: { key, lease } }, { request_range: { key } }];
    const answer = await this.request("kv/txn", { success });
    const [own] = listIn(fieldsOf(listIn(answer, "responses")[1]?.["response_range"]), "kvs");
    this.fence = Number(own?.["create_revision"]);
  }

  private async isFirst(): Promise<boolean> {
    const oldest = { sort_target: "CREATE", sort_order: "ASCEND", limit: 1, keys_only: true };
    const body = { ...prefixBounds(this.prefix), ...oldest };
    return this.isOwn(await this.request("kv/range", body));
  }

  /** Renews the lease until `signal` is aborted. Resolves to why the lock is lost, or null. */
  async keep(signal: AbortSignal): Promise<string | null> {
    for (;;) {
      await this.waitFor(RENEW_SHARE, signal);
      const done = new AbortController();
      const late = this.waitFor(TERM_SHARE, AbortSignal.any([signal, done.signal]));
      if (signal.aborted) return null;
      const why = await Promise.race([
        late.then(() => "its lease could not be renewed in time"),
        this.keepTrying(done.signal),
      ]);
      done.abort();
      if (signal.aborted || why !== null) return signal.aborted ? null : why;
    }
  }

  /** Gives up the lock or the place in its queue. If that fails, the lease expires by itself. */
  async leave(): Promise<void> {
    if (this.lease === null) return;
    const timeoutMs = Math.min(this.timeoutMs, ANSWER_SHARE * this.ttlMs + 1_000);
    await this.request("lease/revoke", { ID: this.lease }, timeoutMs).catch(() => {});
    this.lease = null;
  }

  /** Waits until this fraction of the TTL has passed. It polls, since timers stand still during a suspend. */
  private async waitFor(share: number, signal: AbortSignal): Promise<void> {
    while (!signal.aborted && this.leftMs(share) > 0)
      await pause(Math.min(POLL_MS, this.leftMs(share)), signal);
  }

  private async keepTrying(signal: AbortSignal): Promise<string | null> {
    while (!signal.aborted)
      try {
        await this.renew(this.leftMs(TERM_SHARE), true);
        break;
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        if (!IDEMPOTENT_RETRY_CODES.includes(error.code)) return error.message;
        await pause(POLL_MS, signal);
      }
    return null;
  }

  private renew(timeoutMs: number, hasKey: boolean): Promise<void> {
    return this.askAnyNode(timeoutMs, async (node, withinMs) => {
      const sentMs = monotonicMs();
      const [renewed, found] = await Promise.all([
        postEtcd(node, "lease/keepalive", { ID: this.lease }, withinMs),
        hasKey ? postEtcd(node, "kv/range", { key: this.key }, withinMs) : null,
      ]);
      if (fieldsOf(renewed["result"])["TTL"] === undefined) {
        this.lease = null;
        throw new EngineError("KV_LOCK_LOST", "its lease has ended");
      }
      if (found !== null && !this.isOwn(found))
        throw new EngineError("KV_LOCK_LOST", "its key was deleted");
      this.renewedMs = sentMs;
    });
  }

  private request(path: string, body: object, timeoutMs = this.timeoutMs): Promise<JsonFields> {
    return this.askAnyNode(timeoutMs, (node, withinMs) => postEtcd(node, path, body, withinMs));
  }

  /** Sends an idempotent request. Each node's timeout is short in case it hangs, and grows in case all are slow. */
  private askAnyNode<T>(
    timeoutMs: number,
    ask: (node: ClientNode, withinMs: number) => Promise<T>,
  ): Promise<T> {
    const rank = ({ admin }: ClientNode): number => (admin === this.preferred ? 0 : 1);
    const nodes = this.cluster.nodes.toSorted((a, b) => rank(a) - rank(b));
    const shareMs = Math.max(500, Math.min(ANSWER_SHARE * this.ttlMs, timeoutMs / nodes.length));
    const startMs = monotonicMs();
    const cluster = { ...this.cluster, nodes };
    return tryEachNode(cluster, {
      timeoutMs: Math.max(1, timeoutMs),
      tryNext: IDEMPOTENT_RETRY_CODES,
      ask: async (node, leftMs) => {
        const withinMs = Math.ceil(Math.min(leftMs, shareMs + monotonicMs() - startMs));
        const answer = await ask(node, withinMs);
        this.preferred = node.admin;
        return answer;
      },
    });
  }

  private isOwn(range: JsonFields): boolean {
    const [first] = listIn(range, "kvs");
    return first?.["key"] === this.key && Number(first["create_revision"]) === this.fence;
  }
}

function start(words: readonly string[], fence: number, signal: AbortSignal): UserCommand {
  try {
    return new UserCommand(words, { env: { CAIRN_FENCE: String(fence) }, signal });
  } catch (cause) {
    throw new EngineError("NOT_FOUND", `cannot run ${JSON.stringify(words[0])}`, { cause });
  }
}

/** Runs the command under the lock. Resolves to its exit status once all its processes have exited. */
async function runHolding(
  words: readonly string[],
  contender: Contender,
  signal: AbortSignal,
  lost: AbortSignal,
): Promise<number> {
  using undo = new DisposableStack();
  let running: UserCommand | undefined;
  // Resumes the command, which the terminal suspends too. A background read of the terminal suspends it
  // again.
  const resume = (): void => void setTimeout(() => running?.send("SIGCONT"), POLL_MS).unref();
  for (const name of SUSPENDING) {
    process.on(name, resume);
    undo.defer(() => void process.off(name, resume));
  }
  running = start(words, contender.fence, signal);
  lost.addEventListener("abort", () => running?.stop(contender.leftMs(KILL_SHARE)));
  return await running.ended;
}

export const lockCommand = command({
  name: "lock",
  summary: "Run a command while holding a lock, and stop it if the lock is lost",
  details: `The command gets CAIRN_FENCE, a number that is higher for each later holder. The exit status is the command's. If the lock cannot be renewed, the command gets SIGTERM and then SIGKILL before the lock can pass on. So does everything that it started, also when the command itself has ended.`,
  finishesUnread: true,
  args: [
    { name: "name", description: "the lock, whose keys have the prefix NAME/" },
    {
      name: "command",
      many: true,
      isProgram: true,
      description: "the program and its arguments, after --",
    },
  ],
  options: [
    {
      name: "ttl",
      type: "duration",
      value: "TIME",
      default: "10s",
      description: "how long the lock outlives a holder that dies",
    },
    {
      name: "wait",
      type: "duration",
      value: "TIME",
      mayBeZero: true,
      description:
        "give up if the lock is not free within this time (default: --timeout if that is given, or else wait for ever)",
    },
  ],
  errors: [...ETCD_ERRORS, "KV_LOCK_LOST", "NOT_FOUND", "BAD_OPTION"],
  hints: {
    NOT_ALLOWED:
      "an application's token needs the grant kv:NAME/*:rw for the lock NAME; with the admin token, `cairn token list` shows the grants",
    TIMEOUT:
      "to wait longer for the lock, raise --wait; `cairn status` shows whether the cluster answers",
  },
  examples: ["cairn lock nightly -- ./report.sh", "cairn lock deploy --wait 0 -- make deploy"],
  async run(ctx) {
    const { signal, args, options } = ctx;
    const { name, command: words } = args;
    const hasTimeout = ctx.given.some((option) => option.name === "timeout");
    const { ttl, wait = hasTimeout ? ctx.timeoutMs : Number.POSITIVE_INFINITY } = options;
    const [program = ""] = words;
    if (words.length === 1 && /\s/.test(program) && Bun.which(program) === null) {
      const before = ctx.words
        .toSpliced(ctx.words.lastIndexOf(program), 1)
        .filter((word) => word !== "--");
      const message = `cannot run ${JSON.stringify(program)}: it is a line for a shell, and no program`;
      throw new Refusal("NOT_FOUND", message, [[...before, "--", "sh", "-c", program]]);
    }
    if (name === "" || words.length === 0)
      throw new EngineError("USAGE", "expected the lock's name, then -- and a command");
    if (ttl < TTL_MS_MIN || ttl > TTL_MS_MAX)
      throw new EngineError("BAD_OPTION", `--ttl is ${ttl} ms: expected 2s to 24h`);
    using cluster = await followCluster(ctx.cluster);
    const contender = new Contender(cluster, name, ttl, ctx.timeoutMs);
    const over = new AbortController();
    try {
      await contender.awaitTurn(monotonicMs() + wait, signal);
      if (signal.aborted) return;
      const lost = new AbortController();
      void contender.keep(over.signal).then((why) => why !== null && lost.abort(why));
      const status = await runHolding(words, contender, signal, lost.signal);
      if (lost.signal.aborted) throw lostError(name, lost.signal.reason);
      if (!signal.aborted) ctx.exitWith(status);
    } finally {
      over.abort();
      await contender.leave();
    }
  },
});
