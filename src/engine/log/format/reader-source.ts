/**
 * Serves a node's own rows under the paths of C2SP tlog-tiles, cut from the packed tiles and
 * bundles. Used to verify the node's data and to export a log as plain files. Valid as long as the
 * reader's snapshot.
 */
import { EngineError } from "../../base/errors.ts";
import type { LogReader } from "./reader.ts";
import { parseTilePath } from "./tile.ts";
import type { LogSource } from "./verify.ts";

/** Exposes a local log and its `checkpoint` by tlog-tiles path. Unknown or unstored paths read as null. */
export function localLogSource(reader: LogReader, checkpoint: Uint8Array): LogSource {
  return { read: async (path) => (path === "checkpoint" ? checkpoint : pieceAt(reader, path)) };
}

function pieceAt(reader: LogReader, path: string): Uint8Array | null {
  const address = parseTilePath(path);
  if (address === null) return null;
  const { level, n, width } = address;
  try {
    return level === "entries" ? reader.entryBundle(n, width) : reader.tile(level, n, width);
  } catch (cause) {
    if (cause instanceof EngineError && cause.code === "LOG_RANGE") return null;
    throw cause;
  }
}
