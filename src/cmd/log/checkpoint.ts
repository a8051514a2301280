/**
 * `cairn log checkpoint` prints the log's head, to be saved for a later `log verify --old`.
 */

import { toHex } from "../../engine/base/bytes.ts";
import { knownCosigners, openLogAccess } from "../../engine/client/log/client.ts";
import { cosignedBy, freshestLogSource, readHead } from "../../engine/client/log/head.ts";
import { noteText } from "../../engine/log/format/note.ts";
import { command } from "../cli/spec.ts";
import { logOption, nodeOption } from "./options.ts";

export const logCheckpoint = command({
  name: "log checkpoint",
  summary: "Verify and print the log's signed head",
  args: [],
  options: [
    {
      name: "size",
      type: "count",
      value: "N",
      description: "the head of this size instead of the newest",
    },
    nodeOption,
    logOption,
  ],
  errors: [
    "UNKNOWN_NODE",
    "UNAVAILABLE",
    "LOG_SIGNATURE",
    "LOG_PROOF",
    "LOG_RANGE",
    "LOG_UNINITIALISED",
    "NOT_FOUND",
  ],
  hints: { LOG_RANGE: "leave out --size for the newest checkpoint" },
  examples: ["cairn log checkpoint", "cairn log checkpoint --json"],
  async run(ctx) {
    const access = await openLogAccess(ctx);
    const source = freshestLogSource(access);
    const { checkpoint, note } = await readHead(source, access.vkey, ctx.options.size);
    const cosigned = cosignedBy(note, await knownCosigners(access.cluster));
    const text = noteText(note);
    await ctx.answer(
      {
        origin: checkpoint.origin,
        size: checkpoint.size,
        root: toHex(checkpoint.root),
        cosigned,
        note: text,
      },
      text,
    );
  },
});
