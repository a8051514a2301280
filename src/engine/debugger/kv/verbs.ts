/**
 * Verbs for the store with revisions (docs/design/revisions.md): transactions, leases and the
 * history of events. As on a real cluster, the first request gives the store revisions.
 */
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Compare, KvCommand, TxnOperation } from "../../kv/commands.ts";
import { NO_BYTES, rowKeys } from "../../kv/schema.ts";
import { ETCD_LIMITS } from "../../kv/settings.ts";
import { keySpan } from "../../kv/spans.ts";
import { changesAt, entryAt, type KvView } from "../../kv/stored.ts";
import type { ScriptedPaxos } from "../../sim/sync/scripted.ts";
import { KV_KEY_BYTES_MAX, TTL_SECONDS_MIN } from "../../wire/paxos-messages.ts";
import type { VerbArgs } from "../grammar/words.ts";
import { type PaxosSim, readNodeArg, sendCommand } from "../paxos/verbs.ts";
import type { Condition, Verb } from "../verbs/area.ts";

/** `kv events` prints at most this many of the newest revisions. */
const SHOWN_MAX = 50;
const NUMBER = /^\d{1,15}$/;

export const revisionVerbs: readonly Verb<PaxosSim>[] = [
  {
    name: "kv txn",
    usages: ["--OPTION TEXT… [lease=ID] [at=NODE] [start]"],
    example: "kv txn --if-absent alice --put alice=7 --put bob=3",
    summary:
      "make each --put KEY=VALUE and --delete KEY in one revision, if each --if-value KEY=VALUE, --if-absent KEY and --expect-revision KEY=N holds",
    run: ({ scenario }, words) => perform(scenario, words, "kv txn", txnOf(words)),
  },
  {
    name: "kv events",
    usages: ["[at=NODE]"],
    example: "kv events",
    summary: "list what each revision changed, as a watch of that node would report it",
    isReading: true,
    run({ scenario }, words) {
      const { id } = readNodeArg(scenario, words);
      const source = scenario.revisionsOf(id);
      if (source !== null) return eventLines(source);
      return [`${id} ${scenario.isUp(id) ? "has no revisions yet" : "is down"}`];
    },
  },
  {
    name: "lease",
    usages: ["grant ID [ttl=10s] [at=NODE] [start]", "renew|show|revoke ID [at=NODE] [start]"],
    example: "lease grant 1 ttl=5s",
    summary:
      "grant a lease, renew it, show its time and keys, or end it; the leader ends one that is not renewed, and deletes its keys",
    run({ scenario }, words) {
      const what = words.text("action");
      const id = BigInt(words.count("id"));
      if (id === 0n) throw words.refuse("id is 0, expected 1 or more");
      return perform(scenario, words, `lease ${what} ${id}`, leaseCommand(words, what, id));
    },
  },
];

export const leaseEnded: Condition<PaxosSim> = {
  name: "ENDED",
  summary: "ENDED(1): there is a leader, and its store does not have that lease",
  holds({ scenario }, id) {
    if (!NUMBER.test(id)) throw new EngineError("PARSE", `ENDED(${id}): expected a lease's ID`);
    const leader = scenario.leader();
    const source = leader === null ? null : scenario.revisionsOf(leader);
    return source?.view.get(rowKeys.lease(BigInt(id))) === null;
  },
};

function leaseCommand(words: VerbArgs, what: string, id: bigint): KvCommand {
  if (what === "renew") return { kind: what, ids: [id] };
  if (what === "revoke") return { kind: what, id };
  if (what === "show") return { kind: "time-to-live", id, wantsKeys: true };
  if (what !== "grant") throw words.refuse(`${what}: expected grant, renew, show or revoke`);
  const ttlSeconds = words.ms("ttl", 10_000) / 1_000;
  if (!Number.isSafeInteger(ttlSeconds) || ttlSeconds < TTL_SECONDS_MIN)
    throw words.refuse(`ttl is ${ttlSeconds}s, expected whole seconds from ${TTL_SECONDS_MIN}s`);
  return { kind: "grant", id, ttlSeconds };
}

function txnOf(words: VerbArgs): TxnOperation {
  const lease = BigInt(words.count("lease", 0));
  const [compares, success]: [Compare[], TxnOperation[]] = [[], []];
  for (let option = words.next(/^--/); option !== null; option = words.next(/^--/)) {
    const isAbsence = option === "--if-absent";
    const text = words.next(/./) ?? "";
    const isPair = option !== "--delete" && !isAbsence;
    const at = isPair ? text.indexOf("=") : text.length;
    const key = utf8(text.slice(0, at));
    const rest = text.slice(at + 1);
    if (at < 1 || key.length > KV_KEY_BYTES_MAX)
      throw words.refuse(`${option} ${text}: expected ${isPair ? "KEY=VALUE" : "KEY"}`);
    const equal = { ...keySpan(key), relation: "=", number: 0n, value: NO_BYTES } as const;
    const plain = { wantsPrev: false, keepsValue: false, keepsLease: false };
    if (option === "--put") success.push({ kind: "put", key, value: utf8(rest), lease, ...plain });
    else if (option === "--delete") success.push({ kind: "delete", ...keySpan(key), ...plain });
    else if (option === "--if-value")
      compares.push({ ...equal, target: "value", value: utf8(rest) });
    else if (isAbsence) compares.push({ ...equal, target: "version" });
    else if (option !== "--expect-revision") throw words.refuse(`unknown option ${option}`);
    else if (!NUMBER.test(rest)) throw words.refuse(`${option} ${text}: expected KEY=NUMBER`);
    else compares.push({ ...equal, target: "modRevision", number: BigInt(rest) });
  }
  if (success.length === 0) throw words.refuse("expected at least one --put or --delete");
  if (Math.max(compares.length, success.length) > ETCD_LIMITS.txnOpsMax)
    throw words.refuse(`at most ${ETCD_LIMITS.txnOpsMax} conditions, and as many changes`);
  return { kind: "txn", compares, success, failure: [] };
}

function perform(
  scenario: ScriptedPaxos,
  words: VerbArgs,
  name: string,
  command: KvCommand,
): string[] {
  const { id, suffix: reply } = readNodeArg(scenario, words);
  const isWaiting = !words.flag("start");
  words.done();
  return scenario.withTrace(() => sendCommand(scenario, `${name}${reply}`, id, command, isWaiting));
}

function eventLines(source: KvView): string[] {
  const { revision, compacted } = source.state;
  const lines: string[] = [];
  for (let at = Math.max(1, compacted, revision - SHOWN_MAX) + 1; at <= revision; at++) {
    const changes = changesAt(source, at).map(({ key, after }) => {
      if (after === null) return `delete ${fromUtf8(key)}`;
      const value = fromUtf8(entryAt(source, key, after).value);
      return `put ${fromUtf8(key)}=${value}${after.lease === 0n ? "" : ` with lease ${after.lease}`}`;
    });
    lines.push(`revision ${at}: ${changes.join(", ")}`);
  }
  return lines.length === 0 ? [`no events up to revision ${revision}`] : lines;
}
