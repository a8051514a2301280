/**
 * `cairn volume verify` and `cairn debug volume diff`: compare the mirrors of a volume region by region,
 * while it is in use.
 */
import { resolveCluster } from "../../engine/client/cluster.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import {
  addRegion,
  comparisonLines,
  hasFindings,
  lossOf,
  type MirrorComparison,
  newComparison,
} from "../../engine/volume/operator/comparison.ts";
import { AREA_BLOCKS } from "../../engine/wire/volume-layers.ts";
import { BLOCK_BYTES } from "../../engine/wire/volume-messages.ts";
import { type Context, command } from "../cli/spec.ts";
import { volumeNameArg } from "./arguments.ts";
import { createProgressLine } from "./view.ts";

const deepOption = {
  name: "deep",
  type: "flag",
  description: "read every block and check it, instead of comparing stored checksums",
} as const;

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
  const total = newComparison(sizeBytes);
  using shown = createProgressLine(logLine);
  for (let [first, end] = [0, total.blocks]; first < end;) {
    const done = Math.min(sizeBytes, (first % AREA_BLOCKS) * BLOCK_BYTES);
    shown.show(`comparing ${name}`, done, sizeBytes);
    const region = await client.request("POST /volumes/:name/verify", {
      name,
      body: { ...how, first },
    });
    addRegion(total, region);
    [first, end] = [region.next, region.end];
  }
  return total;
}

async function report(
  ctx: Pick<Context, "answer" | "exitWith">,
  name: string,
  found: MirrorComparison,
): Promise<void> {
  await ctx.answer(found, comparisonLines(name, found).join("\n"));
  if (hasFindings(found)) ctx.exitWith(8);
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
    const loss = repair ? lossOf(name, found) : null;
    if (loss !== null) throw loss;
  },
});

export const volumeDiff = command({
  name: "debug volume diff",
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
  examples: ["cairn debug volume diff vol0 a c"],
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
