/**
 * `POST /log/promote` on the admin port (docs/http-api.md): makes this node the log's primary.
 */

import { fromHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";

const KEY_BYTES = 32;

export type PromoteRequest = {
  /** The epoch that the promotion ends. */
  readonly epoch: number;
  readonly backupquorum: number;
  /** The seed of the log's signing key, or null if the node already has it. */
  readonly key: Uint8Array | null;
};

export type PromoteResult = {
  readonly primary: string;
  readonly epoch: number;
  readonly backupquorum: number;
  /** The log's signed size when the new epoch began. */
  readonly size: number;
};

/** Decodes the optional hex key seed of a promote request. */
export function parseKeySeed(hex: string | undefined): Uint8Array | null {
  const key = hex === undefined ? null : fromHex(hex);
  if (hex !== undefined && key?.length !== KEY_BYTES)
    throw new EngineError("USAGE", `"key" must be ${2 * KEY_BYTES} hex digits`);
  return key;
}
