/**
 * `cairn secret show`: prints a file of a sealed node as it would be in the clear (docs/reference/sealing.md).
 */
import { basename } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { CONFIG_LIMIT, readTextSync } from "../../engine/os/read-whole.ts";
import { command } from "../cli/spec.ts";

export const secretShow = command({
  name: "secret show",
  summary: "Print a sealed file in the clear, such as a node's token or log.key",
  details:
    "The seal key comes from where the node last had it, or from CAIRN_SEAL_KEY, CAIRN_SEAL_KEY_FILE or CAIRN_SEAL_KEY_COMMAND. The file does not change.",
  printsSecret: true,
  args: [{ name: "file", description: "a file of a node's directory, or a copy of one" }],
  options: [],
  errors: ["NOT_FOUND", "SEAL_KEY", "IDENTITY_CORRUPT"],
  examples: [
    "cairn secret show /data/secret",
    "cairn secret show /var/lib/cairn/log.key > log.key",
  ],
  async run(ctx) {
    const { openConfig, openText } = await import("../../engine/config/seal/texts.ts");
    const { file } = ctx.args;
    const stored = readTextSync(file, CONFIG_LIMIT);
    if (stored === null)
      throw new EngineError(
        "NOT_FOUND",
        `${file} is missing, out of this user's reach, or not a regular file`,
      );
    const text = (basename(file).includes(".toml") ? openConfig : openText)(file, stored);
    await ctx.answer({ text }, text.replace(/\n$/, ""));
  },
});
