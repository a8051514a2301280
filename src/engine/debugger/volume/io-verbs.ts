/**
 * The verbs of a volume's clients: write, zero, trim, read, map and flush.
 * Offsets are in bytes, and `count` is in blocks of 4 KiB. `via` is the node that the client attaches to.
 */

import type { NodeId } from "../../base/ids.ts";
import { SECTOR_BYTES } from "../../sim/host/files.ts";
import { readMirror } from "../../sim/volume/audit.ts";
import { sectorsOf } from "../../sim/volume/connection.ts";
import type { Sectors } from "../../sim/volume/history.ts";
import type {
  IoRequester,
  ScenarioVolume,
  ScriptedVolumes,
  VolumeSim,
} from "../../sim/volume/scripted.ts";
import { WRITE_BLOCKS_MAX } from "../../volume/disk.ts";
import { type BlockRange, type Extent, rangeText } from "../../volume/runs.ts";
import {
  BLOCK_BYTES,
  DATA,
  DATA_BLOCKS_MAX,
  HOLE,
  type VolumeMap,
  ZERO,
} from "../../wire/volume-messages.ts";
import { noteLine } from "../grammar/grammar.ts";
import { nodeAmong, type VerbArgs } from "../grammar/words.ts";
import { contentText } from "../inspect/decode.ts";
import { withTimeNote } from "../inspect/looking.ts";
import type { Verb } from "../verbs/area.ts";

const PARALLEL_MAX = 64;
const KIND_NAMES = ["hole", "data", "zero", "unknown"];

/** Parses a size such as `4096`, `64K`, `64M` or `1G`. */
export const mirrorAmong = ({ mirrors }: VolumeMap, name: string): NodeId =>
  nodeAmong(
    mirrors.map(({ node }) => node as NodeId),
    name,
  );

function checkSpan(words: VerbArgs, map: VolumeMap, at: number, bytes: number, unit: number): void {
  if (at % unit !== 0 || bytes % unit !== 0 || bytes === 0)
    throw words.refuse(`[${at}, ${at + bytes}) is not one or more whole units of ${unit} bytes`);
  if (at + bytes > map.sizeBytes)
    throw words.refuse(
      `[${at}, ${at + bytes}) ends outside ${map.name}, which has ${map.sizeBytes} bytes`,
    );
}

export function readRangeArgs(words: VerbArgs, map: VolumeMap, blocksMax: number): BlockRange {
  const at = words.asSize("at", words.key("at") ?? "0");
  const count = words.count("count", 1, blocksMax);
  checkSpan(words, map, at, count * BLOCK_BYTES, BLOCK_BYTES);
  return { first: at / BLOCK_BYTES, count };
}

function writtenSectors(words: VerbArgs, map: VolumeMap): Sectors {
  if (!words.has("bytes")) return sectorsOf(readRangeArgs(words, map, WRITE_BLOCKS_MAX));
  const at = words.asSize("at", words.key("at") ?? "0");
  const bytes = words.size("bytes", 0, (WRITE_BLOCKS_MAX - 1) * BLOCK_BYTES);
  checkSpan(words, map, at, bytes, SECTOR_BYTES);
  return { from: at / SECTOR_BYTES, to: (at + bytes) / SECTOR_BYTES };
}

function clientOf({ cluster }: ScriptedVolumes, words: VerbArgs): Omit<IoRequester, "label"> {
  const via = words.key("via");
  const client = words.key("client") ?? "1";
  return { client, via: via === null ? null : nodeAmong(cluster.nodeIds, via) };
}

const extentsText = (extents: readonly Extent[]): string =>
  extents.map(({ kind, count }) => `${KIND_NAMES[kind]} x ${count * BLOCK_BYTES}`).join(", ");

/** Sends `count` equal reads at once. A note names the mirrors that served them, by the owner's counters. */
function read(
  scenario: ScriptedVolumes,
  volume: ScenarioVolume,
  asker: IoRequester,
  range: BlockRange,
  count: number,
): string[] {
  const peers = () => scenario.cluster.activeOwner(volume.map.id)?.state.peers ?? [];
  const before = new Map(peers().map((peer) => [peer, peer.reads]));
  let isAnswered = false;
  const label = count === 1 ? asker.label : `${asker.label}, ${count} times`;
  const lines = scenario.ask(
    volume,
    { ...asker, label, count },
    { kind: "read", range },
    ({ data }) => {
      isAnswered = true;
      return contentText(data ?? new Uint8Array(0));
    },
  );
  if (!isAnswered) return lines;
  const served = peers().flatMap((peer) => {
    const reads = peer.reads - (before.get(peer) ?? 0);
    return reads === 0 ? [] : `${peer.node}${count === 1 ? "" : ` (${reads})`}`;
  });
  const source =
    served.length === 0
      ? "from the owner's memory"
      : `by the mirror${served.length === 1 ? "" : "s"} on ${served.join(", ")}`;
  return [...lines, noteLine(`served ${source}`)];
}

function emptyingVerb(name: string, content: number, summary: string): Verb<VolumeSim> {
  return {
    name,
    usages: ["VOLUME [at=0] [count=1] [fua] [client=1] [via=NODE]"],
    example: `${name} v at=4096 count=2`,
    summary,
    run({ scenario }, words) {
      const volume = scenario.volume(words.text("volume"));
      const range = readRangeArgs(words, volume.map, DATA_BLOCKS_MAX);
      const request = { content, sectors: sectorsOf(range), value: 0, isFua: words.flag("fua") };
      const asker = { ...clientOf(scenario, words), label: `${name} ${rangeText(range)}` };
      words.done();
      return scenario.ask(volume, asker, { kind: "write", ...request }, () => "ok");
    },
  };
}

export const ioVerbs: readonly Verb<VolumeSim>[] = [
  {
    name: "write",
    usages: [
      "VOLUME [at=0] [fill=aa] [count=1] [fua] [start] [client=1] [via=NODE]",
      "VOLUME [at=0] [fill=aa] bytes=512 [fua] [start] [client=1] [via=NODE]",
    ],
    example: "write v at=4096 fill=aa count=2",
    summary:
      "fill blocks of 4 KiB, or sectors of 512 bytes, with one byte; fua waits until they are durable, and start does not wait",
    run({ scenario }, words) {
      const volume = scenario.volume(words.text("volume"));
      const sectors = writtenSectors(words, volume.map);
      const fill = words.key("fill") ?? "aa";
      if (!/^[0-9a-f]{2}$/.test(fill))
        throw words.refuse(`fill is ${fill}, expected two hex digits, such as aa`);
      const value = Number.parseInt(fill.repeat(4), 16);
      const request = { content: DATA, sectors, value, isFua: words.flag("fua") };
      const label = `write [${sectors.from * SECTOR_BYTES}, ${sectors.to * SECTOR_BYTES})`;
      const asker = { ...clientOf(scenario, words), label, isStarted: words.endsWithStart() };
      return scenario.ask(volume, asker, { kind: "write", ...request }, () => "ok");
    },
  },
  emptyingVerb("zero", ZERO, "write zeros without sending data"),
  emptyingVerb("trim", HOLE, "discard blocks, which then read as zeros"),
  {
    name: "read",
    usages: [
      "VOLUME [at=0] [count=1] [parallel=1] [client=1] [via=NODE]",
      "VOLUME [at=0] [count=1] from=NODE",
    ],
    example: "read v at=4096 count=2",
    summary:
      "read blocks through the owner, and say which mirror served them; parallel= sends several such reads at once, which the owner spreads over the mirrors once its own reads are slow, as the second read does in `write v; run 5s; mirror all cold 20ms; read v parallel=12; read v parallel=12`; from= shows exactly what one mirror holds",
    run({ scenario }, words) {
      const volume = scenario.volume(words.text("volume"));
      const { map } = volume;
      const range = readRangeArgs(words, map, DATA_BLOCKS_MAX);
      const from = words.key("from");
      const asker = { ...clientOf(scenario, words), label: `read ${rangeText(range)}` };
      const count = from === null ? words.count("parallel", 1, PARALLEL_MAX) : 1;
      if (count === 0) throw words.refuse(`parallel is 0, expected 1 to ${PARALLEL_MAX}`);
      words.done();
      if (from === null) return read(scenario, volume, asker, range, count);
      const mirror = mirrorAmong(scenario.mapOf(volume), from);
      const look = (): string[] => {
        const data = readMirror(scenario.cluster, map, mirror, range);
        return [`${asker.label} from ${mirror}: ${data === null ? "EIO" : contentText(data)}`];
      };
      return scenario.shown(() => withTimeNote(scenario.cluster.world, look));
    },
  },
  {
    name: "map",
    usages: ["VOLUME [at=0] [count=1] [client=1] [via=NODE]"],
    example: "map v count=4",
    summary: "block status: which blocks hold data, zeros or a hole",
    run({ scenario }, words) {
      const volume = scenario.volume(words.text("volume"));
      const range = readRangeArgs(words, volume.map, DATA_BLOCKS_MAX);
      const asker = { ...clientOf(scenario, words), label: `map ${rangeText(range)}` };
      words.done();
      return scenario.ask(volume, asker, { kind: "extents", range }, ({ extents = [] }) =>
        extentsText(extents),
      );
    },
  },
  {
    name: "flush",
    usages: ["VOLUME [start] [client=1] [via=NODE]"],
    example: "flush v",
    summary:
      "wait until every answered write is durable on a write quorum of mirrors; start does not wait",
    run({ scenario }, words) {
      const volume = scenario.volume(words.text("volume"));
      const asker = {
        ...clientOf(scenario, words),
        label: "flush",
        isStarted: words.endsWithStart(),
      };
      return scenario.ask(volume, asker, { kind: "flush" }, () => "ok");
    },
  },
];
