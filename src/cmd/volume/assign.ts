/**
 * `cairn volume assign`: gives a claimed volume to an attachment by hand, or takes it from one.
 */
import { hostname } from "node:os";
import type { VolumeAnswer } from "../../engine/admin/answers.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine, shellQuote } from "../../engine/base/text.ts";
import { command } from "../cli/spec.ts";
import { openVolumeClient, volumeNameArg } from "./arguments.ts";
import { claimText } from "./view.ts";

export const expectedOption = {
  name: "expected",
  type: "string",
  value: "ATTACHMENT",
  description: "the attachment that has the volume now, and loses it",
} as const;

/** Throws VOLUME_ASSIGNED if a volume is assigned to another attachment than `expected`. */
export function checkExpected({ name, assignment }: VolumeAnswer, expected?: string): void {
  if (assignment == null || assignment.attachment === expected) return;
  throw new EngineError(
    "VOLUME_ASSIGNED",
    escapeLine(`${name} is in use on ${assignment.machine}`),
    {
      hint: escapeLine(
        `stop what uses it there; if that machine is gone, add --expected ${shellQuote(assignment.attachment)}`,
      ),
    },
  );
}

export const volumeAssign = command({
  name: "volume assign",
  summary: "Choose the one attachment that may write to a volume",
  details:
    "The CSI driver does this by itself. From then on only `volume attach --identity ATTACHMENT` can write, and nobody while the volume has no assignment. An attachment that has lost the volume never gets it again. `volume set --no-claim` gives the volume back to ordinary clients.",
  args: [volumeNameArg, { name: "attachment", description: "a name of your choice, or none" }],
  options: [
    expectedOption,
    {
      name: "machine",
      type: "string",
      value: "NAME",
      description: "where the attachment runs (default: this machine's host name)",
    },
  ],
  errors: [
    "NOT_FOUND",
    "BAD_OPTION",
    "UNAVAILABLE",
    "VOLUME_ASSIGNED",
    "VOLUME_CONFLICT",
    "VOLUME_SUSPENDED",
  ],
  examples: [
    "cairn volume assign data repair-1",
    "cairn volume assign data none --expected repair-1",
  ],
  async run(ctx) {
    const { name } = ctx.args;
    const attachment = ctx.args.attachment === "none" ? null : ctx.args.attachment;
    const { expected = null } = ctx.options;
    const machine = attachment === null ? null : (ctx.options.machine ?? hostname());
    const client = await openVolumeClient(ctx);
    const before = await client.status(name);
    if (before.assignment?.attachment !== attachment) checkExpected(before, ctx.options.expected);
    const body = { expected, attachment, machine };
    let status: VolumeAnswer = await client.request("POST /volumes/:name/assign", { name, body });
    // No driver may later format what is written by hand.
    if (attachment !== null && status.isNew === true)
      status = await client.request("POST /volumes/:name/formatted", {
        name,
        body: { attachment },
      });
    await ctx.answer(status, `${name}: ${claimText(status)}`);
  },
});
