/**
 * Replaces `node-gyp-build-optional-packages` in the compiled binary. lmdb finds its addon by a computed path, which no
 * bundler can follow; here the path is static, so the addon is embedded. Bun unpacks it into the temporary directory on
 * first use. Loading fails if that directory is unusable, or if the system lacks a library that the addon needs.
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { EngineError } from "../../src/engine/base/errors.ts";

/** The dynamic loaders of glibc, musl and macOS all name the library at fault. */
const LIBRARY = /\blib[\w+.-]*\.(?:so(?:\.\d+)*|dylib)\b/;

/** They also name the unpacked file. */
const UNPACKED = /[\w.-]+\.node\b/;

const folderOf = (): string => process.env["BUN_TMPDIR"] ?? process.env["TMPDIR"] ?? "/tmp";

/** Bun reuses a file of the right size that an earlier start has left, even if a power cut has damaged it. */
function loadOrUnpackAgain(): unknown {
  try {
    return require("cairn:lmdb-addon");
  } catch (error) {
    const name = UNPACKED.exec(String(error))?.[0];
    if (name === undefined) throw error;
    rmSync(join(folderOf(), name), { force: true });
    return require("cairn:lmdb-addon");
  }
}

// biome-ignore lint/style/noDefaultExport: lmdb imports its loader as the default
export default function loadAddon(): unknown {
  try {
    return loadOrUnpackAgain();
  } catch (cause) {
    const reason = cause instanceof Error ? (cause.message.split("\n", 1)[0] ?? "") : String(cause);
    const library = LIBRARY.exec(reason)?.[0];
    if (library !== undefined)
      throw new EngineError(
        "LIBRARY_MISSING",
        `the LMDB addon needs ${library}, which is missing or unusable: ${reason}`,
        { cause },
      );
    throw new EngineError(
      "TEMP_DIR_UNUSABLE",
      `the store's native code cannot be unpacked into ${folderOf()}: ${reason}`,
      { cause },
    );
  }
}
