/**
 * `cairn volume verify` and `cairn volume diff`: compare the mirrors of a volume region by region,
 * while it is in use.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import { AREA_BLOCKS } from "../../engine/wire/volume-layers.ts";
import { BLOCK_BYTES } from "../../engine/wire/volume-messages.ts";
import { type Context, command } from "../cli/spec.ts";
import { volumeNameArg } from "./arguments.ts";
import { createProgressLine } from "./view.ts";

const RANGES_MAX = 1_000;
const RANGES_SHOWN_MAX = 10;
const deepOption = {
  name: "deep",
  type: "flag",
  description: "read every block and check it, instead of comparing stored checksums",
} as const;

export type MirrorComparison = {
  blocks: number;
  differ: number;
  repaired: number;
  /** The first 1,000 byte ranges that differ. */
  ranges: { offset: number; bytes: number }[];
  /** Blocks of which no compared mirror has a good copy. */
  lost: number;
  mirrors: string[];
  /** Mirrors that were not clean or not reachable. */
  skipped: string[];
};
type How = {
  readonly deep: boolean;
  readonly repair?: boolean;
  readonly mirrors?: readonly string[];
};

export async function compareMirrors(
  client: VolumeClient,
  name: string,
  how: How,
  logLine: (text: string) => void,
): Promise<MirrorComparison> {
  const { sizeBytes } = await client.status(name);
  const total: MirrorComparison = {
    blocks: sizeBytes / BLOCK_BYTES,
    differ: 0,
    repaired: 0,
    ranges: [],
    lost: 0,
    mirrors: [],
    skipped: [],
  };
  using shown = createProgressLine(logLine);
  for (let [first, end] = [0, total.blocks]; first < end; ) {
    const done = Math.min(sizeBytes, (first % AREA_BLOCKS) * BLOCK_BYTES);
    shown.show(`comparing ${name}`, done, sizeBytes);
    const region = await client.request("POST /volumes/:name/verify", {
      name,
      body: { ...how, first },
    });
    for (const range of region.differing) {
      const offset = (range.first % AREA_BLOCKS) * BLOCK_BYTES;
      const bytes = range.count * BLOCK_BYTES;
      const last = total.ranges.at(-1);
      total.differ += range.count;
      if (last !== undefined && last.offset + last.bytes === offset) last.bytes += bytes;
      else if (total.ranges.length < RANGES_MAX) total.ranges.push({ offset, bytes });
    }
    total.repaired += region.repaired;
    total.lost += region.lost;
    total.skipped = [...new Set([...total.skipped, ...region.skipped])];
    total.mirrors = region.mirrors.filter((mirror) => !total.skipped.includes(mirror));
    [first, end] = [region.next, region.end ?? end]; // an older release does not report `end`
  }
  return total;
}

async function report(
  ctx: Pick<Context, "answer" | "exitWith">,
  name: string,
  found: MirrorComparison,
): Promise<void> {
  const { blocks, differ, repaired, ranges, mirrors, skipped } = found;
  const lines = [
    differ === 0
      ? `${name}: ${blocks} blocks are equal on ${mirrors.join(", ")}`
      : `${name}: ${differ} of ${blocks} blocks differ or are damaged on ${mirrors.join(", ")}${repaired > 0 ? `; ${repaired} repaired` : ""}`,
    ...ranges
      .slice(0, RANGES_SHOWN_MAX)
      .map(({ offset, bytes }) => `  [${offset}, ${offset + bytes})`),
    ...(ranges.length > RANGES_SHOWN_MAX ? ["  and more; --json lists them"] : []),
    ...(skipped.length > 0
      ? [`not compared, because stale or unreachable: ${skipped.join(", ")}`]
      : []),
  ];
  await ctx.answer(found, lines.join("\n"));
  if (differ > repaired || skipped.length > 0) ctx.exitWith(8);
}

export const volumeVerify = command({
  name: "volume verify",
  summary: "Check that the mirrors of a volume are equal",
  details:
    "Exits 8 if blocks differ and were not repaired, or if a mirror is stale or unreachable and so was left out.",
  finishesUnread: true,
  args: [volumeNameArg],
  options: [
    deepOption,
    {
      name: "repair",
      type: "flag",
      description: "rewrite differing and damaged blocks from a good copy; implies --deep",
    },
  ],
  errors: ["NOT_FOUND", "VOLUME_SUSPENDED", "VOLUME_BLOCK_LOST", "UNAVAILABLE"],
  examples: ["cairn volume verify vol0", "cairn volume verify vol0 --deep --repair"],
  async run(ctx) {
    const { name } = ctx.args;
    const { deep, repair } = ctx.options;
    const client = new VolumeClient(await resolveCluster(ctx.cluster), ctx.timeoutMs);
    const found = await compareMirrors(client, name, { deep: deep || repair, repair }, ctx.logLine);
    await report(ctx, name, found);
    if (repair && found.lost > 0)
      throw new EngineError(
        "VOLUME_BLOCK_LOST",
        `${name}: ${found.lost} blocks could not be repaired`,
      );
  },
});

export const volumeDiff = command({
  name: "volume diff",
  summary: "List the blocks in which two mirrors of a volume differ",
  details: "Either mirror may be stale, but both nodes must be running. Exits 8 if they differ.",
  finishesUnread: true,
  args: [
    volumeNameArg,
    { name: "left", description: "a node with a mirror" },
    { name: "right", description: "another one" },
  ],
  options: [deepOption],
  errors: ["BAD_OPTION", "NOT_FOUND", "VOLUME_SUSPENDED", "UNAVAILABLE"],
  examples: ["cairn volume diff vol0 a c"],
  async run(ctx) {
    const { name, left, right } = ctx.args;
    const client = new VolumeClient(await resolveCluster(ctx.cluster), ctx.timeoutMs);
    await report(
      ctx,
      name,
      await compareMirrors(
        client,
        name,
        { deep: ctx.options.deep, mirrors: [left, right] },
        ctx.logLine,
      ),
    );
  },
});
