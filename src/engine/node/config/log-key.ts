/**
 * The log's signing key in a node's directory. The primary needs it, and a secondary may have it.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { keyPairOf, publicKeyText } from "../../wire/identity.ts";
import { LOG_KEY_FILE, type NodeConfig, readLogSeed } from "./config.ts";
import { createSeedFile } from "./identity-file.ts";

type Holder = Pick<NodeConfig, "dir" | "merge">;

export const hasLogKey = ({ dir }: Pick<Holder, "dir">): boolean =>
  existsSync(join(dir, LOG_KEY_FILE));

/** Throws NOT_FOUND if the node lacks the key, and what a start would throw if its file is unusable. */
export function mustHoldLogKey({ dir, merge }: Holder): void {
  if (!hasLogKey({ dir }))
    throw new EngineError("NOT_FOUND", `${merge.self} has no ${LOG_KEY_FILE}, which signs the log`);
  readLogSeed(dir, merge.logPublicKey);
}

/** Stores the key unless the node has one. Returns whether it did. Throws BAD_OPTION for another log's. */
export function giveLogKey({ dir, merge }: Holder, seed: Uint8Array): boolean {
  const { publicKey } = keyPairOf(seed);
  if (!equalBytes(publicKey, merge.logPublicKey))
    throw new EngineError(
      "BAD_OPTION",
      `the key belongs to ${publicKeyText(publicKey)}, but ${merge.origin} is signed by ${publicKeyText(merge.logPublicKey)}`,
    );
  const path = join(dir, LOG_KEY_FILE);
  if (existsSync(path)) return false;
  createSeedFile(path, seed);
  return true;
}
