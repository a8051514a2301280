/**
 * `cairn log resume`: lets the log sign again after a restore or a recovery (docs/backup.md).
 */

import { decodeText } from "../../engine/base/text.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { narrowedTo } from "../../engine/client/discover.ts";
import { readNoteFile } from "../../engine/client/log/note-file.ts";
import { Refusal } from "../cli/refusal.ts";
import { command } from "../cli/spec.ts";
import { acceptForkOption, nodeOption } from "./options.ts";

export const logResume = command({
  name: "log resume",
  summary: "Let a restored or recovered log sign new entries",
  details:
    "After a restore or `node recover`, the log signs nothing, since its key may have signed entries that it lacks. Show the newest checkpoint that any client, auditor or witness has seen. The log goes on if that is its own head. A published copy may be stale, so its checkpoint alone proves nothing. Running the command again does no harm.\nOnce a checkpoint has shown that entries are missing, no other one counts. Back the cluster up, and restore it with --log-from or --new-log, or accept the fork.",
  args: [],
  options: [
    {
      name: "checkpoint",
      type: "string",
      value: "FILE",
      description: "the newest checkpoint of the old cluster",
    },
    acceptForkOption,
    nodeOption,
  ],
  errors: ["LOG_HELD", "LOG_SIGNATURE", "LOG_ENCODING", "NOT_FOUND", "PAXOS_NO_QUORUM"],
  hints: {
    LOG_HELD:
      "back this cluster up, and restore it with `cairn backup restore --log-from COPY` or `--new-log ORIGIN`, or run `cairn log resume --accept-fork`",
  },
  examples: ["cairn log resume --checkpoint ./newest", "cairn log resume --accept-fork"],
  async run(ctx) {
    const { checkpoint: file, "accept-fork": acceptsFork } = ctx.options;
    if ((file !== undefined) === acceptsFork)
      throw new Refusal("USAGE", "expected either --checkpoint or --accept-fork", [
        ["log", "resume", "--checkpoint", file ?? "FILE"],
      ]);
    const checkpoint = file === undefined ? undefined : decodeText(await readNoteFile(file));
    const cluster = await narrowedTo(await resolveCluster(ctx.cluster), ctx.options.node);
    const body = { checkpoint, acceptsFork };
    const { size } = await requestCluster(cluster, "POST /log/resume", ctx.timeoutMs, { body });
    await ctx.answer({ size }, `the log goes on from size ${size}`);
  },
});
