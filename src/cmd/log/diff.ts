/**
 * `cairn log diff`: prints the entries added between any two sizes covered by the signed head. Both
 * roots are computed from verified tiles. Their consistency is checked, and so is each entry
 * printed.
 */
import { toHex } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { parseCount } from "../../engine/base/units.ts";
import { openLogAccess } from "../../engine/client/log/client.ts";
import { freshestLogSource, readHead } from "../../engine/client/log/head.ts";
import { ProvenTiles } from "../../engine/client/log/proven-tiles.ts";
import { BUNDLE_WIDTH } from "../../engine/log/format/entry.ts";
import { checkConsistency } from "../../engine/log/format/proof.ts";
import { command } from "../cli/spec.ts";
import { entryCountText } from "./entries.ts";
import { logOption, nodeOption } from "./options.ts";
import { entryLine, entryRow } from "./tail.ts";

export const logDiff = command({
  name: "log diff",
  summary: "Print the entries between two log sizes and prove their consistency",
  args: [
    { name: "from", description: "the smaller size" },
    { name: "to", optional: true, description: "the larger size (default: the signed size)" },
  ],
  options: [
    { name: "text", type: "flag", description: "decode certificates, JSON and other text" },
    nodeOption,
    logOption,
  ],
  errors: [
    "UNKNOWN_NODE",
    "UNAVAILABLE",
    "LOG_RANGE",
    "LOG_SIGNATURE",
    "LOG_ROOT_MISMATCH",
    "LOG_ENTRY_MISMATCH",
    "LOG_ENCODING",
  ],
  examples: ["cairn log diff 0 2 --text", "cairn log diff 100 --json"],
  async run(ctx) {
    const from = sizeOf(ctx.args.from);
    const access = await openLogAccess(ctx);
    const source = freshestLogSource(access);
    const { checkpoint } = await readHead(source, access.vkey);
    const to = ctx.args.to === undefined ? checkpoint.size : sizeOf(ctx.args.to);
    if (to > checkpoint.size || from > to)
      throw new EngineError(
        "LOG_RANGE",
        `sizes ${from} and ${to}: the smaller must come first, and neither may exceed ${checkpoint.size}`,
      );
    const tiles = await ProvenTiles.open(source, checkpoint);
    const [oldRoot, newRoot, path] = await tiles.compute(
      (reader) => [reader.rootAt(from), reader.rootAt(to), reader.consistency(from, to)] as const,
    );
    checkConsistency({ oldSize: from, oldRoot, newSize: to, newRoot, path });
    for (let at = from; at < to;) {
      const end = Math.min(to, (Math.floor(at / BUNDLE_WIDTH) + 1) * BUNDLE_WIDTH);
      const entries = await tiles.entries(at, end);
      await ctx.answer(
        entries.map((each) => entryRow(each, ctx.options.text)),
        entries.map((each) => entryLine(each, ctx.options.text)).join("\n"),
      );
      at = end;
    }
    ctx.logLine(
      `${entryCountText(to - from)}: size ${from} root ${toHex(oldRoot)}, size ${to} root ${toHex(newRoot)}`,
    );
  },
});

function sizeOf(text: string): number {
  const size = parseCount(text);
  if (size === null)
    throw new EngineError("USAGE", `invalid size ${JSON.stringify(text)}: expected a whole number`);
  return size;
}
