/**
 * `cairn volume`: create, inspect, delete and recover mirrored block volumes (docs/volumes.md).
 */

import {
  type transactionSchema,
  type VolumeAnswer,
  volumeSchema,
} from "../../engine/admin/answers.ts";
import { EngineError } from "../../engine/base/errors.ts";
import type { ReceivedJson } from "../../engine/base/shape.ts";
import { sizeText } from "../../engine/base/text.ts";
import { parseSize } from "../../engine/base/units.ts";
import { VolumeClient } from "../../engine/client/volume.ts";
import { validateReply } from "../../engine/operations/admin-calls.ts";
import { pause } from "../../engine/os/pause.ts";
import { checkNameAndSize } from "../../engine/volume/map.ts";
import { ignoringExisting } from "../cli/ignore-existing.ts";
import { type CommandSpec, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { raceAbort } from "../cli/until-aborted.ts";
import { inWholeBlocks, openVolumeClient, volumeNameArg } from "./arguments.ts";
import { checkExpected, expectedOption, volumeAssign } from "./assign.ts";
import { volumeAttach } from "./attach.ts";
import { volumeFlatten } from "./flatten.ts";
import { volumeMirrorCommands } from "./mirror.ts";
import {
  findVolume,
  newVolumeOptions,
  reportCreated,
  VOLUME_NAME_HELP,
  volumeDraftOf,
} from "./new-volume.ts";
import { volumeResync } from "./resync.ts";
import { volumeDetach, volumeSet } from "./settings.ts";
import { deleteSnapshot, snapshotCommands } from "./snapshots.ts";
import { volumeDiff, volumeVerify } from "./verify.ts";
import { claimText, sizeOrDash, volumeListText, volumeStatusText } from "./view.ts";

const FOLLOW_MS = 200;
const OUTDATED_TEXT = "the node that answered has no Paxos quorum, so this may be out of date";

type Txn = ReceivedJson<typeof transactionSchema>;

/** The keys that `volume list --json` prints. */
function summaryOf({
  name,
  sizeBytes,
  allocatedBytes,
  epoch,
  owner,
  writeQuorum,
  state,
  needsAssignment,
  claim,
  assignment,
}: VolumeAnswer): object {
  const claimed = needsAssignment === true ? { claim, assignment } : {};
  return { name, sizeBytes, allocatedBytes, epoch, owner, writeQuorum, state, ...claimed };
}

const create = command({
  name: "volume create",
  summary: "Create a mirrored block volume",
  details:
    "The volume is thin: it takes disk space only as it is written. Every node serves it as nbd://HOST:PORT/NAME.",
  args: [{ name: "name", description: VOLUME_NAME_HELP }],
  options: [
    {
      name: "size",
      type: "size",
      value: "SIZE",
      isRequired: true,
      description: "its size, such as 10G",
    },
    ...newVolumeOptions,
  ],
  errors: [
    "VOLUME_EXISTS",
    "VOLUME_NAME_RETIRED",
    "UNAVAILABLE",
    "BAD_OPTION",
    "UNKNOWN_NODE",
    "NOT_ALLOWED",
    "PAXOS_NO_QUORUM",
    "PAXOS_OUTCOME_UNKNOWN",
  ],
  examples: [
    "cairn volume create data --size 10G",
    "cairn volume create vm1 --size 40G --on b,c,a",
  ],
  async run(ctx) {
    const { name } = ctx.args;
    const sizeBytes = inWholeBlocks(ctx.options.size);
    checkNameAndSize({ name, sizeBytes });
    const draft = { ...volumeDraftOf(name, ctx.options), sizeBytes };
    const created = await (await openVolumeClient(ctx)).request("POST /volumes", { body: draft });
    await reportCreated(ctx, validateReply(name, "POST /volumes", volumeSchema, created));
  },
});

const list = command({
  name: "volume list",
  summary: "List the volumes",
  args: [],
  options: [{ name: "quiet", short: "q", type: "flag", description: "print only the names" }],
  errors: ["UNAVAILABLE"],
  examples: ["cairn volume list"],
  async run(ctx) {
    const client = await openVolumeClient(ctx);
    const { volumes, mayBeOutdated } = await client.request("GET /volumes", {});
    if (mayBeOutdated === true) ctx.logLine(OUTDATED_TEXT);
    const names = volumes.map(({ name }) => name).join("\n");
    await ctx.answer(volumes.map(summaryOf), ctx.options.quiet ? names : volumeListText(volumes));
  },
});

const status = command({
  name: "volume status",
  spellings: ["volume mirror list"],
  summary: "Show a volume's owner, mirrors, window and clients",
  details:
    "Exits 6 if the volume is suspended. It waits up to 4 s for a takeover before it says so.",
  finishesUnread: true,
  args: [volumeNameArg],
  options: [],
  errors: ["NOT_FOUND", "UNAVAILABLE"],
  examples: ["cairn volume status vol0", "cairn volume status vol0 --json"],
  async run(ctx) {
    const found = await (await openVolumeClient(ctx)).status(ctx.args.name);
    if (found.mayBeOutdated === true) ctx.logLine(OUTDATED_TEXT);
    await ctx.answer(found, volumeStatusText(found));
    if (found.state === "suspended") ctx.exitWith(6);
  },
});

const txnRow = ({
  id,
  kind,
  offset,
  bytes,
  ageMs,
  client,
  copies,
  tries,
  answered,
}: Txn): unknown[] => [
  id,
  kind,
  offset,
  bytes,
  `${ageMs}ms`,
  client,
  answered ? "yes" : "no",
  Object.entries(copies)
    .map(([node, copy]) => `${node}:${copy}${node in tries ? `(try ${tries[node]})` : ""}`)
    .join(" "),
];

const txns = command({
  name: "debug volume txns",
  summary: "List the transactions that some mirror has not applied yet",
  args: [volumeNameArg],
  options: [
    {
      name: "follow",
      type: "flag",
      description:
        "poll five times a second, and print the transactions that are new or have changed",
    },
  ],
  errors: ["NOT_FOUND", "VOLUME_SUSPENDED"],
  examples: ["cairn debug volume txns vol0", "cairn debug volume txns vol0 --follow --json"],
  async run(ctx) {
    const client = await openVolumeClient(ctx);
    const poll = async (): Promise<readonly Txn[]> =>
      (await client.request("GET /volumes/:name/txns", { name: ctx.args.name })).txns;
    if (!ctx.options.follow) {
      const found = await poll();
      const head = ["ID", "KIND", "OFFSET", "BYTES", "AGE", "CLIENT", "ANSWERED", "COPIES"];
      return ctx.answer(
        found,
        found.length === 0 ? "the window is empty" : formatTable([head, ...found.map(txnRow)]),
      );
    }
    const stateOf = (txn: Txn): string => JSON.stringify({ ...txn, ageMs: 0 });
    for (let seen = new Set<string>(); !ctx.signal.aborted; await pause(FOLLOW_MS, ctx.signal)) {
      const found = (await raceAbort(poll(), ctx.signal)) ?? [];
      const news = found.filter((txn) => !seen.has(stateOf(txn)));
      seen = new Set(found.map(stateOf));
      if (news.length > 0) await ctx.answer(news, formatTable(news.map(txnRow)));
    }
  },
});

const remove = command({
  name: "volume delete",
  summary: "Delete a volume and all its data, or one snapshot",
  details:
    "The space of a snapshot is given back in the background. A volume or snapshot that has a clone cannot be deleted.",
  args: [{ name: "name", description: "the volume, or VOLUME:SNAPSHOT" }],
  options: [
    {
      name: "snapshots",
      type: "flag",
      description: "delete the volume's snapshots with it; scheduled ones go without this",
    },
    expectedOption,
  ],
  errors: [
    "NOT_FOUND",
    "NEEDS_ANSWER",
    "VOLUME_ASSIGNED",
    "VOLUME_CONFLICT",
    "VOLUME_SUSPENDED",
    "PAXOS_NO_QUORUM",
    "PAXOS_OUTCOME_UNKNOWN",
  ],
  examples: ["cairn volume delete data --yes", "cairn volume delete data:monday --yes"],
  async run(ctx) {
    const { name } = ctx.args;
    if (name.includes(":")) return deleteSnapshot(ctx, name);
    const client = await openVolumeClient(ctx);
    const found =
      (await client.list()).find((each) => each.name === name) ?? (await client.status(name));
    const { expected } = ctx.options;
    checkExpected(found, expected);
    if (found.snapshotCount && !ctx.options.snapshots)
      throw new EngineError(
        "VOLUME_CONFLICT",
        `${name} has snapshots; delete them first, or add --snapshots to delete them too`,
      );
    const snapshotCount = found.snapshotCount + (found.scheduledSnapshotCount ?? 0);
    const plan = [
      `Delete ${name} (${sizeText(found.sizeBytes)}, ${sizeOrDash(found.allocatedBytes)} used) from ${found.mirrors.map(({ id }) => id).join(", ")}. This cannot be undone.`,
      ...(snapshotCount > 0 ? [`Its snapshots (${snapshotCount}) are deleted too.`] : []),
      ...(found.needsAssignment === true ? [`It is ${claimText(found)}.`] : []),
      ...found.clients.map(({ id }) => `The client ${id} is connected, and will get errors.`),
    ];
    if (!(await ctx.confirm(plan.join("\n")))) return;
    const query = { snapshots: ctx.options.snapshots ? "true" : undefined, expected };
    const done = await client.request("DELETE /volumes/:name", { name, query });
    await ctx.answer(done, `deleted ${name}`);
    if (done.retired.includes(name))
      ctx.logLine(`a client may still try to reconnect, so a new ${name} needs --reuse-name`);
  },
});

const resize = command({
  name: "volume resize",
  summary: "Make a volume larger, even while it is in use",
  details:
    "NBD cannot tell a connected client, which goes on with the old size until it connects again. A volume cannot shrink.",
  args: [
    volumeNameArg,
    { name: "size", optional: true, description: "the new size, such as 20G, or +5G to add that" },
  ],
  options: [{ name: "size", type: "string", value: "SIZE", description: "the size, as an option" }],
  errors: ["NOT_FOUND", "BAD_OPTION", "VOLUME_CONFLICT", "VOLUME_SUSPENDED", "UNAVAILABLE"],
  examples: ["cairn volume resize vol0 +5G", "cairn volume resize vol0 --size 20G"],
  async run(ctx) {
    const { name } = ctx.args;
    const [size, other] = [ctx.options.size, ctx.args.size].filter((each) => each !== undefined);
    if (size === undefined || other !== undefined)
      throw new EngineError("USAGE", "give one size: the new one, such as 20G, or +5G to add that");
    const bytes = parseSize(size.replace(/^\+/, ""));
    if (bytes === null)
      throw new EngineError(
        "BAD_OPTION",
        `the size is ${JSON.stringify(size)}, expected one such as 20G, or +5G to add that`,
      );
    const client = await openVolumeClient(ctx);
    // The request names the new size, so that a repeated one does not add twice.
    const baseBytes = size.startsWith("+") ? (await client.status(name)).sizeBytes : 0;
    const sizeBytes = baseBytes + inWholeBlocks(bytes);
    const after = await client.request("POST /volumes/:name/resize", { name, body: { sizeBytes } });
    await ctx.answer(after, `${name} has ${sizeText(after.sizeBytes)}`);
    if (after.clients.length > 0)
      ctx.logLine("a device of `volume attach` grows by itself; other clients must connect again");
  },
});

const recover = command({
  name: "volume recover",
  summary: "Bring back a suspended volume whose clean mirrors are lost",
  details:
    "Starts a new epoch from the most recent mirror that answers, even a stale or empty one, and copies it to the others. Writes that only the missing mirrors have are lost, flushed or not. If their nodes can be started, start them instead. After `node recover`, first let every survivor rejoin, since its mirror would be overwritten.",
  args: [volumeNameArg],
  options: [
    {
      name: "accept-loss",
      type: "flag",
      description: "confirm that flushed writes may be lost (required)",
    },
  ],
  errors: ["NOT_FOUND", "VOLUME_NOT_SUSPENDED", "NEEDS_ANSWER", "VOLUME_SOURCE_MISSING"],
  examples: ["cairn volume recover vol0 --accept-loss --yes"],
  async run(ctx) {
    const { name } = ctx.args;
    const client = await openVolumeClient(ctx);
    const before = await client.status(name);
    if (before.state !== "suspended")
      throw new EngineError(
        "VOLUME_NOT_SUSPENDED",
        `${name} is ${before.state}, not suspended, so there is nothing to recover`,
      );
    if (!ctx.options["accept-loss"])
      throw new EngineError(
        "USAGE",
        `${name} is suspended: ${before.reason}. Recovery can lose flushed writes; add --accept-loss to go on`,
      );
    const plan = `${name} is suspended: ${before.reason}.\nStart again from the most recent mirror that answers. Writes that it lacks are lost, and the other mirrors are overwritten, also that of a survivor that has yet to rejoin.`;
    if (!(await ctx.confirm(plan))) return;
    const slowClient = new VolumeClient(client.cluster, Math.max(ctx.timeoutMs, 30_000));
    const after = await slowClient.request("POST /volumes/:name/recover", {
      name,
      body: { acceptLoss: true },
    });
    await ctx.answer(after, volumeStatusText(after));
  },
});

export const volumeCommands: readonly CommandSpec[] = [
  ignoringExisting(create, findVolume),
  list,
  status,
  volumeSet,
  resize,
  ...snapshotCommands,
  volumeFlatten,
  volumeAttach,
  volumeDetach,
  volumeAssign,
  ...volumeMirrorCommands,
  volumeResync,
  volumeVerify,
  volumeDiff,
  txns,
  remove,
  recover,
];
