/**
 * The verb `diagram`: the recent messages as a sequence diagram, with one lane for each node and
 * time running down. A message is drawn when it arrives or is lost. Marks and crashes between the
 * messages are notes on their node's lane. `svg.ts` draws the same rows as a picture, and
 * `page.ts` writes a page that also shows what each event did.
 */
import { EngineError } from "../../base/errors.ts";
import { REGISTER } from "../../base/ids.ts";
import { type CausalLog, NO_CAUSE, type TracedEvent } from "../../sim/world/causes.ts";
import { isRoutineMessage } from "../../sim/world/fold.ts";
import { isNeverHidden } from "../../sim/world/trace.ts";
import { cutText } from "../inspect/fold.ts";
import { eventPrefixFormatter, MESSAGE_LINE, plainText } from "../inspect/why.ts";
import type { Verb } from "../verbs/area.ts";
import { isPeriodic } from "../verbs/cause-of.ts";
import type { SessionSim } from "../verbs/session-access.ts";
import { pageOf } from "./page.ts";
import { type DiagramRow, svgOf } from "./svg.ts";

const ROWS_SHOWN = 20;
const ROWS_MAX = 1_000;
const PAGE_EVENTS = 2_000;
const PAGE_EVENTS_MAX = 10_000;
/** Labels in the terminal are cut to fit, unless there are too many lanes for that. */
const LABEL_LENGTH_MIN = 32;
const LANE_WIDTH_MIN = 7;
const MESSAGE = /^(\S+) → (\S+) {2}((\S+).*?)(?: {2}\(([^()]+)\))?$/;
/** The trace remarks of an undelivered message. */
const MISSED = ["held", "lost", "cut", "corrupt", "dropped", "nobody there"];
/** Those of them that repeat for as long as a node is down or cut off, whatever the message. */
const OUTAGES = ["cut", "nobody there"];
/** Matches the remark of a write that has arrived without some of its transactions, as in `1.2 dropped`. */
const PARTIAL = /\d (dropped|held)$/;
/** The messages that answer a ping, among other things. */
const PING_ANSWERS = ["volume.ack", "volume.polled", "chunk.ack"];
const LEFT_OUT = "Leases, pings and periodic timers are left out, unless dropped or held.";
const LOST_LINK = /^[^:]+: lost the link /;
const FIRST_FIELD = /^([^=…]*?)(?: …)? \w+=[\w.-]+(?= \w+=)/;
const NOTE = /^([^\s:]+)[^:]*: (.*?)(?: +\[([\w-]+\.[\w-]+)\])?$/;

export const diagramVerb: Verb<SessionSim> = {
  name: "diagram",
  usages: ["[FILE.svg] [COUNT] [show=WHAT,…]", "FILE.html [COUNT] [show=WHAT,…]"],
  example: "diagram 10",
  summary:
    "draw the last 20 messages as a sequence diagram, or write it as a picture; FILE.html is a page of the last 2000 events, where a click shows what one did; show=paxos.begin,sync selects messages and marks by name",
  isReading: true,
  run({ world, session }, words) {
    const countText = (): string | null => words.next(/^\d+$/);
    const [before, file, after] = [countText(), words.next(/\.(svg|html?)$/i), countText()];
    const isPage = file !== null && !/\.svg$/i.test(file);
    const [usual, countMax] = isPage ? [PAGE_EVENTS, PAGE_EVENTS_MAX] : [ROWS_SHOWN, ROWS_MAX];
    const count = Number(before ?? after ?? usual);
    const show = words.key("show")?.split(",") ?? null;
    const [other] = words.rest();
    if (other !== undefined)
      throw words.refuse(`${other}: expected a count, FILE.svg or FILE.html`);
    words.done();
    if (count < 1 || count > countMax) throw words.refuse(`${count}: expected 1 to ${countMax}`);

    const laneOf = (name: string): string =>
      name === REGISTER ? (world.courier.registerNode ?? name) : name;
    const { causes } = world.trace;
    const found = isPage
      ? pageRows(causes, world.nodeIds(), session.history?.first ?? 1, count, show)
      : recentRows(causes, world.nodeIds(), count, show);
    const rows = found.map((row) => ({
      ...row,
      from: laneOf(row.from),
      to: laneOf(row.to),
    }));
    const ends = rows.flatMap(({ from, to }) => (from === "" ? [] : [from, to]));
    const lanes = [...new Set([...world.nodeIds(), ...ends])];
    const { files, columns } = session;
    if (file === null) return rows.length === 0 ? ["no messages"] : textOf(lanes, rows, columns);
    if (files === null)
      throw new EngineError("NOT_ALLOWED", "diagram: a scenario cannot write files");
    if (isPage) {
      const leftOut = show === null ? LEFT_OUT : `Only ${show.join(", ")} is shown.`;
      const page = pageOf(causes, session, lanes, rows, leftOut);
      if (page === null) return [`interrupted; ${file} is not written`];
      files.write(file, page.html);
      return [`wrote ${file}: ${page.summary}`];
    }
    files.write(file, svgOf(lanes, rows));
    return [`wrote ${file}: ${rows.filter(({ kind }) => kind !== "note").length} messages`];
  },
};

const isSelected = (show: readonly string[] | null, name: string): boolean =>
  show?.some((each) => name === each || name.startsWith(`${each}.`)) ?? true;

/**
 * Whether an event recurs while nothing happens: a lease, a ping with its answer, a periodic timer, or a link
 * that one of these finds dead. A message that a fault has picked out is never routine.
 */
function isRoutine(causes: CausalLog, event: TracedEvent): boolean {
  const [, , , , name = "", fate] = MESSAGE.exec(event.text) ?? [];
  if (fate !== undefined && !OUTAGES.includes(fate)) return false;
  const isReaction = LOST_LINK.test(event.text) || PING_ANSWERS.includes(name);
  const { text } = (isReaction ? causes.at(event.cause) : null) ?? event;
  return isPeriodic({ text }) || isRoutineMessage(MESSAGE_LINE.exec(text)?.[1] ?? "");
}

/**
 * The last `count` events from `first` on, oldest first. Without `show`, those are all but the routine
 * ones. A row that belongs to no node, such as a command, has no lane.
 */
function pageRows(
  causes: CausalLog,
  nodes: readonly string[],
  first: number,
  count: number,
  show: readonly string[] | null,
): DiagramRow[] {
  const rowsOf = (event: TracedEvent): DiagramRow[] => {
    if (event.number < first) return [];
    const row = rowOf(event, (name) => isSelected(show, name));
    if (row === null && show !== null) return [];
    if (show === null && isRoutine(causes, event)) return [];
    if (row !== null && (row.kind !== "note" || nodes.includes(row.from))) return [row];
    const from = nodes.find((node) => node === NOTE.exec(event.text)?.[1]) ?? "";
    const label = plainText(event.text.slice(from.length).replace(/^:? /, ""));
    return [{ event, kind: "note", from, to: from, label }];
  };
  return causes.newestFirst().flatMap(rowsOf).take(count).toArray().reverse();
}

/** The last `count` messages, and at most as many notes among them. Oldest first. */
function recentRows(
  causes: CausalLog,
  nodes: readonly string[],
  count: number,
  show: readonly string[] | null,
): DiagramRow[] {
  const rows: DiagramRow[] = [];
  let [messageCount, noteCount] = [0, 0];
  for (const event of causes.newestFirst()) {
    if (messageCount === count) break;
    const row = rowOf(event, (name) => isSelected(show, name));
    if (row === null) continue;
    if (row.kind !== "note") messageCount++;
    else if (!nodes.includes(row.from) || ++noteCount > count) continue;
    rows.push(row);
  }
  return rows.reverse();
}

function rowOf(event: TracedEvent, isWanted: (name: string) => boolean): DiagramRow | null {
  const [, from, to = "", body = "", name = "", fate] = MESSAGE.exec(event.text) ?? [];
  if (from !== undefined) {
    const label = plainText(fate === undefined ? body : `(${fate}) ${body}`);
    const arrival = PARTIAL.test(fate ?? "") ? "partial" : "arrived";
    const kind = MISSED.includes(fate ?? "") ? "missed" : arrival;
    return isWanted(name) ? { event, kind, from, to, label } : null;
  }
  const [, node = "", text = "", mark] = NOTE.exec(event.text) ?? [];
  const isStart = event.kind === "start" || event.kind === "step-start";
  const isRestart = isStart && event.cause !== NO_CAUSE && isWanted(text);
  const isShown = mark === undefined ? isNeverHidden(event.kind) || isRestart : isWanted(mark);
  const process = event.text.slice(node.length + 1, event.text.indexOf(":"));
  const label = plainText(process === "" ? text : `${process}: ${text}`);
  return isShown ? { event, kind: "note", from: node, to: node, label } : null;
}

/** Shortens a message's label. Its first fields, such as the epoch, vary least, so they are dropped first. */
function shortened(whole: string, lengthMax: number): string {
  let text = whole;
  while (text.length > lengthMax && FIRST_FIELD.test(text))
    text = text.replace(FIRST_FIELD, "$1 …");
  return cutText(text, lengthMax);
}

function textOf(lanes: readonly string[], rows: readonly DiagramRow[], columns: number): string[] {
  const width = Math.max(LANE_WIDTH_MIN, ...lanes.map((lane) => lane.length + 2));
  const stamp = eventPrefixFormatter(rows.map(({ event }) => event));
  const empty = lanes.map(() => "│").join(" ".repeat(width - 1));
  const lines = rows.map(({ event, kind, from, to, label }) => {
    const cells = [...empty];
    const [start, end] = [lanes.indexOf(from) * width, lanes.indexOf(to) * width];
    const way = Math.sign(end - start);
    if (way === 0) cells[start] = kind === "note" ? "*" : kind === "missed" ? "x" : "↺";
    else {
      for (let at = start; at !== end; at += way) cells[at] = "─";
      cells[start] = way > 0 ? "├" : "┤";
      cells[end - way] = kind === "missed" ? "x" : way > 0 ? ">" : "<";
    }
    const drawn = `${stamp(event)}  ${cells.join("")}  `;
    return `${drawn}${shortened(label, Math.max(LABEL_LENGTH_MIN, columns - drawn.length))}`;
  });
  const indent = " ".repeat(stamp((rows[0] as DiagramRow).event).length + 2);
  return [`${indent}${lanes.map((lane) => lane.padEnd(width)).join("")}`.trimEnd(), ...lines];
}
