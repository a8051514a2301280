/**
 * `cairn volume flatten`: makes a clone independent of its parent snapshot (docs/volumes.md).
 */
import { command } from "../cli/spec.ts";
import { openVolumeClient, volumeNameArg } from "./arguments.ts";
import { createProgressLine } from "./view.ts";

export const volumeFlatten = command({
  name: "volume flatten",
  summary: "Make a clone independent of its snapshot, while it is in use",
  details:
    "Copies the data that the clone still reads from the snapshot, which can then be deleted. It is refused if a mirror has no room for that data. If the command is interrupted, run it again: it skips what has been copied. A volume that is no clone stays as it is.",
  args: [volumeNameArg],
  options: [],
  errors: ["NOT_FOUND", "VOLUME_FULL", "VOLUME_SUSPENDED", "UNAVAILABLE"],
  examples: ["cairn volume flatten test"],
  async run(ctx) {
    const { name } = ctx.args;
    const client = await openVolumeClient(ctx);
    using shown = createProgressLine(ctx.logLine);
    for (;;) {
      const reply = await client.request("POST /volumes/:name/flatten", { name });
      if (reply.isFlat)
        return ctx.answer({ name, flattened: true }, `${name} needs no other volume`);
      shown.show(`flattening ${name}`, reply.doneBytes, reply.sizeBytes);
    }
  },
});
