/**
 * The table of verbs that every simulated world has (docs/repl.md). Help, completion and checks are
 * generated from it. These verbs control time, messages, nodes and links, and never interpret a
 * message.
 */

import type { Db } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { pluralized } from "../../base/text.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { crashPointText } from "../../sim/world/crash-points.ts";
import { DB_NAMES, diffDisks } from "../../sim/world/disk.ts";
import {
  type Frame,
  type FrameMatch,
  linksTouching,
  matchesFrame,
  matchText,
} from "../../sim/world/network.ts";
import type { BoundaryKind, CrashPoint } from "../../sim/world/process.ts";
import { runNow } from "../../sim/world/steer.ts";
import { keyOwner } from "../../store/keys.ts";
import { keyText } from "../../store/value.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { StepWatcher } from "../steps/progress.ts";
import { purposeOfTimer } from "../topics/timers.ts";
import { collectTrace, type RunningSim, type Simulation, type Verb } from "./area.ts";
import type { Breakpoints } from "./breaks.ts";
import { isTimer, PERIODIC_TIMER } from "./cause-of.ts";
import { diskVerbs } from "./disk-verbs.ts";
import { fileVerbs } from "./file-verbs.ts";
import { slowVerb } from "./slow-verb.ts";
import type { Trial } from "./trial.ts";

/** What the world verbs act on: the open simulation, and what watches it. */
export type ScenarioSim = Simulation & {
  readonly open: RunningSim;
  readonly breaks: Breakpoints;
  readonly steps: StepWatcher;
  readonly trial: Trial;
};

const KEEPS = ["none", "torn", "all", "random"] as const;
const DIFFERENCES_SHOWN_MAX = 8;

export const worldVerbs: readonly Verb<ScenarioSim>[] = [
  {
    name: "status",
    usages: [""],
    example: "status",
    summary: "show the current state of the cluster",
    isReading: true,
    run: ({ open }) => open.status(),
  },
  {
    name: "queue",
    usages: ["[all]"],
    example: "queue",
    summary:
      "show the time, numbered messages in flight or held, armed timers, and pending holds, drops and crashes; all adds the periodic timers",
    isReading: true,
    run: ({ world }, words) => queueLines(world, words.flag("all")),
  },
  {
    name: "step",
    usages: ["[COUNT]"],
    example: "step 3",
    summary: "run the next event, or the next COUNT",
    run({ world }, words) {
      const count = Number(words.next(/^\d{1,6}$/) ?? "1");
      words.done();
      return collectTrace(world, () => {
        for (let i = 0; i < count && world.step(); i++);
      });
    },
  },
  {
    name: "deliver",
    usages: ["KIND b→a", "NUMBER"],
    example: "deliver copy.where p→s1",
    summary:
      "deliver the oldest matching message, in flight or held, now; or one by its number in `queue`",
    run({ world }, words) {
      const frame = oneFrame(world, words);
      return collectTrace(world, () => {
        world.courier.pluck(frame);
        world.courier.launch(frame, 0); // a paused node receives it when it resumes
        runNow(world);
      });
    },
  },
  {
    name: "drop",
    usages: ["KIND b→a [next=COUNT]", "NUMBER"],
    example: "drop backup.verified s1→p",
    summary:
      "drop the oldest matching message, in flight or held; with next=N, the next N that are sent",
    run({ world }, words) {
      if (words.has("next")) {
        const count = words.count("next", 1);
        const match = words.frames(world.nodeIds());
        words.done();
        world.network.dropNext(match, count);
        return [`the next ${count} ${matchText(match)} will be lost`];
      }
      const frame = oneFrame(world, words);
      world.courier.pluck(frame);
      const line = `${world.courier.lineOf(frame)}  (dropped)`;
      world.trace.causes.add(line);
      world.trace.watcher?.carry(world.courier.bodyOf(frame), true);
      return [line];
    },
  },
  {
    name: "dup",
    usages: ["KIND b→a", "NUMBER"],
    example: "dup storage.list p→a",
    summary:
      "deliver a duplicate of the oldest matching message in flight, or else of the last one delivered",
    run({ world }, words) {
      const frame = numbered(world, words)?.frame ?? repeatable(world, words);
      words.done();
      return collectTrace(world, () => {
        world.courier.launch(world.courier.copyOf(frame), 0);
        runNow(world);
      });
    },
  },
  {
    name: "delay",
    usages: ["KIND b→a 50ms", "NUMBER 50ms", "b→a 50ms"],
    example: "delay a→b 50ms",
    summary:
      "delay the oldest matching message; with only a route, every later message on that link",
    run: ({ world }, words) => delay(world, words),
  },
  {
    name: "hold",
    usages: ["[KIND] [b→a]"],
    example: "hold backup.verified s1→p",
    summary: "hold back matching messages until they are released",
    run({ world }, words) {
      const match = words.frames(world.nodeIds());
      words.done();
      world.network.hold(match);
      for (const { frame, atMs } of world.courier.frames())
        if (atMs !== null && matchesFrame(match, frame)) holdFrame(world, frame);
      return [`holding ${matchText(match)}`];
    },
  },
  {
    name: "release",
    usages: ["[KIND] [b→a]"],
    example: "release backup.verified s1→p",
    summary: "send the matching held messages and stop holding them",
    run({ world }, words) {
      const match = words.frames(world.nodeIds());
      words.done();
      const frames = world.network.release(match);
      for (const frame of frames) world.courier.launch(frame, 0);
      const { kind, from, to } = match;
      const what = kind === "*" ? pluralized(frames.length, "message") : `${frames.length} ${kind}`;
      return [`released ${what}${from === "*" && to === "*" ? "" : ` ${from}→${to}`}`];
    },
  },
  {
    name: "partition",
    usages: ["b→a", "a,b [c …]", "a,b | c [| d …]"],
    example: "partition a b",
    summary:
      "cut one direction of a link, or all links between groups of nodes; one group is cut off from the rest, as with `isolate`",
    run: ({ world }, words) => partition(world, words),
  },
  {
    name: "heal",
    usages: ["[b→a|all]", "NODE"],
    example: "heal",
    summary:
      "repair one direction of a link or the links of a node, or remove every cut, delay and drop, including pending ones",
    run({ world }, words) {
      const route = words.route(world.nodeIds());
      const named = route !== null || words.flag("all") ? null : words.optional("node");
      words.done();
      if (named !== null) {
        for (const { from, to } of linksTouching([knownNode(world, named)], world.nodeIds()))
          world.network.heal(from, to);
        return [`the links of ${named} are whole`];
      }
      if (route === null) world.network.heal();
      else world.network.heal(route.from, route.to);
      return [route === null ? "all links are whole" : `${route.from}→${route.to} is whole`];
    },
  },
  {
    name: "restart-router",
    usages: ["[NODE]"],
    example: "restart-router b",
    summary:
      "make the open connections of a node, or of all, drop everything in silence; new ones work",
    run({ world }, words) {
      const nodes = words.peek("node") === null ? world.nodeIds() : [words.node("node")];
      words.done();
      world.forgetConnections(nodes);
      return [`the connections of ${nodes.join(" ")} are forgotten`];
    },
  },
  {
    name: "crash",
    usages: [
      "NODE [process=NAME] [keep=none|torn|all|random]",
      "NODE at=KIND[:WHAT] [when=before|after] [nth=N] [process=NAME] [keep=none|torn|all|random]",
      "off",
    ],
    example: "crash p at=commit:log when=after",
    summary:
      "cut the power of a node or kill one process, now or at a point (send, answer, commit, append, replace, mark, …); off clears such points",
    run: ({ world }, words) => crash(world, words),
  },
  {
    name: "start",
    usages: ["NODE"],
    example: "start a",
    summary: "start a node from the state on its disk; `reboot` crashes it first",
    run({ world }, words) {
      const node = words.node("node");
      words.done();
      const lines = collectTrace(world, () => {
        world.startNode(node);
        runNow(world);
      });
      return lines.filter((text) => world.trace.isVerbose || !isTimer({ text }));
    },
  },
  {
    name: "pause",
    usages: ["NODE"],
    example: "pause b",
    summary: "freeze a node, as SIGSTOP does",
    run({ world }, words) {
      const node = words.node("node");
      words.done();
      world.pauseNode(node);
      return [`${node}: paused`];
    },
  },
  {
    name: "suspend",
    usages: ["NODE"],
    example: "suspend b",
    summary: "freeze a node and its timers, as a machine that goes to sleep",
    run({ world }, words) {
      const node = words.node("node");
      words.done();
      world.pauseNode(node, true);
      return [`${node}: suspended`];
    },
  },
  {
    name: "resume",
    usages: ["NODE"],
    example: "resume b",
    summary: "resume a paused or suspended node",
    run({ world }, words) {
      const node = words.node("node");
      words.done();
      world.resumeNode(node);
      return [`${node}: goes on`];
    },
  },
  {
    name: "diff",
    usages: ["NODE NODE [db=NAME]"],
    example: "diff p s1 db=log",
    summary: "list the keys whose values differ between two nodes' disks",
    isReading: true,
    run: ({ world }, words) => diff(world, words),
  },
  slowVerb,
  ...diskVerbs,
  ...fileVerbs,
];

export function queueLines(world: AnyWorld, showsPeriodic = true): string[] {
  const whenText = (atMs: number): string =>
    atMs < world.nowMs ? "waits for a paused node" : `in ${atMs - world.nowMs}ms`;
  const frames = world.courier
    .frames()
    .map(
      ({ frame, atMs }, at) =>
        `${at + 1}  ${world.courier.lineOf(frame)}  (${atMs === null ? "held" : whenText(atMs)})`,
    );
  const armed = world.timers();
  const timers = armed
    .filter(({ timer }) => showsPeriodic || !PERIODIC_TIMER.test(timer))
    .map(({ owner, timer, atMs }) => {
      const purpose = purposeOfTimer(timer);
      return `${owner}: timer ${timer} ${whenText(atMs)}${purpose === null ? "" : `: ${purpose}`}`;
    });
  if (timers.length < armed.length)
    timers.push(
      `\`queue all\` also shows ${pluralized(armed.length - timers.length, "periodic timer")}`,
    );
  const rules = world.network.holdList().map((rule) => `holding ${rule}`);
  const now = `at ${world.nowMs}ms${frames.length + timers.length === 0 ? ": nothing is in flight, no timer is armed" : ""}`;
  return [
    now,
    ...frames,
    ...timers,
    ...rules,
    ...world.network.faultList(),
    ...world.crashPoints.list(),
  ];
}

type Queued = ReturnType<AnyWorld["courier"]["frames"]>[number];

/** The message with the number that `queue` shows now. Null if the next word is no number. */
function numbered(world: AnyWorld, words: VerbArgs): Queued | null {
  const number = words.next(/^#?\d+$/)?.replace("#", "");
  if (number === undefined) return null;
  const frames = world.courier.frames();
  const found = frames[Number(number) - 1];
  if (found !== undefined) return found;
  const known = frames.length === 0 ? "is empty" : `has 1 to ${frames.length}`;
  throw new EngineError("NOT_FOUND", `no message ${number}: the queue ${known}`);
}

function oldest(world: AnyWorld, match: FrameMatch): Queued {
  const found = world.courier.frames().find(({ frame }) => matchesFrame(match, frame));
  if (found === undefined)
    throw new EngineError("NOT_FOUND", `no message ${matchText(match)} is in flight or held`);
  return found;
}

function oneFrame(world: AnyWorld, words: VerbArgs): Frame {
  const picked = numbered(world, words) ?? words.frames(world.nodeIds());
  words.done();
  return ("frame" in picked ? picked : oldest(world, picked)).frame;
}

function repeatable(world: AnyWorld, words: VerbArgs): Frame {
  const match = words.frames(world.nodeIds());
  words.done();
  const frame =
    world.courier.frames().find((each) => matchesFrame(match, each.frame))?.frame ??
    world.network.lastDelivered(match);
  if (frame !== undefined) return frame;
  throw new EngineError(
    "NOT_FOUND",
    `no message ${matchText(match)} is in flight or was delivered`,
  );
}

function holdFrame(world: AnyWorld, frame: Frame): void {
  world.courier.pluck(frame);
  world.network.held.push(frame);
}

function delay(world: AnyWorld, words: VerbArgs): string[] {
  const picked =
    words.route(world.nodeIds()) ?? numbered(world, words) ?? words.frames(world.nodeIds());
  const ms = words.duration();
  if (ms === null) throw words.refuse("a duration is missing, such as 50ms");
  words.done();
  if (!("frame" in picked || "kind" in picked)) {
    const route = picked;
    world.network.changeLink(route.from, route.to, { delayMs: [ms, ms] });
    return [`${route.from}→${route.to} takes ${ms}ms`];
  }
  const found = "frame" in picked ? picked : oldest(world, picked);
  world.courier.pluck(found.frame);
  world.courier.launch(found.frame, msUntil(world, found.atMs) + ms);
  return [`${world.courier.lineOf(found.frame)}  (${ms}ms later)`];
}

/** The time until a message is due. It is 0 for an overdue message, such as one for a paused node. */
const msUntil = (world: AnyWorld, atMs: number | null): number =>
  Math.max(0, (atMs ?? 0) - world.nowMs);

function partition(world: AnyWorld, words: VerbArgs): string[] {
  const route = words.route(world.nodeIds());
  if (route !== null) {
    if (words.flag("is") && !words.flag("cut")) throw words.refuse('unexpected argument "is"');
    words.done();
    world.network.cut(route.from, route.to);
    return [`${route.from}→${route.to} is cut`];
  }
  // The verb also accepts its own output as arguments.
  const groups = words
    .rest()
    .join(" ")
    .replace(/ cannot reach each other$/, "")
    .split(/[ |]+/)
    .filter(Boolean)
    .map((group) => group.split(",").map((name) => knownNode(world, name)));
  words.done();
  const rest = world.nodeIds().filter((id) => !groups[0]?.includes(id));
  if (groups.length === 1 && rest.length > 0) groups.push(rest);
  if (groups.length < 2) throw words.refuse("expected groups of nodes, `a,b c`, or a route, `b→a`");
  for (const group of groups)
    for (const other of groups)
      if (group !== other)
        for (const from of group) for (const to of other) world.network.cut(from, to);
  return [`${groups.map((group) => group.join(",")).join(" | ")} cannot reach each other`];
}

const knownNode = (world: AnyWorld, name: string): NodeId => nodeAmong(world.nodeIds(), name);

function crash(world: AnyWorld, words: VerbArgs): string[] {
  if (words.flag("off")) {
    words.done();
    world.crashPoints.clear();
    return ["nothing will crash by itself"];
  }
  const node = knownNode(world, words.text("node"));
  const at = words.key("at");
  for (const name of at === null ? words.peekAll() : []) knownNode(world, name);
  const process = words.key("process");
  const keep = words.oneOf("keep", KEEPS, "none");
  const when = words.oneOf("when", ["before", "after"], "after");
  const nth = words.count("nth", 1);
  words.done();
  if (at === null) {
    return collectTrace(world, () => {
      if (process === null) world.crashNode(node, keep);
      else world.killByName(node, process, keep);
    });
  }
  const [kind = "", ...what] = at.split(":");
  const anyPoint: CrashPoint = {
    node,
    kind: boundaryKind(words, kind),
    when,
    nth,
    keep,
    scope: process === null ? "node" : "process",
  };
  const point = {
    ...anyPoint,
    ...(process === null ? {} : { process }),
    ...(what.length === 0 ? {} : { what: what.join(":") }),
  };
  world.crashAt(point);
  return [crashPointText(point)];
}

export const BOUNDARY_KINDS: readonly BoundaryKind[] = [
  "send",
  "answer",
  "arm",
  "disarm",
  "done",
  "halt",
  "mark",
  "commit",
  "append",
  "replace",
  "rename",
];

function boundaryKind(words: VerbArgs, text: string): BoundaryKind {
  const kind = BOUNDARY_KINDS.find((each) => each === text);
  if (kind === undefined)
    throw words.refuse(`at=${text}: expected one of ${BOUNDARY_KINDS.join(", ")}`);
  return kind;
}

function diff(world: AnyWorld, words: VerbArgs): string[] {
  const left = knownNode(world, words.text("node"));
  const right = knownNode(world, words.text("node"));
  const wanted = words.key("db");
  words.done();
  const dbs: readonly Db[] = DB_NAMES.filter((db) => wanted === null || db === wanted);
  if (dbs.length === 0) throw words.refuse(`db=${wanted}: expected one of ${DB_NAMES.join(", ")}`);
  return dbs.flatMap((db) => {
    const found = diffDisks(world.diskOf(left), world.diskOf(right), db, DIFFERENCES_SHOWN_MAX + 1);
    if (found.length === 0) return [`${db}: equal`];
    const lines = found.slice(0, DIFFERENCES_SHOWN_MAX).map((each) => {
      const where =
        each.left === null
          ? `only on ${right}`
          : each.right === null
            ? `only on ${left}`
            : "differs";
      return `${db}: ${keyOwner(db, each.key).what} ${keyText(each.key)}: ${where}`;
    });
    return found.length > DIFFERENCES_SHOWN_MAX ? [...lines, `${db}: and more`] : lines;
  });
}
