/**
 * The commands for snapshots and clones of volumes (docs/volumes.md).
 */

import type { AnswerTo } from "../../engine/admin/table.ts";
import { EngineError } from "../../engine/base/errors.ts";
import type { VolumeClient } from "../../engine/client/volume.ts";
import { VOLUME_NAME } from "../../engine/volume/map.ts";
import { type FindExisting, ignoringExisting } from "../cli/ignore-existing.ts";
import { commandLineOf, Refusal } from "../cli/refusal.ts";
import { type CommandSpec, type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { openVolumeClient, volumeNameArg } from "./arguments.ts";
import {
  findVolume,
  newVolumeOptions,
  reportCreated,
  VOLUME_NAME_HELP,
  volumeDraftOf,
} from "./new-volume.ts";
import { sizeOrDash } from "./view.ts";

const snapshotArg = { name: "snapshot", description: "VOLUME:SNAPSHOT" } as const;

/** Parses `VOLUME:SNAPSHOT`. Throws USAGE or NOT_FOUND. */
function parsed(text: string): { readonly name: string; readonly snapshot: string } {
  const [, volume, name = ""] = /^([^:]+):(.+)$/s.exec(text) ?? [];
  if (volume === undefined)
    throw new EngineError("USAGE", `expected VOLUME:SNAPSHOT, got ${JSON.stringify(text)}`);
  if (!VOLUME_NAME.test(name))
    throw new EngineError("NOT_FOUND", `no snapshot named ${JSON.stringify(name)}`);
  return { name: volume, snapshot: name };
}

/** Looks up the snapshot `VOLUME:SNAPSHOT`. Throws NOT_FOUND. */
async function find(
  client: VolumeClient,
  text: string,
): Promise<AnswerTo<"POST /volumes/:name/snapshots">> {
  const { name: volume, snapshot: name } = parsed(text);
  const { snapshots } = await client.request("GET /volumes/:name/snapshots", { name: volume });
  const found = snapshots.find((each) => each.name === name);
  if (found !== undefined) return found;
  throw new EngineError(
    "NOT_FOUND",
    `${volume} has no snapshot named ${name}; \`cairn volume snapshot list ${volume}\` lists them`,
  );
}

const create = command({
  name: "volume snapshot create",
  summary: "Take a snapshot of a volume while it is in use",
  details:
    "The snapshot has every write that was answered before the command, and is as consistent as the volume after a crash. Every node serves it read-only as nbd://HOST:PORT/VOLUME:SNAPSHOT.",
  args: [
    { name: "name", description: "the volume, or VOLUME:SNAPSHOT" },
    { name: "snapshot", optional: true, description: VOLUME_NAME_HELP },
  ],
  options: [],
  errors: [
    "NOT_FOUND",
    "BAD_OPTION",
    "VOLUME_EXISTS",
    "VOLUME_CONFLICT",
    "VOLUME_SUSPENDED",
    "UNAVAILABLE",
  ],
  examples: ["cairn volume snapshot create vol0 monday"],
  async run(ctx) {
    const given = ctx.args;
    const { name, snapshot } =
      given.snapshot === undefined ? parsed(given.name) : { ...given, snapshot: given.snapshot };
    const client = await openVolumeClient(ctx);
    const body = { name: snapshot };
    await ctx.answer(
      await client.request("POST /volumes/:name/snapshots", { name, body }),
      `took ${name}:${snapshot}`,
    );
  },
});

const list = command({
  name: "volume snapshot list",
  summary: "List the snapshots of a volume, with the space that each holds",
  details:
    "HELD is what deleting that snapshot alone would free on each mirror. It is a dash if counting took too long; raise --timeout then.",
  args: [volumeNameArg],
  options: [],
  errors: ["NOT_FOUND", "UNAVAILABLE"],
  examples: ["cairn volume snapshot list vol0"],
  async run(ctx) {
    const client = await openVolumeClient(ctx);
    const request = { name: ctx.args.name, query: { space: "true" } };
    const { snapshots, isFreeing } = await client.request("GET /volumes/:name/snapshots", request);
    const hasScheduled = snapshots.some(({ isScheduled }) => isScheduled === true);
    const rows = snapshots.map(({ name, takenAt, sizeBytes, heldBytes, clones, isScheduled }) => [
      name,
      takenAt.replace(/\.\d+/, ""),
      sizeOrDash(sizeBytes),
      sizeOrDash(heldBytes),
      ...(hasScheduled ? [isScheduled === true ? "yes" : "no"] : []),
      clones.join(" "),
    ]);
    await ctx.answer(
      snapshots,
      formatTable([
        ["NAME", "TAKEN", "SIZE", "HELD", ...(hasScheduled ? ["SCHEDULED"] : []), "CLONES"],
        ...rows,
      ]),
    );
    if (isFreeing) ctx.logLine("the space of deleted snapshots is still being given back");
  },
});

const rollback = command({
  name: "volume rollback",
  summary: "Put a volume back to one of its snapshots",
  details:
    "No client may have the volume open. All its snapshots stay, the later ones too, and so does its size.",
  args: [snapshotArg],
  options: [],
  errors: ["NOT_FOUND", "NEEDS_ANSWER", "VOLUME_CONFLICT", "VOLUME_SUSPENDED"],
  examples: ["cairn volume rollback vol0:monday --yes"],
  async run(ctx) {
    const names = parsed(ctx.args.snapshot);
    const client = await openVolumeClient(ctx);
    const { volume, name, takenAt } = await find(client, ctx.args.snapshot);
    const plan = `Put ${volume} back to ${name}, taken at ${takenAt}. Whatever was written since, and is in no snapshot, is lost.`;
    if (!(await ctx.confirm(plan))) return;
    await ctx.answer(
      await client.request("POST /volumes/:name/snapshots/:snapshot/rollback", names),
      `${volume} is back at ${name}`,
    );
  },
});

const clone = command({
  name: "volume clone",
  summary: "Create a volume that starts as a snapshot of another",
  details:
    "The clone is usable at once, and takes space only for what is written to it. It reads everything else from the snapshot, which cannot be deleted until the clone is deleted or flattened.",
  args: [snapshotArg, { name: "name", description: `the new volume: ${VOLUME_NAME_HELP}` }],
  options: newVolumeOptions,
  errors: [
    "NOT_FOUND",
    "VOLUME_EXISTS",
    "VOLUME_NAME_RETIRED",
    "VOLUME_CONFLICT",
    "UNAVAILABLE",
    "BAD_OPTION",
    "UNKNOWN_NODE",
    "NOT_ALLOWED",
  ],
  examples: ["cairn volume clone vol0:monday test"],
  async run(ctx) {
    const { snapshot: source, name } = ctx.args;
    if (!source.includes(":")) {
      const take = commandLineOf(["volume", "snapshot", "create", source, name]);
      const clone = commandLineOf(
        ctx.words.with(ctx.words.indexOf(source, 2), `${source}:${name}`),
      );
      const message = `a clone starts from VOLUME:SNAPSHOT, and ${JSON.stringify(source)} names no snapshot`;
      throw new Refusal("USAGE", message, [], { shellLines: [`${take} && ${clone}`] });
    }
    const names = parsed(source);
    const draft = volumeDraftOf(ctx.args.name, ctx.options);
    await reportCreated(
      ctx,
      await (await openVolumeClient(ctx)).request("POST /volumes/:name/snapshots/:snapshot/clone", {
        ...names,
        body: draft,
      }),
    );
  },
});

export async function deleteSnapshot(
  ctx: Pick<Context, "cluster" | "timeoutMs" | "confirm" | "answer">,
  text: string,
): Promise<void> {
  const names = parsed(text);
  const client = await openVolumeClient(ctx);
  const { takenAt } = await find(client, text);
  const plan = `Delete the snapshot ${text}, taken at ${takenAt}. This cannot be undone, and a client that reads it will get errors.`;
  if (await ctx.confirm(plan))
    await ctx.answer(
      await client.request("DELETE /volumes/:name/snapshots/:snapshot", names),
      `deleted ${text}`,
    );
}

const remove = command({
  name: "volume snapshot delete",
  summary: "Delete a snapshot",
  details:
    "Its space is given back in the background. A snapshot that has a clone cannot be deleted.",
  args: [snapshotArg],
  options: [],
  errors: ["NOT_FOUND", "NEEDS_ANSWER", "VOLUME_CONFLICT", "VOLUME_SUSPENDED"],
  examples: ["cairn volume snapshot delete vol0:monday --yes"],
  async run(ctx) {
    const { snapshot } = ctx.args;
    await deleteSnapshot(ctx, snapshot);
  },
});

const findSnapshot: FindExisting = async (ctx) => {
  const named = [ctx.args["name"], ctx.args["snapshot"]].filter(Boolean).join(":");
  const { name, snapshot } = parsed(named);
  const client = await openVolumeClient(ctx);
  const { snapshots } = await client.request("GET /volumes/:name/snapshots", { name });
  return snapshots.some((each) => each.name === snapshot) ? named : null;
};

export const snapshotCommands: readonly CommandSpec[] = [
  ignoringExisting(create, findSnapshot),
  list,
  remove,
  rollback,
  ignoringExisting(clone, findVolume),
];
