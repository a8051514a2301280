/**
 * Measures the links between nodes with padded probes (docs/design/progress.md).
 */
import { type NodeId, nodeId } from "../base/ids.ts";
import { allOf, type Task } from "../host/task.ts";
import { PADDING_BYTES, type VolumeMessageOf } from "../wire/volume-messages.ts";
import type { VolumeCalls, VolumeRpc } from "./calls.ts";
import type { VolumeHost } from "./host.ts";

const TIMEOUT_MS = 10_000;
export const BARE_PROBE = {
  kind: "volume.probe",
  passTo: null,
  padding: new Uint8Array(0),
} as const;

type Prober = { readonly host: VolumeHost; readonly calls: VolumeCalls };
type ProbeTimes = Pick<VolumeMessageOf<"volume.probed">, "arrivedUs" | "passedUs">;

const NO_TIMES: ProbeTimes = { arrivedUs: null, passedUs: null };

const paddedProbe = (): VolumeRpc => ({ ...BARE_PROBE, padding: new Uint8Array(PADDING_BYTES) });
const nowUsOf = ({ host }: Prober): number => Math.round(host.monotonicMs() * 1_000);

function* sendProbe({ calls }: Prober, to: NodeId, probe: VolumeRpc): Task<ProbeTimes> {
  const reply = yield* calls.reply(to, probe, TIMEOUT_MS);
  return reply.kind === "volume.probed" ? reply : NO_TIMES;
}

/** Returns the times for the answer to a probe that has just arrived. */
export function* probeTimesFor(node: Prober, passTo: string | null): Task<ProbeTimes> {
  const arrivedUs = nowUsOf(node);
  if (passTo === null) return { arrivedUs, passedUs: null };
  const passed = yield* sendProbe(node, nodeId(passTo), paddedProbe());
  if (passed.arrivedUs === null) return NO_TIMES;
  return { arrivedUs: null, passedUs: nowUsOf(node) - arrivedUs };
}

/**
 * Measures the padding's transfer time on this node's link, or 0 if unknown. Timing it from an unpadded
 * probe excludes queueing and latency.
 */
export function* timeOwnLink(node: Prober, to: NodeId): Task<number> {
  const pair = yield* allOf([sendProbe(node, to, BARE_PROBE), sendProbe(node, to, paddedProbe())]);
  const [bareUs = null, paddedUs = null] = pair.map(({ arrivedUs }) => arrivedUs);
  return bareUs === null || paddedUs === null ? 0 : (paddedUs - bareUs) / 1_000;
}

/** Returns an upper bound on the time that a padded probe takes between two other nodes. */
export function* timePeerLink(node: Prober, from: NodeId, to: NodeId): Task<number> {
  const { passedUs } = yield* sendProbe(node, from, { ...BARE_PROBE, passTo: to });
  return passedUs === null ? Number.POSITIVE_INFINITY : passedUs / 1_000;
}
