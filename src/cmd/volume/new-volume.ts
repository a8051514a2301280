/**
 * What `volume create` and `volume clone` share: the options of a new volume, and the report on it.
 */

import type { VolumeAnswer } from "../../engine/admin/answers.ts";
import type { BodyOf } from "../../engine/admin/table.ts";
import { sizeText } from "../../engine/base/text.ts";
import { WINDOW_MODE_WARNING } from "../../engine/health/findings.ts";
import { DEFAULT_ANSWER } from "../../engine/volume/map.ts";
import type { FindExisting } from "../cli/ignore-existing.ts";
import type { Context } from "../cli/spec.ts";
import { openVolumeClient } from "./arguments.ts";
import {
  answerModeOption,
  chosenExclusive,
  scheduleOption,
  WRITE_QUORUM_HELP,
  writerOptions,
} from "./settings.ts";

export const VOLUME_NAME_HELP = 'up to 64 lower-case letters, digits, ".", "_" and "-"';

export const newVolumeOptions = [
  {
    name: "mirrors",
    type: "count",
    value: "N",
    description:
      "number of mirrors (default: 3, of which a smaller cluster gets the rest as it grows)",
  },
  {
    name: "on",
    type: "string",
    value: "NODE,…",
    description: "the nodes that hold the mirrors; the first is the first owner",
  },
  {
    name: "write-quorum",
    type: "count",
    value: "W",
    description: `${WRITE_QUORUM_HELP} (default: half, rounded up)`,
  },
  { ...answerModeOption, default: DEFAULT_ANSWER },
  scheduleOption,
  ...writerOptions,
  {
    name: "reuse-name",
    type: "flag",
    description: "take the name of a volume that was deleted while a client may have been attached",
  },
] as const;

type Chosen = {
  readonly mirrors: number | undefined;
  readonly on: string | undefined;
  readonly "write-quorum": number | undefined;
  readonly answer: string | undefined;
  readonly "snapshot-schedule": string | undefined;
  readonly exclusive: boolean;
  readonly shared: boolean;
  readonly "reuse-name": boolean;
};

export const volumeDraftOf = (
  name: string,
  options: Chosen,
): BodyOf<"POST /volumes/:name/snapshots/:snapshot/clone"> => ({
  name,
  mirrors: options.mirrors,
  on: options.on?.split(","),
  writeQuorum: options["write-quorum"],
  answer: options.answer,
  snapshotSchedule: options["snapshot-schedule"],
  exclusive: chosenExclusive(options) ?? true,
  reuseName: options["reuse-name"] || undefined,
});

export async function reportCreated(
  ctx: Pick<Context, "answer" | "logLine">,
  status: VolumeAnswer,
): Promise<void> {
  const nodes = status.mirrors.map(({ id }) => id).join(", ");
  await ctx.answer(
    status,
    `created ${status.name}: ${sizeText(status.sizeBytes)}, mirrors on ${nodes}, write quorum ${status.writeQuorum}`,
  );
  if (status.answer === "window") ctx.logLine(WINDOW_MODE_WARNING);
  const down = status.mirrors.filter(({ reason }) => reason !== null).map(({ id }) => id);
  if (down.length > 0)
    ctx.logLine(`${down.join(", ")} did not answer, so the volume starts degraded`);
}

/** Finds the volume that a line would create. One that a restore has left unfinished does not count. */
export const findVolume: FindExisting = async (ctx) => {
  const { volumes } = await (await openVolumeClient(ctx)).request("GET /volumes", {});
  return (
    volumes.find(({ name, isUnfinished }) => name === ctx.args["name"] && !isUnfinished)?.name ??
    null
  );
};
