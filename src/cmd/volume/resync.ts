/**
 * `cairn volume resync`. The owner resyncs a stale mirror by itself; this command skips its backoff,
 * and can wait for the end and report how much was copied.
 */

import type { VolumeAnswer } from "../../engine/admin/answers.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import { command } from "../cli/spec.ts";
import { progress } from "./view.ts";

const POLL_MS = 100;

type Mirror = VolumeAnswer["mirrors"][number];

const isWhole = ({ state, isAttached, reason }: Mirror): boolean =>
  state === "clean" && isAttached && reason === null;

/** Waits as long as the copy makes progress, and `timeoutMs` without any. Throws TIMEOUT. */
export async function awaitResync(
  client: VolumeClient,
  name: string,
  mirror: string | undefined,
  how: { timeoutMs: number; note: (text: string) => void },
): Promise<Mirror[]> {
  using shown = progress(how.note);
  let [untilMs, lastSign] = [0, ""];
  let leastBytes = Number.POSITIVE_INFINITY;
  for (;;) {
    const status = await client.ask("POST /volumes/:name/resync", { name, body: { mirror } });
    const mirrors = status.mirrors.filter(({ id }) => mirror === undefined || id === mirror);
    const [behind] = mirrors.filter((each) => !isWhole(each));
    if (behind === undefined && status.reason === null) return mirrors;
    if (behind === undefined && mirror !== undefined) return mirrors;
    const running = behind?.state === "resyncing" ? behind.resync : null;
    // A resumed resync also advances by skipping what the mirror has.
    leastBytes = Math.min(leastBytes, running?.changedBytes || leastBytes);
    const sign = `${status.counters.resyncBytes} ${leastBytes}`;
    if (sign !== lastSign) [untilMs, lastSign] = [performance.now() + how.timeoutMs, sign];
    const why =
      behind === undefined
        ? status.reason
        : `mirror ${behind.id} is ${behind.state}${behind.reason === null ? "" : `: ${behind.reason}`}`;
    if (performance.now() >= untilMs)
      throw new EngineError("TIMEOUT", `${name}: no progress for ${how.timeoutMs} ms; ${why}`);
    if (running === null) shown.show(`waiting for ${name}: ${why}`, 0, 0);
    else shown.show(`resyncing ${name} on ${behind?.id}`, running.sentBytes, running.changedBytes);
    await Bun.sleep(POLL_MS);
  }
}

export const volumeResync = command({
  name: "volume resync",
  summary: "Resync stale mirrors now, and wait for them",
  details:
    "A mirror that returns is resynced without this command. With --wait it prints the figures of each mirror's last resync, and --timeout limits the time without progress.",
  args: [{ name: "name", means: "the volume" }],
  options: [
    { name: "mirror", form: "string", value: "NODE", means: "only the mirror on this node" },
    { name: "wait", form: "flag", means: "wait until the mirrors are clean" },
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
      const { mirrors } = await client.ask("POST /volumes/:name/resync", {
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
