/**
 * The probe of the volume links as 0.9.0 has it: a command for volume 0, and its result, both in JSON.
 */
import type { VolumeMessage, VolumeMessageOf } from "../../wire/volume-messages.ts";

/** No real volume has this ID. */
const VOLUME_ZERO = 0;
/** The protocol level, by which 0.9.0 knows that a node has plans and one plain writer. No other result has one. */
const LEVEL = 5;
/** A longer result belongs to another command, and need not be parsed here. */
const RESULT_CHARS_MAX = 256;

type Probe = VolumeMessageOf<"volume.probe" | "volume.probed">;
type Question = { readonly passTo?: string };
type Result = {
  readonly level?: number;
  readonly isStopping: boolean;
  readonly freeBytes: number;
  readonly arrivedMs?: number | undefined;
  readonly passedMs?: number | undefined;
};

const toMs = (us: number | null): number | undefined => (us === null ? undefined : us / 1_000);
const toUs = (ms: number | undefined): number | null =>
  ms === undefined ? null : Math.round(ms * 1_000);

export const isProbe = (message: VolumeMessage): message is Probe =>
  message.kind === "volume.probe" || message.kind === "volume.probed";

export function disguised(message: Probe): VolumeMessage {
  const { call } = message;
  if (message.kind === "volume.probe") {
    const question: Question = message.passTo === null ? {} : { passTo: message.passTo };
    const json = JSON.stringify(question).padEnd(message.padding.length);
    return { kind: "volume.command", call, volume: VOLUME_ZERO, json };
  }
  const result: Result = {
    level: LEVEL,
    isStopping: message.isStopping,
    freeBytes: message.freeBytes,
    arrivedMs: toMs(message.arrivedUs),
    passedMs: toMs(message.passedUs),
  };
  return { kind: "volume.result", call, json: JSON.stringify(result) };
}

/** Turns a disguised probe or its reply back. Any other message stays as it is. Hot path. */
export function undisguised(message: VolumeMessage): VolumeMessage {
  if (message.kind === "volume.command" && message.volume === VOLUME_ZERO) {
    const { passTo = null } = JSON.parse(message.json) as Question; // trusted: a member sent it
    return { kind: "volume.probe", call: message.call, passTo, padding: new Uint8Array(0) };
  }
  if (message.kind !== "volume.result" || message.json.length > RESULT_CHARS_MAX) return message;
  const result = JSON.parse(message.json) as Result | null; // trusted: a member sent it
  if (result?.level === undefined) return message;
  return {
    kind: "volume.probed",
    call: message.call,
    isStopping: result.isStopping,
    freeBytes: result.freeBytes,
    arrivedUs: toUs(result.arrivedMs),
    passedUs: toUs(result.passedMs),
  };
}
