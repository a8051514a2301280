/**
 * Verbs of the area `sync` that mirror client commands: keys, the signer's register, and member
 * status. Each prints the client's result and the marks that were hit meanwhile.
 */

import { equalBytes, fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { KvCommand } from "../../kv/commands.ts";
import { historyVersion } from "../../paxos/services/services.ts";
import { kvPutRequest } from "../../sim/paxos/clients.ts";
import type { PaxosCall } from "../../sim/paxos/world.ts";
import { answerText, type ScriptedPaxos } from "../../sim/sync/scripted.ts";
import { listCall } from "../../sim/waiting/follow.ts";
import { diffDisks } from "../../sim/world/disk.ts";
import { runNow } from "../../sim/world/steer.ts";
import { delayText } from "../../sim/world/trace.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { versionsIn } from "../../store/versions.ts";
import type { RequestOf, WireRequest } from "../../wire/messages.ts";
import { TTL_SECONDS_MAX, TTL_SECONDS_MIN } from "../../wire/paxos-messages.ts";
import type { VerbArgs } from "../grammar/words.ts";
import type { Simulation, Verb } from "../verbs/area.ts";

export type PaxosSim = Simulation & { readonly scenario: ScriptedPaxos };

const WRITES_MAX = 10_000;
/** The largest rank or limit on the wire. */
const U32_MAX = 0xffff_ffff;

export const paxosVerbs: readonly Verb<PaxosSim>[] = [
  {
    name: "kv put",
    usages: [
      "KEY VALUE [at=NODE] [if=VERSION|*|absent] [ttl=TIME] [start]",
      "KEY VALUE --if-absent|--if-version VERSION|--if-value VALUE [--ttl TIME] [at=NODE] [start]",
    ],
    example: "kv put k v",
    summary:
      "write a key, at the leader or another node; with `start`, do not wait: `run` prints the answer",
    run({ scenario }, words) {
      const [condition = null, ...more] = [words.key("if"), ...versionOptions(words)].filter(
        (each) => each !== null,
      );
      const expected = words.optionValue("if-value");
      if (more.length > 0 || (condition !== null && expected !== null))
        throw words.refuse("expected one condition at most");
      const ttlSeconds = words.has("ttl") ? Math.ceil(words.ms("ttl", 0) / 1_000) : null;
      if (ttlSeconds !== null && (ttlSeconds < TTL_SECONDS_MIN || ttlSeconds > TTL_SECONDS_MAX))
        throw words.refuse(
          `ttl is ${ttlSeconds}s, expected ${TTL_SECONDS_MIN}s to ${TTL_SECONDS_MAX}s`,
        );
      return putKey(scenario, words, expected, condition, ttlSeconds);
    },
  },
  {
    name: "kv get",
    usages: ["KEY [at=NODE] [local] [min=VERSION] [start]"],
    example: "kv get k at=b",
    summary: "read a key: linearizable, or with `local` from the node's own state",
    run({ scenario }, words) {
      const key = words.text("key");
      const at = readNodeArg(scenario, words);
      const local = words.flag("local");
      const body: RequestOf<"kv.read"> = {
        kind: "kv.read",
        key: utf8(key),
        local,
        minVersion: words.count("min", 0),
      };
      return ask(
        scenario,
        words,
        `kv get ${key}${at.suffix}${local ? " local" : ""}`,
        (id) => scenario.clients.ask(id, body),
        at.id,
      );
    },
  },
  {
    name: "kv delete",
    usages: ["KEY [at=NODE] [if=VERSION|*] [start]"],
    example: "kv delete k",
    summary: "delete a key",
    run({ scenario }, words) {
      const key = words.text("key");
      const at = readNodeArg(scenario, words);
      const { ifMatch } = conditionOf(words, words.key("if"));
      const body: RequestOf<"kv.delete"> = { kind: "kv.delete", key: utf8(key), ifMatch };
      return ask(
        scenario,
        words,
        `kv delete ${key}${at.suffix}`,
        (id) => scenario.write(id, body),
        at.id,
      );
    },
  },
  {
    name: "kv scan",
    usages: ["[PREFIX] [at=NODE] [after=KEY] [limit=N] [local=yes|no]", "PREFIX [start]"],
    example: "kv scan k limit=10",
    summary: "list the keys with a prefix, as of one version",
    run({ scenario }, words) {
      const at = readNodeArg(scenario, words);
      const after = words.key("after");
      const limit = words.count("limit", 0, U32_MAX);
      const prefix = words.optional("prefix") ?? "";
      const local = words.oneOf("local", ["yes", "no"], "no") === "yes";
      const body: WireRequest = {
        kind: "kv.scan",
        prefix: utf8(prefix),
        after: after === null ? null : utf8(after),
        limit,
        local,
        minVersion: 0,
      };
      return ask(
        scenario,
        words,
        `kv list${prefix === "" ? "" : ` ${prefix}`}${at.suffix}`,
        (id) => scenario.request(id, body),
        at.id,
      );
    },
  },
  {
    name: "register",
    usages: ["[at=NODE]", "expect=SIZE|none next=SIZE [at=NODE]"],
    example: "register expect=none next=0",
    summary:
      "show the signer's register in the service `log`, or swap its head on behalf of the node at=",
    run: ({ scenario }, words) => register(scenario, words),
  },
  {
    name: "trim",
    usages: ["[at=NODE]"],
    example: "trim",
    summary: "trim old versions now, as far as possible; the node at= must be the leader",
    run({ scenario }, words) {
      const { id, suffix } = readNodeArg(scenario, words);
      return ask(
        scenario,
        words,
        `trim${suffix}`,
        (node) => scenario.request(node, { kind: "paxos.trim" }),
        id,
      );
    },
  },
  {
    name: "drain",
    usages: ["[at=NODE] [start]"],
    example: "drain",
    summary:
      "hand the leadership to another member as before a planned stop, and rank last for 60 s; it checks nothing",
    run({ scenario }, words) {
      const { id, suffix } = readNodeArg(scenario, words);
      const body: WireRequest = { kind: "paxos.step-aside", forMs: 60_000 };
      return ask(scenario, words, `drain${suffix}`, (node) => scenario.request(node, body), id);
    },
  },
  {
    name: "history",
    usages: ["NODE"],
    example: "history a",
    summary:
      "show the versions that a node's store keeps, and each service's remaining change history",
    isReading: true,
    run({ scenario }, words) {
      const node = words.node("node");
      if (!scenario.nodeIds.includes(node)) throw unknown(scenario, node);
      return historyLines(scenario, node);
    },
  },
  {
    name: "members",
    usages: ["[at=NODE]"],
    example: "members",
    summary: "list the voting members in the cluster map",
    run({ scenario }, words) {
      const { id, suffix } = readNodeArg(scenario, words);
      return ask(
        scenario,
        words,
        `members${suffix}`,
        (node) => scenario.request(node, { kind: "cluster.read" }),
        id,
      );
    },
  },
  {
    name: "member",
    usages: ["add|join|remove|replace NODE [rank=N] [at=NODE] [start]"],
    example: "member replace c",
    summary:
      "change the members; an added node joins once it has the store, and a replaced member votes with its current disk",
    run({ scenario }, words) {
      const what = words.text("change");
      const { id, suffix } = readNodeArg(scenario, words);
      const node = words.node("node");
      if (!scenario.nodeIds.includes(node)) throw unknown(scenario, node);
      const rank = words.count("rank", scenario.nodeIds.indexOf(node), U32_MAX);
      const body: WireRequest = {
        kind: "cluster.change",
        what,
        id: node,
        rank,
        birth: scenario.birthOf(node),
      };
      return ask(
        scenario,
        words,
        `member ${what} ${node}${suffix}`,
        (to) => scenario.request(to, body),
        id,
      );
    },
  },
  {
    name: "boot",
    usages: ["NODE"],
    example: "boot b",
    summary: "request a boot number for a node that has started",
    run({ scenario }, words) {
      const node = words.node("node");
      return ask(
        scenario,
        words,
        `boot ${node}`,
        (to) => scenario.request(to, { kind: "cluster.boot", id: node }),
        node,
      );
    },
  },
  {
    name: "lose-disk",
    usages: ["NODE"],
    example: "lose-disk c",
    summary: "replace a node's disk by an empty one with a new disk ID, and leave the node down",
    run({ scenario }, words) {
      const node = words.node("node");
      words.done();
      if (!scenario.nodeIds.includes(node)) throw unknown(scenario, node);
      return scenario.withTrace(() => {
        scenario.diskReplaced(node);
        scenario.loseDisk(node);
        return [`${node}: an empty disk`];
      });
    },
  },
  {
    name: "folder",
    usages: ["NODE restore=NAME", "NODE wipe"],
    example: "folder c wipe",
    summary:
      "restore an older copy of a node's directory, or wipe it and give it a new disk ID; the node restarts",
    run({ scenario }, words) {
      const name = words.key("restore");
      const node = words.node("node");
      if (name === null && !words.flag("wipe")) return null;
      words.done();
      scenario.world.savedFolder(node, name); // fail before the node is stopped
      return scenario.withTrace(() => {
        scenario.diskReplaced(node);
        if (scenario.isUp(node)) scenario.world.crashNode(node);
        if (name === null) scenario.loseDisk(node);
        else scenario.world.restoreFolder(node, name);
        scenario.world.startNode(node);
        runNow(scenario.world);
        return [];
      });
    },
  },
  {
    name: "write",
    usages: ["COUNT [at=NODE] [burst]"],
    example: "write 20",
    summary: "make COUNT generated writes, one after another or all at once",
    run: ({ scenario }, words) => writeMany(scenario, words),
  },
  {
    name: "answers",
    usages: [""],
    example: "answers",
    summary: "print the results of requests made with `start`; pending ones stay on the list",
    run({ scenario }, words) {
      words.done();
      const lines = scenario.requests.map(({ text, call }) =>
        call.state === "waiting" ? `${text}: no answer yet` : answerText(scenario, text, call),
      );
      const open = scenario.requests.filter(({ call }) => call.state === "waiting");
      scenario.requests.splice(0, scenario.requests.length, ...open);
      return lines.length === 0 ? ["nobody waits"] : lines;
    },
  },
  {
    name: "paxos status",
    usages: ["[NODE]"],
    example: "paxos status",
    summary: "show each member's phase, epoch, promise, versions and leases",
    isReading: true,
    run({ scenario }, words) {
      const only = words.optionalNode("node");
      if (only !== null && !scenario.nodeIds.includes(only)) throw unknown(scenario, only);
      return scenario.nodeIds
        .filter((id) => only === null || id === only)
        .map((id) => scenario.nodeLine(id));
    },
  },
  {
    name: "diff",
    usages: ["all"],
    example: "diff all",
    summary: "compare the replicated stores of all nodes",
    isReading: true,
    run({ scenario }, words) {
      if (!words.flag("all")) return null;
      return [diffAll(scenario)];
    },
  },
];

export function readNodeArg(
  scenario: ScriptedPaxos,
  words: VerbArgs,
): { readonly id: NodeId; readonly suffix: string } {
  const named = words.key("at");
  const id = (named ??
    scenario.leader() ??
    scenario.nodeIds.find((each) => scenario.isUp(each)) ??
    scenario.nodeIds[0]) as NodeId;
  if (!scenario.nodeIds.includes(id)) throw unknown(scenario, id);
  return { id, suffix: named === null ? "" : ` at ${id}` };
}

const unknown = (scenario: ScriptedPaxos, id: string): EngineError =>
  new EngineError(
    "UNKNOWN_NODE",
    `unknown node ${id}; the nodes are ${scenario.nodeIds.join(", ")}`,
  );

/** Parses a write's condition: that the key has a given version, has any version, or is absent. */
function conditionOf(
  words: VerbArgs,
  text: string | null,
): { ifMatch: number | null; ifNoneMatch: boolean } {
  if (text === null || text === "absent") return { ifMatch: null, ifNoneMatch: text !== null };
  if (text !== "*" && !/^[1-9]\d{0,14}$/.test(text))
    throw words.refuse(`if=${text}: expected a version, * or absent`);
  return { ifMatch: text === "*" ? 0 : Number(text), ifNoneMatch: false };
}

/** Reads `--NAME-absent` and `--NAME-version V`. Each gives the equivalent value of `if=`, or null. */
const versionOptions = (words: VerbArgs): (string | null)[] => [
  words.option("if-absent") ? "absent" : null,
  words.optionValue("if-version"),
];

function putKey(
  scenario: ScriptedPaxos,
  words: VerbArgs,
  expected: string | null,
  version: string | null,
  ttlSeconds: number | null,
): string[] {
  const [key, value] = [words.text("key"), words.text("value")];
  const { id, suffix } = readNodeArg(scenario, words);
  const isWaiting = !words.flag("start");
  words.done();
  const text = `kv put ${key}${suffix}`;
  const write = (condition: string | null): string[] => {
    const body = kvPutRequest(key, utf8(value), conditionOf(words, condition));
    if (ttlSeconds === null)
      return requestOutcomeLines(scenario, text, scenario.write(id, body), isWaiting);
    // The lease ID is too high for any verb to name, and unique to this request.
    const lease = 2n ** 62n + BigInt(scenario.world.eventCount + scenario.requests.length);
    const command = { ...body, kind: "put-for", id: lease, ttlSeconds } as const;
    return sendCommand(scenario, text, id, command, isWaiting);
  };
  return scenario.withTrace(() => {
    if (expected === null) return write(version);
    const read = scenario.wait(
      scenario.clients.ask(id, { kind: "kv.read", key: utf8(key), local: false, minVersion: 0 }),
    );
    const { body } = read;
    if (body?.kind !== "kv.value") return [answerText(scenario, text, read)];
    const { value } = body;
    if (value !== null && equalBytes(value, utf8(expected))) return write(String(body.version));
    const why =
      value === null
        ? "there is no such key"
        : `it is ${fromUtf8(value)} at version ${body.version}`;
    return [scenario.world.trace.report("KV_CONDITION", `${text}: refused, ${why}`)];
  });
}

function ask(
  scenario: ScriptedPaxos,
  words: VerbArgs,
  text: string,
  send: (id: NodeId) => PaxosCall,
  id: NodeId,
): string[] {
  const isWaiting = !words.flag("start");
  words.done();
  return scenario.withTrace(() => requestOutcomeLines(scenario, text, send(id), isWaiting));
}

/** Sends a transaction or lease command. As on a real cluster, the first one enables revisions in the store. */
export function sendCommand(
  scenario: ScriptedPaxos,
  text: string,
  id: NodeId,
  command: KvCommand,
  isWaiting: boolean,
): string[] {
  if (!scenario.hasRevisions) {
    const call = scenario.wait(
      scenario.request(id, { kind: "kv.upgrade", readers: scenario.nodeIds, format: null }),
    );
    if (call.body?.kind !== "kv.done") return [answerText(scenario, text, call)];
    scenario.hasRevisions = true;
  }
  return requestOutcomeLines(scenario, text, scenario.write(id, command), isWaiting);
}

export function requestOutcomeLines(
  scenario: ScriptedPaxos,
  text: string,
  call: PaxosCall,
  isWaiting: boolean,
): string[] {
  const startMs = scenario.world.nowMs;
  const ended = (): string =>
    `${answerText(scenario, text, call)}${delayText(scenario.world.nowMs - startMs)}`;
  listCall(scenario.world, text.replace(` at ${call.node}`, ""), call);
  if (isWaiting) {
    scenario.wait(call);
    return [ended()];
  }
  scenario.requests.push({ text, call });
  scenario.world.trace.awaitAnswer(() => (call.state === "waiting" ? null : ended()));
  scenario.world.trace.recordAnswers();
  runNow(scenario.world);
  return [];
}

function writeMany(scenario: ScriptedPaxos, words: VerbArgs): string[] {
  const count = words.count("count");
  const { id } = readNodeArg(scenario, words);
  const isBurst = words.flag("burst");
  words.done();
  if (count < 1 || count > WRITES_MAX)
    throw words.refuse(`count is ${count}, expected 1 to ${WRITES_MAX}`);
  return scenario.withTrace(() => {
    const calls: PaxosCall[] = [];
    for (let i = 0; i < count; i++) {
      const call = scenario.put(id);
      calls.push(isBurst ? call : scenario.wait(call));
    }
    const written = calls
      .map((call) => scenario.wait(call))
      .flatMap(({ body }) => (body?.kind === "kv.written" ? [body.version] : []));
    const versions = new Set(written).size;
    const line = `${written.length} of ${count} written in ${versions} versions${versions === 0 ? "" : `, ${Math.min(...written)} to ${Math.max(...written)}`}`;
    return [scenario.world.trace.report(written.length < count ? "UNAVAILABLE" : null, line)];
  });
}

function register(scenario: ScriptedPaxos, words: VerbArgs): string[] {
  const { id, suffix } = readNodeArg(scenario, words);
  const [expect, next] = [words.key("expect"), words.key("next")];
  words.done();
  const { log } = scenario;
  const root = (size: number): Uint8Array => new Uint8Array(32).fill(size % 251);
  if (expect === null || next === null)
    return scenario.withTrace(() => [
      answerText(
        scenario,
        `register${suffix}`,
        scenario.wait(scenario.request(id, { kind: "register.read", log, epoch: 1 })),
      ),
    ]);
  const size = Number(next);
  const before = expect === "none" ? null : { size: Number(expect), root: root(Number(expect)) };
  const head = { epoch: 1, size, root: root(size), note: utf8(`size ${size}`), timeMs: 0 };
  const body: WireRequest = { kind: "register.swap", log, epoch: 1, expect: before, next: head };
  return scenario.withTrace(() => [
    answerText(
      scenario,
      `register ${expect} to ${next}${suffix}`,
      scenario.wait(scenario.request(id, body, "a" as NodeId)),
    ),
  ]);
}

/** The services whose change history the verb `history` shows. */
const SERVICES: readonly string[] = ["cluster", "kv", "log"];

function historyLines(scenario: ScriptedPaxos, node: NodeId): string[] {
  const snap = scenario.snapOf(node);
  const { first, last } = versionsIn(snap);
  const lines = SERVICES.flatMap((service) => {
    const rows = [
      ...snap.range(
        "replicated",
        replicatedKeys.history(service, 0),
        replicatedKeys.history(service, Number.MAX_SAFE_INTEGER),
      ),
    ];
    const versions = rows.map(([, value]) => historyVersion(value));
    return versions.length === 0
      ? [`${service}: nothing`]
      : [`${service}: ${versions.length} changes, versions ${versions[0]} to ${versions.at(-1)}`];
  });
  return [`${node}: versions ${first} to ${last}`, ...lines];
}

function diffAll(scenario: ScriptedPaxos): string {
  const [one, ...others] = scenario.nodeIds;
  let count = 0;
  for (const other of others)
    count += diffDisks(
      scenario.world.diskOf(one as NodeId),
      scenario.world.diskOf(other),
      "replicated",
      1_000,
    ).length;
  const line = `${scenario.nodeIds.map((id) => `${id} at ${scenario.appliedOf(id)}`).join(", ")}: ${count} differences`;
  return scenario.world.trace.report(count > 0 ? "DIFFERENCES" : null, line);
}
