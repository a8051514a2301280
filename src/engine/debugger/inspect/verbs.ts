/**
 * The verbs that look at state in the past: `show`, and the `why` that takes a thing on a node.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { NO_CAUSE, type TracedEvent } from "../../sim/world/causes.ts";
import { type Contrast, withBlame } from "../blame/blame.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import { causeOf } from "../verbs/cause-of.ts";
import { historyOf, type SessionSim } from "../verbs/session-access.ts";
import { recordedChain, trailChain } from "./chain.ts";
import { cutText, foldedLines, wholeLines } from "./fold.ts";
import {
  blockProbe,
  chunkProbe,
  fileProbes,
  keyProbe,
  lastChanges,
  memoryProbe,
  objectProbe,
  type Probe,
  rowProbe,
} from "./last-change.ts";
import { blockTablesOf } from "./memory.ts";
import { processesOn } from "./node-state.ts";
import { type EventReport, reportEvents } from "./reports.ts";
import { chainLines, eventLines, eventNamed, lookAt } from "./why.ts";

/** The lines of a terminal of 24, less the typed line and the next prompt. */
const SCREEN_LINES = 22;
const CHANGE_LINES_MAX = 6;
const CAUSES_SHOWN_MAX = 12;
const EFFECTS_SHOWN_MAX = 6;
const THINGS = /^(key|object|row|file|chunk|memory|block)$/;
const CHUNK_NAME = /^\d+\.\d+\/\d+$/;

export const inspectVerbs: readonly Verb<SessionSim>[] = [
  {
    name: "show",
    usages: ["[EVENT] [all]"],
    example: "show",
    summary:
      "decode the message of the last event shown, or of one that `events` numbers, and say which phases, timers, files and rows it changed; all opens what is folded",
    isReading: true,
    run(sim, words) {
      const { world, session } = sim;
      const event = eventNamed(world.trace.causes, words, session.history?.lookedAt.number);
      const isWhole = words.flag("all");
      words.done();
      if (event === null) return ["nothing has happened yet"];
      const history = historyOf(session, "show");
      lookAt(session, event.number);
      if (event.number < history.first)
        return [
          ...eventLines([event]),
          "it was part of creating the world, which cannot be replayed step by step",
        ];
      let lines = ["interrupted"];
      reportEvents(history, [event], (_, report) => {
        lines = reportLines(sim, event, report, isWhole);
      });
      return lines;
    },
  },
  {
    name: "why",
    usages: [
      "NODE KEY",
      "NODE key|object|row|file|chunk|memory NAME",
      "NODE block NUMBER [volume=NAME]",
    ],
    example: "why a key motd",
    summary:
      "find the event that last changed a key, an S3 object, a stored row, a file, a chunk, a line of `state NODE memory` or a 4 KiB block on a node, and show the way from the request that wrote it, after the faults without which it would differ; a name alone may be any of the first five",
    isReading: true,
    run(sim, words) {
      const { world } = sim;
      if (words.peekAll().length < 2) return null;
      const node = nodeAmong(world.nodeIds(), words.text("node"));
      const probesOn = probesNamed(world, words);
      return withBlame(sim, probeContrast(node, probesOn(node)), () =>
        lastChangeLines(sim, words, node, probesOn),
      );
    },
  },
];

type ProbesOn = (node: NodeId) => Probe[];

function lastChangeLines(
  { world, session }: SessionSim,
  words: VerbArgs,
  node: NodeId,
  probesOn: ProbesOn,
): string[] {
  const probes = probesOn(node);
  const changes = lastChanges(historyOf(session, "why"), probes);
  if (changes === null) return ["interrupted"];
  const meant = probes.filter((probe) => changes.has(probe) || probe.read(world) !== undefined);
  const [probe] = meant;
  if (probe === undefined) throw notFound(world, node, probesOn);
  if (meant.length > 1) throw words.refuse(`${node} has several of that name: ${namesOf(meant)}`);
  const caveat =
    probe.read(world) === null ? [`${node} cannot read it now, so it may have changed since`] : [];
  const change = changes.get(probe);
  const isOpenOn = (id: NodeId): boolean => probesOn(id).some((each) => each.read(world) !== null);
  if (change === undefined && probe.closedText !== undefined && !world.nodeIds().some(isOpenOn))
    throw new EngineError("NOT_FOUND", probe.closedText);
  if (change === undefined)
    return [`${probe.name} on ${node} has not changed since the world was created`, ...caveat];
  const { causes } = world.trace;
  const event = causes.at(change.number);
  lookAt(session, event?.number);
  const chain =
    change.trail === null
      ? recordedChain(causes, change.number, world.nodeIds())
      : trailChain(causes, change.number, world.nodeIds(), change.trail, node);
  return [
    `${probe.name} on ${node} last changed at event ${change.number}`,
    ...foldedLines([change.detail], session.columns, CHANGE_LINES_MAX),
    ...caveat,
    ...(event === null
      ? ["… its causes are forgotten"]
      : chainLines(chain, CAUSES_SHOWN_MAX).map((line) => cutText(line, session.columns))),
  ];
}

/** Compares the present state of each probe. */
const probeContrast =
  (node: NodeId, probes: readonly Probe[]): Contrast =>
  (actual, other) =>
    probes.flatMap((probe) => {
      const [now, without] = [actual, other].map(({ stage }) => probe.read(stage.sim.world));
      const textOf = (state: unknown): string | undefined => {
        if (state === null) return "cannot be read";
        return state === undefined ? "is absent" : probe.summary?.(state);
      };
      if (Bun.deepEquals(textOf(now) ?? now, textOf(without) ?? without)) return [];
      const text = textOf(without) ?? (textOf(now) === undefined ? "differs" : "exists");
      return `${probe.name} on ${node} ${text}`;
    });

const namesOf = (probes: readonly Probe[]): string => probes.map(({ name }) => name).join(", ");

/** The error for a thing that a node has never had. It names the nodes that are ahead of it. */
function notFound(world: AnyWorld, node: NodeId, probesOn: ProbesOn): EngineError {
  const held = world
    .nodeIds()
    .flatMap((id) =>
      probesOn(id).flatMap((probe) => ((probe.read(world) ?? null) === null ? [] : { id, probe })),
    );
  const elsewhere = Array.from(
    Map.groupBy(held, ({ probe }) => probe.name),
    ([name, own]) => `${name} is on ${own.map(({ id }) => id).join(" ")}`,
  );
  return new EngineError(
    "NOT_FOUND",
    elsewhere.length === 0
      ? `${node} has not had any of these in this session: ${namesOf(probesOn(node))}`
      : `${node} has not had it so far; ${elsewhere.join(", and ")}`,
  );
}

/** The things that the remaining words may stand for. */
function probesNamed(world: AnyWorld, words: VerbArgs): ProbesOn {
  const kind = words.peekAll().length > 1 ? words.next(THINGS) : null;
  if (kind === "block") {
    const [block, named] = [words.count("block"), words.key("volume")];
    words.done();
    const mirrored = world
      .nodeIds()
      .flatMap((id) => processesOn(world, id).flatMap(({ core }) => blockTablesOf(core)));
    const volumes = [...new Set(mirrored.map(([volume]) => volume))];
    const [volume, other] = volumes.filter((name) => named === null || name === named);
    if (volumes.length === 0 || (volume !== undefined && other === undefined))
      return (node) => [blockProbe(node, volume ?? named, block)];
    throw new EngineError(
      "NOT_FOUND",
      `volume= must name a volume with an open mirror: ${volumes.join(", ")}`,
    );
  }
  const name = words.text("name");
  words.done();
  if (kind === "memory") return (node) => [memoryProbe(node, name)];
  const probes: Record<string, ProbesOn> = {
    key: (node) => [keyProbe(node, name)],
    object: (node) => [objectProbe(node, name)],
    row: (node) => [rowProbe(world, node, name)],
    file: (node) => fileProbes(world, node, name),
    chunk: (node) => (kind !== null || CHUNK_NAME.test(name) ? [chunkProbe(node, name)] : []),
  };
  return (node) =>
    Object.entries(probes).flatMap(([each, make]) =>
      kind === null || kind === each ? make(node) : [],
    );
}

function reportLines(
  { world, session: { columns } }: SessionSim,
  event: TracedEvent,
  { design, details, together }: EventReport,
  isWhole: boolean,
): string[] {
  const [head = ""] = eventLines([event]);
  const all = [...design.map((line) => ({ text: "", fields: line.split(" ") })), ...details];
  const whole = wholeLines(all, columns);
  const links = linkLines(world, event, together);
  if (isWhole) return [head, ...whole, ...links];
  const folded = foldedLines(all, columns, SCREEN_LINES - 2 - links.length);
  const hint =
    folded.join() === whole.join() ? [] : [`\`show ${event.number} all\` opens what is folded`];
  return [cutText(head, columns), ...folded, ...links, ...hint];
}

/** Names the event's cause, and the later events that its step has caused so far. */
function linkLines(world: AnyWorld, event: TracedEvent, together: readonly number[]): string[] {
  const { causes } = world.trace;
  const { number: cause, isDirect } = causeOf(causes, event, world.nodeIds());
  const own = new Set([event.number, ...together]);
  const effects = causes
    .newestFirst()
    .filter(({ number, cause }) => own.has(cause) && !own.has(number))
    .map(({ number }) => number)
    .toArray()
    .reverse();
  const more =
    effects.length > EFFECTS_SHOWN_MAX ? ` and ${effects.length - EFFECTS_SHOWN_MAX} more` : "";
  const parts = [
    ...(cause === NO_CAUSE ? [] : [`${isDirect ? "caused by" : "follows from"} event ${cause}`]),
    ...(effects.length === 0
      ? []
      : [`leads to ${effects.slice(0, EFFECTS_SHOWN_MAX).join(", ")}${more}`]),
  ];
  return parts.length === 0 ? [] : [parts.join("; ")];
}
