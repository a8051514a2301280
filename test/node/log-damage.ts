/** Damages the file of a node's log where a given row lies, and reads what the node reports. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Damage } from "../../src/engine/http/health.ts";
import { openEnvironmentSync } from "../../src/engine/store/lmdb/store.ts";
import { checksumOf } from "../../src/engine/store/value.ts";

export const logFile = (dir: string): string => join(dir, "log", "data.mdb");

/** Flips a bit of the byte at `offset` behind every copy of these bytes: old pages hold some too. */
export function flipAt(dir: string, needle: Uint8Array | string, offset: number, mask = 1): void {
  const bytes = readFileSync(logFile(dir));
  const first = bytes.indexOf(needle);
  if (first < 0) throw new Error(`${logFile(dir)} does not hold ${needle}`);
  for (let at = first; at >= 0; at = bytes.indexOf(needle, at + 1)) bytes[at + offset]! ^= mask;
  writeFileSync(logFile(dir), bytes, { flag: "r+" });
}

/** The last row of each kind, by the tag of its key, with its checksum. */
export async function lastRows(
  dir: string,
): Promise<Map<string, { key: Uint8Array; checksum: Uint8Array }>> {
  const environment = openEnvironmentSync(join(dir, "log"), ["log"]);
  try {
    using snap = environment.stores.log.snapshot();
    return new Map(
      Array.from(snap.stored(), ([key, stored]) => [
        String.fromCharCode(key[8]!),
        { key, checksum: checksumOf(stored).slice() },
      ]),
    );
  } finally {
    await environment.close();
  }
}

export async function damageOf({ admin }: { admin: string }): Promise<Damage[] | null> {
  const answer = await fetch(`${admin}/status`).catch(() => null);
  return answer?.ok ? ((await answer.json()) as { damage: Damage[] }).damage : null;
}
