/**
 * `cairn volume set` and `cairn volume detach`: how many mirrors a volume wants, when it acknowledges a
 * write, when it takes snapshots, and who may write.
 */

import { isIP } from "node:net";
import type { VolumeAnswer } from "../../engine/admin/answers.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { pluralized } from "../../engine/base/text.ts";
import type { VolumeClient } from "../../engine/client/volume.ts";
import { WINDOW_MODE_WARNING } from "../../engine/health/findings.ts";
import { NO_SCHEDULE, parseSchedule } from "../../engine/volume/layers/schedule.ts";
import { ANSWER_MODES } from "../../engine/volume/map.ts";
import { command } from "../cli/spec.ts";
import { openVolumeClient, volumeNameArg } from "./arguments.ts";
import { scheduleLine, writerText } from "./view.ts";

export const answerModeOption = {
  name: "answer",
  type: ANSWER_MODES,
  value: "MODE",
  description:
    "answer a write when the owner has it in memory, when W mirrors have applied it, or when they have synced it",
} as const;

export const scheduleOption = {
  name: "snapshot-schedule",
  type: "string",
  value: "EVERY:KEEP",
  description:
    "take a snapshot this often, and keep this many of them, such as 6h:28; off ends that",
} as const;

export const WRITE_QUORUM_HELP = "the fewest up-to-date mirrors that may answer a flush";

export const writerOptions = [
  {
    name: "exclusive",
    type: "flag",
    description: "let one client write at a time, as a new volume does; the others can only read",
  },
  {
    name: "shared",
    type: "flag",
    description:
      "let every client write, detached hosts too; this destroys an ordinary file system",
  },
] as const;

/** Whether the options make a volume exclusive or shared. It is undefined if they do not say. Throws USAGE. */
export function chosenExclusive({
  exclusive,
  shared,
}: Readonly<Record<"exclusive" | "shared", boolean>>): boolean | undefined {
  if (exclusive && shared) throw new EngineError("USAGE", "give --exclusive or --shared, not both");
  return exclusive || shared ? exclusive : undefined;
}

const EDIT_ERRORS = ["NOT_FOUND", "UNAVAILABLE", "VOLUME_SUSPENDED", "PAXOS_NO_QUORUM"];

/** Says what follows from the number of mirrors that a volume now wants. */
function mirrorOutlook({ name, mirrors, missingMirrors }: VolumeAnswer, wanted: number): string {
  const counts = `${name} wants ${pluralized(wanted, "mirror")}, and has ${mirrors.length}`;
  if (mirrors.length > wanted)
    return `${counts}; none is removed until you run \`cairn volume mirror remove ${name} NODE\``;
  if (mirrors.length === wanted) return counts;
  return `${counts}; more are added ${missingMirrors ? "in the background" : "when nodes join"}`;
}

/** Says which snapshots a new schedule would delete, or returns null if it deletes none at once. */
async function pruningPlan(
  client: VolumeClient,
  name: string,
  text: string,
): Promise<string | null> {
  const keep = parseSchedule(text)?.keep;
  if (keep === undefined) return null;
  const { scheduledSnapshotCount = 0, snapshotSchedule } = await client.status(name);
  // A snapshot that the present schedule would delete too is no loss.
  const keptCount = Math.min(
    scheduledSnapshotCount,
    parseSchedule(snapshotSchedule ?? NO_SCHEDULE)?.keep ?? scheduledSnapshotCount,
  );
  if (keptCount <= keep) return null;
  return `Delete all but the newest ${keep} of the ${scheduledSnapshotCount} scheduled snapshots of ${name}. This cannot be undone.`;
}

export const volumeSet = command({
  name: "volume set",
  summary:
    "Change a volume's number of mirrors, answer mode, write quorum or snapshot schedule, or who may write",
  details: "Clients stay attached.",
  args: [volumeNameArg],
  options: [
    {
      name: "mirrors",
      type: "count",
      value: "N",
      description: "have at least N mirrors; missing ones are added as far as there are nodes",
    },
    answerModeOption,
    {
      name: "write-quorum",
      type: "count",
      value: "W",
      description: WRITE_QUORUM_HELP,
    },
    scheduleOption,
    ...writerOptions,
    {
      name: "admit",
      type: "string",
      value: "HOST",
      description: "let a detached host write again",
    },
    {
      name: "hand-to",
      type: "string",
      value: "HOST",
      description:
        "let this address open the volume too, and write once the holder has left; none undoes that",
    },
    {
      name: "no-claim",
      type: "flag",
      description:
        "end the claim of a volume that is not assigned, so that ordinary clients can write",
    },
  ],
  errors: [...EDIT_ERRORS, "BAD_OPTION", "NEEDS_ANSWER", "VOLUME_ASSIGNED", "VOLUME_CONFLICT"],
  examples: [
    "cairn volume set vol0 --answer durable",
    "cairn volume set vol0 --mirrors 3",
    "cairn volume set vol0 --snapshot-schedule 6h:28",
  ],
  async run(ctx) {
    const { answer, mirrors, admit, "write-quorum": writeQuorum } = ctx.options;
    const successor = ctx.options["hand-to"]?.replace(/^none$/, "");
    const exclusive = chosenExclusive(ctx.options);
    const claim = ctx.options["no-claim"] ? null : undefined;
    const snapshotSchedule = ctx.options["snapshot-schedule"];
    const settings = {
      mirrors,
      answer,
      admit,
      heir: successor,
      writeQuorum,
      exclusive,
      claim,
      snapshotSchedule,
    };
    if (Object.values(settings).every((each) => each === undefined))
      throw new EngineError(
        "USAGE",
        "volume set: give --mirrors, --answer, --write-quorum, --snapshot-schedule, --exclusive, --shared, --admit, --hand-to or --no-claim",
      );
    const client = await openVolumeClient(ctx);
    const plan = await pruningPlan(client, ctx.args.name, snapshotSchedule ?? NO_SCHEDULE);
    if (plan !== null && !(await ctx.confirm(plan))) return;
    const status = await client.request("POST /volumes/:name/set", {
      name: ctx.args.name,
      body: settings,
    });
    if (successor && isIP(successor) === 0)
      ctx.logLine(
        `${successor} is no IP address, so it can only match a client on the loopback of that node`,
      );
    const access = writerText(status) ?? "shared";
    await ctx.answer(
      status,
      `${status.name}: answer mode ${status.answer}, write quorum ${status.writeQuorum}; ${access}`,
    );
    if (mirrors !== undefined) ctx.logLine(mirrorOutlook(status, mirrors));
    if (snapshotSchedule !== undefined) ctx.logLine(scheduleLine(status));
    if (answer === "window") ctx.logLine(WINDOW_MODE_WARNING);
  },
});

export const volumeDetach = command({
  name: "volume detach",
  summary: "Cut off the host that writes to an exclusive volume",
  details:
    "Its connections are closed, and it can only read from then on, until `volume set --admit HOST`. Another host can then write.",
  args: [volumeNameArg],
  options: [],
  errors: [...EDIT_ERRORS, "VOLUME_CONFLICT", "NEEDS_ANSWER"],
  examples: ["cairn volume detach vm1 --yes"],
  async run(ctx) {
    const { name } = ctx.args;
    const client = await openVolumeClient(ctx);
    const status = await client.status(name);
    const { exclusive } = status;
    if (status.needsAssignment === true)
      throw new EngineError("VOLUME_CONFLICT", `${name}: ${writerText(status)}`, {
        hint: "its assignment says who writes; see `cairn help volume assign`",
      });
    if (exclusive == null)
      throw new EngineError(
        "VOLUME_CONFLICT",
        `${name} admits any number of hosts; first run \`cairn volume set ${name} --exclusive\``,
      );
    const host = exclusive.holder;
    if (host === "") return ctx.answer({ name, detached: null }, `no host writes to ${name}`);
    const plan = `Cut ${host} off from ${name}. Its connections are closed, and it cannot write again.`;
    if (!(await ctx.confirm(plan))) return;
    await client.request("POST /volumes/:name/detach", { name, body: { host } });
    await ctx.answer({ name, detached: host }, `detached ${host} from ${name}`);
  },
});
