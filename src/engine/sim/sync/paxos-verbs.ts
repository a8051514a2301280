/**
 * Verbs of the area `sync` that mirror client commands: keys, the signer's register, and member
 * status. Each prints the client's result and the marks that were hit meanwhile.
 */

import { equalBytes, fromUtf8, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { type KvCommand, requestOf } from "../../kv/commands.ts";
import { TTL_SECONDS_MAX, TTL_SECONDS_MIN } from "../../kv/leases.ts";
import { historyVersion } from "../../paxos/services/services.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { historyIn } from "../../store/versions.ts";
import type { Request, RequestOf } from "../../wire/messages.ts";
import { put } from "../paxos/clients.ts";
import type { PaxosCall } from "../paxos/world.ts";
import type { Scene, Verb } from "../story/area.ts";
import type { Words } from "../story/words.ts";
import { diffDisks } from "../world/disk.ts";
import { runNow } from "../world/steer.ts";
import { answerText, type PaxosStory } from "./story.ts";

export type PaxosScene = Scene & { readonly story: PaxosStory };

const WRITES_MAX = 10_000;
/** The largest rank or limit on the wire. */
const U32_MAX = 0xffff_ffff;

export const paxosVerbs: readonly Verb<PaxosScene>[] = [
  {
    name: "kv put",
    forms: [
      "KEY VALUE [at=NODE] [if=VERSION|*|absent] [ttl=TIME] [start]",
      "KEY VALUE --if-absent|--if-version VERSION|--if-value VALUE [--ttl TIME] [at=NODE] [start]",
    ],
    example: "kv put k v",
    summary:
      "write a key, at the leader or another node; with `start`, do not wait: `run` prints the answer",
    run({ story }, words) {
      const [condition = null, ...more] = [words.key("if"), ...versionOptions(words, "if")].filter(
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
      return putKey(story, words, "kv put", expected, condition, ttlSeconds);
    },
  },
  {
    name: "kv cas",
    forms: [
      "KEY VALUE --expect VALUE [at=NODE] [start]",
      "KEY VALUE --expect-absent|--expect-version VERSION [at=NODE] [start]",
      "KEY VALUE expect=VALUE [at=NODE] [start]",
    ],
    example: "kv cas lock held --expect-absent",
    summary:
      "compare and swap; an expected value is read first, and then the write requires the version that was read",
    run({ story }, words) {
      const expected = words.optionValue("expect");
      const conditions = versionOptions(words, "expect").filter((each) => each !== null);
      if (conditions.length !== (expected === null ? 1 : 0))
        throw words.refuse(
          "expected exactly one of --expect, --expect-version and --expect-absent",
        );
      return putKey(story, words, "kv cas", expected, conditions[0] ?? null);
    },
  },
  {
    name: "kv get",
    forms: ["KEY [at=NODE] [local] [min=VERSION] [start]"],
    example: "kv get k at=b",
    summary: "read a key: linearizable, or with `local` from the node's own state",
    run({ story }, words) {
      const key = words.text("key");
      const at = nodeOf(story, words);
      const local = words.flag("local");
      const body: RequestOf<"kv.read"> = {
        kind: "kv.read",
        key: utf8(key),
        local,
        minVersion: words.count("min", 0),
      };
      return ask(
        story,
        words,
        `kv get ${key}${at.said}${local ? " local" : ""}`,
        (id) => story.clients.ask(id, body),
        at.id,
      );
    },
  },
  {
    name: "kv delete",
    forms: ["KEY [at=NODE] [if=VERSION|*] [start]"],
    example: "kv delete k",
    summary: "delete a key",
    run({ story }, words) {
      const key = words.text("key");
      const at = nodeOf(story, words);
      const { ifMatch } = conditionOf(words, words.key("if"));
      const body: RequestOf<"kv.delete"> = { kind: "kv.delete", key: utf8(key), ifMatch };
      return ask(
        story,
        words,
        `kv delete ${key}${at.said}`,
        (id) => story.clients.ask(id, body),
        at.id,
      );
    },
  },
  {
    name: "kv scan",
    forms: ["[PREFIX] [at=NODE] [after=KEY] [limit=N] [local=yes|no]", "PREFIX [start]"],
    example: "kv scan k limit=10",
    summary: "list the keys with a prefix, as of one version",
    run({ story }, words) {
      const at = nodeOf(story, words);
      const after = words.key("after");
      const limit = words.count("limit", 0, U32_MAX);
      const prefix = words.optional("prefix") ?? "";
      const local = words.oneOf("local", ["yes", "no"], "no") === "yes";
      const body: Request = {
        kind: "kv.scan",
        prefix: utf8(prefix),
        after: after === null ? null : utf8(after),
        limit,
        local,
        minVersion: 0,
      };
      return ask(
        story,
        words,
        `kv list${prefix === "" ? "" : ` ${prefix}`}${at.said}`,
        (id) => story.request(id, body),
        at.id,
      );
    },
  },
  {
    name: "register",
    forms: ["[at=NODE]", "expect=SIZE|none next=SIZE [at=NODE]"],
    example: "register expect=none next=0",
    summary:
      "show the signer's register in the service `log`, or swap its head on behalf of the node at=",
    run: ({ story }, words) => register(story, words),
  },
  {
    name: "trim",
    forms: ["[at=NODE]"],
    example: "trim",
    summary: "trim old versions now, as far as possible; the node at= must be the leader",
    run({ story }, words) {
      const { id, said } = nodeOf(story, words);
      return ask(
        story,
        words,
        `trim${said}`,
        (node) => story.request(node, { kind: "paxos.trim" }),
        id,
      );
    },
  },
  {
    name: "drain",
    forms: ["[at=NODE] [start]"],
    example: "drain",
    summary:
      "hand the leadership to another member as before a planned stop, and rank last for 60 s; it checks nothing",
    run({ story }, words) {
      const { id, said } = nodeOf(story, words);
      const body: Request = { kind: "paxos.step-aside", forMs: 60_000 };
      return ask(story, words, `drain${said}`, (node) => story.request(node, body), id);
    },
  },
  {
    name: "history",
    forms: ["NODE"],
    example: "history a",
    summary:
      "show the versions that a node's store keeps, and each service's remaining change history",
    isReading: true,
    run({ story }, words) {
      const node = words.node("node");
      if (!story.nodeIds.includes(node)) throw unknown(story, node);
      return historyLines(story, node);
    },
  },
  {
    name: "members",
    forms: ["[at=NODE]"],
    example: "members",
    summary: "list the voting members in the cluster map",
    run({ story }, words) {
      const { id, said } = nodeOf(story, words);
      return ask(
        story,
        words,
        `members${said}`,
        (node) => story.request(node, { kind: "cluster.read" }),
        id,
      );
    },
  },
  {
    name: "member",
    forms: ["add|join|remove|replace NODE [rank=N] [at=NODE] [start]"],
    example: "member replace c",
    summary:
      "change the members; an added node joins once it has the store, and a replaced member votes with its current disk",
    run({ story }, words) {
      const what = words.text("change");
      const { id, said } = nodeOf(story, words);
      const node = words.node("node");
      if (!story.nodeIds.includes(node)) throw unknown(story, node);
      const rank = words.count("rank", story.nodeIds.indexOf(node), U32_MAX);
      const body: Request = {
        kind: "cluster.change",
        what,
        id: node,
        rank,
        birth: story.birthOf(node),
      };
      return ask(
        story,
        words,
        `member ${what} ${node}${said}`,
        (to) => story.request(to, body),
        id,
      );
    },
  },
  {
    name: "boot",
    forms: ["NODE"],
    example: "boot b",
    summary: "request a boot number for a node that has started",
    run({ story }, words) {
      const node = words.node("node");
      return ask(
        story,
        words,
        `boot ${node}`,
        (to) => story.request(to, { kind: "cluster.boot", id: node }),
        node,
      );
    },
  },
  {
    name: "lose-disk",
    forms: ["NODE"],
    example: "lose-disk c",
    summary: "replace a node's disk by an empty one with a new disk ID, and leave the node down",
    run({ story }, words) {
      const node = words.node("node");
      words.done();
      if (!story.nodeIds.includes(node)) throw unknown(story, node);
      return story.told(() => {
        story.diskReplaced(node);
        story.loseDisk(node);
        return [`${node}: an empty disk`];
      });
    },
  },
  {
    name: "folder",
    forms: ["NODE restore=NAME", "NODE wipe"],
    example: "folder c wipe",
    summary:
      "restore an older copy of a node's directory, or wipe it and give it a new disk ID; the node restarts",
    run({ story }, words) {
      const name = words.key("restore");
      const node = words.node("node");
      if (name === null && !words.flag("wipe")) return null;
      words.done();
      story.world.savedFolder(node, name); // fail before the node is stopped
      return story.told(() => {
        story.diskReplaced(node);
        if (story.isUp(node)) story.world.crashNode(node);
        if (name === null) story.loseDisk(node);
        else story.world.restoreFolder(node, name);
        story.world.startNode(node);
        runNow(story.world);
        return [];
      });
    },
  },
  {
    name: "write",
    forms: ["COUNT [at=NODE] [burst]"],
    example: "write 20",
    summary: "make COUNT generated writes, one after another or all at once",
    run: ({ story }, words) => writeMany(story, words),
  },
  {
    name: "answers",
    forms: [""],
    example: "answers",
    summary: "print the results of requests made with `start`; pending ones stay on the list",
    run({ story }, words) {
      words.done();
      const lines = story.asked.map(({ text, call }) =>
        call.state === "waiting" ? `${text}: no answer yet` : answerText(story, text, call),
      );
      const open = story.asked.filter(({ call }) => call.state === "waiting");
      story.asked.splice(0, story.asked.length, ...open);
      return lines.length === 0 ? ["nobody waits"] : lines;
    },
  },
  {
    name: "paxos status",
    forms: ["[NODE]"],
    example: "paxos status",
    summary: "show each member's phase, epoch, promise, versions and leases",
    isReading: true,
    run({ story }, words) {
      const only = words.optionalNode("node");
      if (only !== null && !story.nodeIds.includes(only)) throw unknown(story, only);
      return story.nodeIds
        .filter((id) => only === null || id === only)
        .map((id) => story.nodeLine(id));
    },
  },
  {
    name: "diff",
    forms: ["all"],
    example: "diff all",
    summary: "compare the replicated stores of all nodes",
    isReading: true,
    run({ story }, words) {
      if (!words.flag("all")) return null;
      return [diffAll(story)];
    },
  },
  {
    name: "trace",
    forms: ["on", "off"],
    example: "trace on",
    summary: "print every message, timer and flush, or only actions and marks",
    run({ story }, words) {
      const isOn = words.either("on", "off");
      words.done();
      story.tracing = isOn;
      return [story.tracing ? "every message is shown" : "actions and marks are shown"];
    },
  },
];

export function nodeOf(
  story: PaxosStory,
  words: Words,
): { readonly id: NodeId; readonly said: string } {
  const named = words.key("at");
  const id = (named ??
    story.leader() ??
    story.nodeIds.find((each) => story.isUp(each)) ??
    story.nodeIds[0]) as NodeId;
  if (!story.nodeIds.includes(id)) throw unknown(story, id);
  return { id, said: named === null ? "" : ` at ${id}` };
}

const unknown = (story: PaxosStory, id: string): EngineError =>
  new EngineError("UNKNOWN_NODE", `unknown node ${id}; the nodes are ${story.nodeIds.join(", ")}`);

/** Parses a write's condition: that the key has a given version, has any version, or is absent. */
function conditionOf(
  words: Words,
  text: string | null,
): { ifMatch: number | null; ifNoneMatch: boolean } {
  if (text === null || text === "absent") return { ifMatch: null, ifNoneMatch: text !== null };
  if (text !== "*" && !/^[1-9]\d{0,14}$/.test(text))
    throw words.refuse(`if=${text}: expected a version, * or absent`);
  return { ifMatch: text === "*" ? 0 : Number(text), ifNoneMatch: false };
}

/** `--NAME-absent` and `--NAME-version V`, each as `if=` would say it, or null. */
const versionOptions = (words: Words, name: string): (string | null)[] => [
  words.option(`${name}-absent`) ? "absent" : null,
  words.optionValue(`${name}-version`),
];

function putKey(
  story: PaxosStory,
  words: Words,
  name: string,
  expected: string | null,
  version: string | null,
  ttlSeconds: number | null = null,
): string[] {
  const [key, value] = [words.text("key"), words.text("value")];
  const { id, said } = nodeOf(story, words);
  const isWaiting = !words.flag("start");
  words.done();
  const text = `${name} ${key}${said}`;
  const write = (condition: string | null): string[] => {
    const body = put(key, utf8(value), conditionOf(words, condition));
    if (ttlSeconds === null) return outcome(story, text, story.clients.ask(id, body), isWaiting);
    // The lease ID is too high for any verb to name, and unique to this request.
    const lease = 2n ** 62n + BigInt(story.world.eventCount + story.asked.length);
    const command = { ...body, kind: "put-for", id: lease, ttlSeconds } as const;
    return sendCommand(story, text, id, command, isWaiting);
  };
  return story.told(() => {
    if (expected === null) return write(version);
    const read = story.wait(
      story.clients.ask(id, { kind: "kv.read", key: utf8(key), local: false, minVersion: 0 }),
    );
    const { body } = read;
    if (body?.kind !== "kv.value") return [answerText(story, text, read)];
    const { value } = body;
    if (value !== null && equalBytes(value, utf8(expected))) return write(String(body.version));
    const why =
      value === null
        ? "there is no such key"
        : `it is ${fromUtf8(value)} at version ${body.version}`;
    return [story.world.trace.report("KV_CONDITION", `${text}: refused, ${why}`)];
  });
}

function ask(
  story: PaxosStory,
  words: Words,
  text: string,
  send: (id: NodeId) => PaxosCall,
  id: NodeId,
): string[] {
  const isWaiting = !words.flag("start");
  words.done();
  return story.told(() => outcome(story, text, send(id), isWaiting));
}

/** As on a real cluster, the first command enables revisions in the store. */
export function sendCommand(
  story: PaxosStory,
  text: string,
  id: NodeId,
  command: KvCommand,
  isWaiting: boolean,
): string[] {
  if (!story.hasRevisions) {
    const call = story.wait(
      story.request(id, { kind: "kv.upgrade", readers: story.nodeIds, format: null }),
    );
    if (call.body?.kind !== "kv.done") return [answerText(story, text, call)];
    story.hasRevisions = true;
  }
  return outcome(story, text, story.request(id, requestOf(command)), isWaiting);
}

export function outcome(
  story: PaxosStory,
  text: string,
  call: PaxosCall,
  isWaiting: boolean,
): string[] {
  if (isWaiting) return [answerText(story, text, story.wait(call))];
  story.asked.push({ text, call });
  story.world.trace.started.push(() =>
    call.state === "waiting" ? null : answerText(story, text, call),
  );
  story.world.trace.sayAnswers();
  runNow(story.world);
  return [];
}

function writeMany(story: PaxosStory, words: Words): string[] {
  const count = words.count("count");
  const { id } = nodeOf(story, words);
  const isBurst = words.flag("burst");
  words.done();
  if (count < 1 || count > WRITES_MAX)
    throw words.refuse(`count is ${count}, expected 1 to ${WRITES_MAX}`);
  return story.told(() => {
    const calls: PaxosCall[] = [];
    for (let i = 0; i < count; i++) {
      const call = story.put(id);
      calls.push(isBurst ? call : story.wait(call));
    }
    const written = calls
      .map((call) => story.wait(call))
      .flatMap(({ body }) => (body?.kind === "kv.written" ? [body.version] : []));
    const versions = new Set(written).size;
    const line = `${written.length} of ${count} written in ${versions} versions${versions === 0 ? "" : `, ${Math.min(...written)} to ${Math.max(...written)}`}`;
    return [story.world.trace.report(written.length < count ? "UNAVAILABLE" : null, line)];
  });
}

function register(story: PaxosStory, words: Words): string[] {
  const { id, said } = nodeOf(story, words);
  const [expect, next] = [words.key("expect"), words.key("next")];
  words.done();
  const { log } = story;
  const root = (size: number): Uint8Array => new Uint8Array(32).fill(size % 251);
  if (expect === null || next === null)
    return story.told(() => [
      answerText(
        story,
        `register${said}`,
        story.wait(story.request(id, { kind: "register.read", log, epoch: 1 })),
      ),
    ]);
  const [size, before] = [
    Number(next),
    expect === "none" ? null : { size: Number(expect), root: root(Number(expect)) },
  ];
  const head = { epoch: 1, size, root: root(size), note: utf8(`size ${size}`), timeMs: 0 };
  const body: Request = { kind: "register.swap", log, epoch: 1, expect: before, next: head };
  return story.told(() => [
    answerText(
      story,
      `register ${expect} to ${next}${said}`,
      story.wait(story.request(id, body, "a" as NodeId)),
    ),
  ]);
}

/** Every service that ever wrote something. */
const SERVICES: readonly string[] = ["cluster", "kv", "log"];

function historyLines(story: PaxosStory, node: NodeId): string[] {
  const snap = story.snapOf(node);
  const { first, last } = historyIn(snap);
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

function diffAll(story: PaxosStory): string {
  const [one, ...others] = story.nodeIds;
  let count = 0;
  for (const other of others)
    count += diffDisks(
      story.world.diskOf(one as NodeId),
      story.world.diskOf(other),
      "replicated",
      1_000,
    ).length;
  const line = `${story.nodeIds.map((id) => `${id} at ${story.appliedOf(id)}`).join(", ")}: ${count} differences`;
  return story.world.trace.report(count > 0 ? "DIFFERENCES" : null, line);
}
