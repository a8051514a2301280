/**
 * Replaces `node-gyp-build-optional-packages` in the compiled binary. lmdb finds its native addon
 * by a computed path, which no bundler can follow; here the path is static, so the addon is
 * embedded. Bun unpacks it into the temporary directory on first use, and an unusable directory is
 * reported as such.
 */
import { EngineError } from "../../src/engine/base/errors.ts";

// biome-ignore lint/style/noDefaultExport: lmdb imports its loader as the default
export default function loadAddon(): unknown {
  try {
    return require("cairn:lmdb-addon");
  } catch (cause) {
    const folder = process.env["BUN_TMPDIR"] ?? process.env["TMPDIR"] ?? "/tmp";
    const reason = cause instanceof Error ? (cause.message.split("\n", 1)[0] ?? "") : String(cause);
    throw new EngineError(
      "TEMP_DIR_UNUSABLE",
      `the store's native code cannot be unpacked into ${folder}: ${reason}`,
      { cause },
    );
  }
}
