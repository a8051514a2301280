/**
 * `cairn volume resync`. The owner resyncs a stale mirror by itself; this command skips its backoff,
 * and can wait for the end and report how much was copied.
 */

import { sizeText } from "../../engine/base/text.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import { toPromise } from "../../engine/host/task.ts";
import { type Mirror, untilResynced } from "../../engine/operations/mirrors.ts";
import { command } from "../cli/spec.ts";
import { createProgressLine } from "./view.ts";

/** Waits for a resync to end. Throws TIMEOUT after `how.timeoutMs` without progress. */
export function awaitResync(
  { deps }: VolumeClient,
  name: string,
  mirror: string | undefined,
  { timeoutMs, logLine }: { timeoutMs: number; logLine: (text: string) => void },
): Promise<Mirror[]> {
  const waiter = { ...deps, terminal: { logLine }, progress: () => createProgressLine(logLine) };
  return toPromise(untilResynced(waiter, name, mirror, timeoutMs));
}

export const volumeResync = command({
  name: "volume resync",
  summary: "Resync stale mirrors now, and wait for them",
  details:
    "A mirror that returns is resynced without this command. With --wait it prints the figures of each mirror's last resync, and --timeout limits the time without progress.",
  args: [{ name: "name", description: "the volume" }],
  options: [
    { name: "mirror", type: "string", value: "NODE", description: "only the mirror on this node" },
    { name: "wait", type: "flag", description: "wait until the mirrors are clean" },
  ],
  errors: ["NOT_FOUND", "VOLUME_SUSPENDED", "TIMEOUT"],
  examples: [
    "cairn volume resync vol0 --wait",
    "cairn volume resync vol0 --mirror c --wait --json",
  ],
  async run(ctx) {
    const { name } = ctx.args;
    const { mirror, wait } = ctx.options;
    const client = new VolumeClient(await resolveCluster(ctx.cluster), ctx.timeoutMs);
    if (!wait) {
      const { mirrors } = await client.request("POST /volumes/:name/resync", {
        name,
        body: { mirror },
      });
      const rows = mirrors
        .filter(({ id }) => mirror === undefined || id === mirror)
        .map(({ id, state, dirtyBytes }) => ({ mirror: id, state, dirtyBytes }));
      return ctx.answer(rows, rows.map((row) => `${row.mirror}: ${row.state}`).join("\n"));
    }
    const mirrors = await awaitResync(client, name, mirror, ctx);
    const copied = mirrors.filter(({ resync }) => resync !== null);
    const rows = (copied.length > 0 ? copied : mirrors).map(({ id, resync }) => ({
      mirror: id,
      changedBytes: 0,
      sentBytes: 0,
      ms: 0,
      ...resync,
    }));
    const text = (row: (typeof rows)[number]): string =>
      copied.length === 0
        ? `${row.mirror}: clean`
        : `${row.mirror}: clean; its last resync copied ${sizeText(row.sentBytes)} of ${sizeText(row.changedBytes)} changed in ${row.ms} ms`;
    await ctx.answer(rows, rows.map(text).join("\n"));
  },
});
