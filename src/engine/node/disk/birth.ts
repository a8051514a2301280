/**
 * A data directory's disk ID ("birth"): 8 random bytes, written when its store is created. The
 * cluster map records the disk ID that each member votes with, so a replacement disk cannot vote
 * until the map names it (docs/design/paxos.md).
 */

import { EngineError } from "../../base/errors.ts";
import { localKeys } from "../../store/keys.ts";
import { random } from "../os/random.ts";
import type { Disk } from "./disk.ts";

export const BIRTH_BYTES = 8;

/** Returns the store's birth id, creating one if there is none. */
export async function keptBirth(disk: Disk): Promise<Uint8Array> {
  const known = storedBirth(disk);
  if (known !== null) return known;
  const birth = random(BIRTH_BYTES);
  await disk.write({ db: "local", batch: [{ op: "put", key: localKeys.birth(), value: birth }] });
  return birth;
}

/** Throws STORE_CORRUPT if there is none, since every store is created with one. */
export function birthOf(disk: Disk, dir: string): Uint8Array {
  const birth = storedBirth(disk);
  if (birth === null) throw new EngineError("STORE_CORRUPT", `${dir}: its store has no node/birth`);
  return birth;
}

function storedBirth(disk: Disk): Uint8Array | null {
  using snap = disk.snapshot();
  return snap.get("local", localKeys.birth()) ?? null;
}
