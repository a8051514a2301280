/**
 * Merge verbs that mirror real commands: adding entries, running steps and showing status. Each
 * prints its result and the marks that were hit; `trace on` adds every message.
 */

import type { StepName } from "../../assembly/assemble.ts";
import { fromHex, toHex, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { leafHash } from "../../log/format/merkle.ts";
import { certificatesOf } from "../../log/format/pem.ts";
import { mergeRows } from "../../log/merge/records.ts";
import { stepKey } from "../../operations/log/merge-loop.ts";
import { receiptOf } from "../../sim/log/adds.ts";
import {
  explainLines,
  shortenHashes,
  statusLines,
  stepResultLines,
  withTrace,
} from "../../sim/log/report.ts";
import type { ScriptedLog } from "../../sim/log/scripted.ts";
import { type MergeProcess, type MergeReply, stepResultOf } from "../../sim/log/world.ts";
import { reportError } from "../../sim/world/error-line.ts";
import { type ClientCall, DAEMON } from "../../sim/world/process.ts";
import { runFor, runNow } from "../../sim/world/steer.ts";
import type { VerbArgs } from "../grammar/words.ts";
import { nodeAmong } from "../grammar/words.ts";
import type { Simulation, Verb } from "../verbs/area.ts";

export type MergeSim = Simulation & { readonly scenario: ScriptedLog };

/** Maximum rounds per verb. A scenario that needs more repeats the verb. */
const ROUNDS_MAX = 100;
const ENTRIES_MAX = 100_000;

export const mergeVerbs: readonly Verb<MergeSim>[] = [
  {
    name: "add",
    usages: [
      "NODE TEXT…",
      "NODE count=N [from=N] [bytes=N] [start=yes]",
      "NODE pem=LINE|LINE|…",
      "NODE text=TEXT",
      "NODE hex=HEX,…",
      "* text=TEXT [at=NODE]",
    ],
    example: "add a count=60",
    summary:
      "add entries at a storage node, or with * at the first that runs: given texts, generated ones (from= repeats earlier ones), or the certificates in a PEM text",
    run: ({ scenario }, words) => add(scenario, words),
  },
  {
    name: "round",
    usages: ["[adds=a:60,b:40] [repeat=N] [steps=fetch,queue,backup:s1,dist]"],
    example: "round adds=a:60,b:40 repeat=10 steps=fetch,queue,backup:s1",
    summary:
      "add entries, then run steps in order (default: all); with repeat=N, each add starts with N entries of the previous one",
    run: ({ scenario }, words) => round(scenario, words),
  },
  {
    name: "merge fetch",
    usages: ["[storage=NODE] [start]"],
    example: "merge fetch storage=a",
    summary:
      "run all fetchers in parallel, then the queue handler; with storage=, only that fetcher",
    run({ scenario }, words) {
      const storage = words.key("storage");
      const only =
        storage === null
          ? scenario.roundSteps.slice(0, 2)
          : [
              [
                {
                  step: "fetch",
                  storage: findNodeInRole(scenario.shape.storages, storage, "storage node"),
                } as const,
              ],
            ];
      return runStepVerb(scenario, words, only);
    },
  },
  {
    name: "merge queue",
    usages: ["[start]"],
    example: "merge queue",
    summary: "run the queue handler: deduplicate, pull, order, commit",
    run: ({ scenario }, words) => runStepVerb(scenario, words, [[{ step: "queue" }]]),
  },
  {
    name: "merge backup",
    usages: ["[NODE] [chunks=N] [start]"],
    example: "merge backup s1",
    summary:
      "copy to all secondaries in parallel, or to one; with chunks=N, kill the step after N chunks of entries are stored",
    run: ({ scenario }, words) => backup(scenario, words),
  },
  {
    name: "merge dist",
    usages: ["[start]"],
    example: "merge dist",
    summary:
      "sign what the quorum verified, and publish it; with `start`, only start the step and advance it with `run`, `step` or `deliver`",
    run: ({ scenario }, words) => runStepVerb(scenario, words, [[{ step: "dist" }]]),
  },
  {
    name: "log init",
    usages: ["[start]"],
    example: "log init",
    summary:
      "sign the first head, of size 0; a world already has it unless it was created with init=no",
    run: ({ scenario }, words) => runStepVerb(scenario, words, [[{ step: "init" }]]),
  },
  {
    name: "merge run",
    usages: ["[rounds=N] [mode=sequence|parallel]"],
    example: "merge run rounds=3 mode=parallel",
    summary:
      "run rounds of all steps and print what changed: in sequence, or in parallel with each idle step started every 50 ms",
    run: ({ scenario }, words) => runRounds(scenario, words),
  },
  {
    name: "merge status",
    usages: ["[NODE]"],
    example: "merge status",
    summary:
      "show the sizes on every disk: order, currentsize, positions, signed and served heads, entries on storage nodes",
    isReading: true,
    run({ scenario }, words) {
      const named = words.optional("node");
      const id = named === null ? null : nodeAmong(scenario.nodeIds, named);
      return statusLines(scenario, id);
    },
  },
  {
    name: "merge explain",
    usages: ["[k=N]"],
    example: "merge explain k=2",
    summary: "explain which size can be signed; with k=, for another backupquorum",
    isReading: true,
    isExplaining: true,
    run({ scenario }, words) {
      const k = words.count("k", scenario.config(scenario.primary).backupquorum);
      return explainLines(scenario, k);
    },
  },
];

// ------------------------------------------------------------------ entries

function add(scenario: ScriptedLog, words: VerbArgs): string[] {
  const { storages } = scenario.shape;
  const first = words.text("node");
  const named = words.key("at") ?? first;
  if (first !== "*" && named !== first)
    throw words.refuse(`both ${first} and at=${named} are given`);
  const running = storages.find((id) => scenario.world.running(id, DAEMON) !== null) ?? storages[0];
  const storage = findNodeInRole(
    storages,
    named === "*" ? (running ?? named) : named,
    "storage node",
  );
  const isStarted = words.oneOf("start", ["yes", "no"], "no") === "yes";
  const binary = (words.key("hex")?.split(",") ?? []).map((digits) => {
    const entry = fromHex(digits);
    if (entry === null) throw words.refuse("hex= expects pairs of hex digits");
    return entry;
  });
  const pem = words.key("pem");
  const isGenerated = words.has("count");
  const count = words.count("count", 0);
  const from = words.count("from", scenario.nextEntry);
  const bytes = words.size("bytes", 0);
  const texts = [...words.rest(), words.key("text") ?? []].flat().map(utf8);
  if (count > ENTRIES_MAX) throw words.refuse(`count is ${count}, at most ${ENTRIES_MAX}`);
  const certificates = pem === null ? [] : [...certificatesOf(pem.replaceAll("|", "\n"))];
  const entries = [
    ...texts,
    ...binary,
    ...certificates,
    ...(isGenerated ? scenario.generate(count, from, bytes) : []),
  ];
  if (entries.length === 0) throw words.refuse("no entry is given");
  if (!isStarted)
    return withTrace(scenario, () => addLines(scenario, scenario.add(storage, entries), entries));
  return withTrace(scenario, () => {
    const call = scenario.add(storage, entries, 0);
    scenario.world.trace.awaitAnswer(() =>
      call.state === "waiting"
        ? null
        : `log add at ${shortenHashes(addLines(scenario, call, entries).join("; "))}`,
    );
    scenario.world.trace.recordAnswers();
    return [];
  });
}

function addLines(
  scenario: ScriptedLog,
  call: ClientCall<MergeReply>,
  entries: readonly Uint8Array[],
): string[] {
  const storage = call.node;
  const receipt = receiptOf(call);
  if (receipt === null) return [unanswered(scenario, call)];
  if (entries.length > 4) return [`${storage}: ${entries.length} receipts`];
  const lines = new TextDecoder().decode(receipt.lines).trimEnd().split("\n");
  return entries.map(
    (entry, i) =>
      `${storage}: receipt ${Bun.hash
        .crc32(lines[i] ?? "")
        .toString(16)
        .padStart(8, "0")} for leaf ${toHex(leafHash(entry))}`,
  );
}

function unanswered(
  { world }: ScriptedLog,
  { node: storage, state, body }: ClientCall<MergeReply>,
): string {
  if (state === "waiting")
    return world.trace.report("TIMEOUT", `${storage}: no answer yet, the client gave up`);
  if (state === "lost")
    return world.trace.report("UNAVAILABLE", `${storage}: the client lost its connection`);
  if (body !== null && "kind" in body && body.kind === "refused")
    return reportError(world, body.code, body.text);
  return world.trace.report("FAILED", `${storage}: an answer that is no receipt`);
}

/** Runs one round. With `adds=a:60,b:40`, the second batch begins with the last `repeat` entries of the first. */
function round(scenario: ScriptedLog, words: VerbArgs): string[] {
  const adds = (words.key("adds") ?? "").split(",").filter((each) => each !== "");
  const repeat = words.count("repeat", 0);
  const names = words.key("steps");
  const batches = adds.map((text) => {
    const [, node = "", count = ""] = /^([a-z0-9-]+):(\d{1,6})$/.exec(text) ?? [];
    if (node === "") throw words.refuse(`adds=${text}: expected NODE:COUNT`);
    return {
      storage: findNodeInRole(scenario.shape.storages, node, "storage node"),
      count: Number(count),
    };
  });
  const groups =
    names === null
      ? scenario.roundSteps
      : names.split(",").map((name) => stepsNamed(scenario, name, words));
  words.done();
  const added = batches.flatMap(({ storage, count }, i) => {
    const entries = scenario.generate(
      count,
      Math.max(0, scenario.nextEntry - (i === 0 ? 0 : repeat)),
    );
    return withTrace(scenario, () => addLines(scenario, scenario.add(storage, entries), entries));
  });
  return [...added, ...groups.flatMap((group) => runGroup(scenario, group))];
}

// ------------------------------------------------------------------ steps

/** Parses a step's name: `fetch`, `fetch:a`, `queue`, `backup`, `backup:s1` or `dist`. */
function stepsNamed(scenario: ScriptedLog, text: string, words: VerbArgs): readonly StepName[] {
  const [name = "", target] = text.split(":");
  const { storages, secondaries } = scenario.shape;
  if (name === "fetch")
    return (
      target === undefined ? storages : [findNodeInRole(storages, target, "storage node")]
    ).map((storage) => ({ step: "fetch", storage }));
  if (name === "backup")
    return (
      target === undefined ? secondaries : [findNodeInRole(secondaries, target, "secondary")]
    ).map((secondary) => ({ step: "backup", secondary }));
  if ((name === "queue" || name === "dist") && target === undefined) return [{ step: name }];
  throw words.refuse(
    `unknown step ${text}: expected fetch, fetch:NODE, queue, backup, backup:NODE or dist`,
  );
}

export function runStepVerb(
  scenario: ScriptedLog,
  words: VerbArgs,
  groups: readonly (readonly StepName[])[],
): string[] {
  const isStart = words.flag("start");
  words.done();
  if (!isStart) return groups.flatMap((group) => runGroup(scenario, group));
  return withTrace(scenario, () => {
    const started = (groups[0] ?? []).map((step) => scenario.startStep(step));
    runNow(scenario.world);
    return started.map((process) => `${process.node} ${process.name}: started`);
  });
}

function runGroup(scenario: ScriptedLog, group: readonly StepName[]): string[] {
  return withTrace(scenario, () => {
    const before = scenario.world.trace.position;
    const ended = scenario.runSteps(group);
    const traced = scenario.world.trace.since(before);
    return ended.flatMap((process) => stepResultLines(scenario, process, traced));
  });
}

function backup(scenario: ScriptedLog, words: VerbArgs): string[] {
  const { secondaries } = scenario.shape;
  const named = words.has("chunks") ? words.text("node") : words.next(/^(?!start$).+$/);
  const targets = named === null ? secondaries : [findNodeInRole(secondaries, named, "secondary")];
  if (!words.has("chunks"))
    return runStepVerb(scenario, words, [
      targets.map((secondary) => ({ step: "backup", secondary })),
    ]);
  const chunks = words.count("chunks", 1);
  words.done();
  return withTrace(scenario, () => backupSome(scenario, targets[0] as NodeId, chunks));
}

/** An interrupted copy: kills the step once this many chunks of entries are acknowledged. */
function backupSome(scenario: ScriptedLog, secondary: NodeId, chunks: number): string[] {
  const { world } = scenario;
  const process = scenario.startStep({ step: "backup", secondary });
  let stored = 0;
  const outer = world.onBoundary;
  world.onBoundary = ({ node, kind, what, when }) => {
    if (node === secondary && kind === "answer" && what === "copy.stored" && when === "after")
      stored++;
  };
  while (
    process.end === null &&
    stored < chunks &&
    (world.nextMs() ?? Number.POSITIVE_INFINITY) < Number.POSITIVE_INFINITY
  )
    world.step();
  world.onBoundary = outer;
  if (process.end !== null) return stepResultLines(scenario, process, []);
  world.kill(process);
  const { orderSize, storedSize, verifiedSize } = mergeRows.copy(
    scenario.snapOf(secondary),
    scenario.config(secondary).log,
  );
  return [`${secondary}: ${storedSize} of ${orderSize} stored, ${verifiedSize} verified`];
}

function runRounds(scenario: ScriptedLog, words: VerbArgs): string[] {
  const rounds = words.count("rounds", 1);
  const mode = words.oneOf("mode", ["sequence", "parallel"], "sequence");
  words.done();
  if (rounds < 1 || rounds > ROUNDS_MAX)
    throw words.refuse(`rounds is ${rounds}, expected 1 to ${ROUNDS_MAX}`);
  const lines: string[] = [];
  let last = { number: 0, text: "" };
  for (let number = 1; number <= rounds; number++) {
    const changed =
      mode === "sequence"
        ? scenario.roundSteps.flatMap((group) =>
            withTrace(scenario, () => changes(scenario, scenario.runSteps(group))),
          )
        : sideBySide(scenario);
    if (changed.length > 0 && changed.join("\n") === last.text) {
      if (number > last.number + 1) lines.pop();
      const numbers = number > last.number + 1 ? `${last.number + 1} to ${number}` : number;
      lines.push(`${numbers}: the same as round ${last.number}`);
      continue;
    }
    last = { number, text: changed.join("\n") };
    lines.push(...changed.map((line) => `${number}: ${line}`));
  }
  return lines.length === 0 ? ["nothing changed"] : lines;
}

/**
 * Starts each step that is not running, lets one interval pass, and reports the steps that ended or
 * are still running.
 */
function sideBySide(scenario: ScriptedLog): string[] {
  const { world, primary } = scenario;
  return withTrace(scenario, () => {
    for (const step of scenario.roundSteps.flat())
      if (world.running(primary, stepKey(step)) === null) scenario.startStep(step);
    const running = scenario.steps().filter(({ node }) => node === primary);
    runFor(world, scenario.config(primary).intervalMs);
    return changes(scenario, running);
  });
}

const changes = (scenario: ScriptedLog, processes: readonly MergeProcess[]): string[] =>
  processes
    .filter(
      (process) =>
        process.end === null ||
        stepResultOf(process)?.changed !== false ||
        stepResultOf(process)?.error !== undefined,
    )
    .flatMap((process) => stepResultLines(scenario, process, []));

/** The node with this name among `nodes`. */
export function findNodeInRole(nodes: readonly NodeId[], name: string, what: string): NodeId {
  const found = nodes.find((id) => id === name);
  if (found === undefined)
    throw new EngineError(
      "UNKNOWN_NODE",
      `${name} is not a ${what}; choose from: ${nodes.join(", ") || "none"}`,
    );
  return found;
}
