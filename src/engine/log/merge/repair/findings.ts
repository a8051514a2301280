/**
 * What a scrub of the log finds, and helpers that every part of a repair uses (docs/design/log.md).
 */
import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { MergeConfig } from "../config.ts";

/** A tile or bundle that is unreadable, missing, or not part of the tree. */
export type TreeFinding = {
  readonly kind: "tile" | "entries";
  readonly detail: string;
  /** The first leaf that the damaged tile or bundle covers. `to` is exclusive. */
  readonly from: number;
  readonly to: number;
  /** Whether the tile or bundle is partial, so that the log still appends to it. */
  readonly isGrowing: boolean;
};
/** A row that fails its checksum. */
export type RowFinding = {
  readonly kind: "row";
  readonly detail: string;
  readonly key: Uint8Array;
};
/** Damage that no write can repair: to LMDB's own pages, to a key, or to the tree as a whole. */
export type StructureFinding = { readonly kind: "structure"; readonly detail: string };
export type LogFinding = TreeFinding | RowFinding | StructureFinding;

export const isTreeFinding = (finding: LogFinding): finding is TreeFinding =>
  finding.kind === "tile" || finding.kind === "entries";

/** The most damaged items that one scrub reports. The next scrub finds the rest. */
export const FINDING_COUNT_MAX = 1_024;

/** Whether an error says that a row is damaged or missing. */
export const isUnreadable = (cause: unknown): cause is EngineError =>
  cause instanceof EngineError &&
  (cause.code === "STORE_CORRUPT" || cause.code === "LOG_RANGE" || cause.code === "LOG_ENCODING");

/** The result of `read`, or the error if what it reads is damaged or missing. */
export function readOrDamage<T>(read: () => T): T | EngineError {
  try {
    return read();
  } catch (cause) {
    if (isUnreadable(cause)) return cause;
    throw cause;
  }
}

/** The other members that keep a copy of the log. */
export const otherLogReplicas = ({
  self,
  primary,
  secondaries,
  frontends,
}: MergeConfig): NodeId[] =>
  [...new Set([...secondaries, ...frontends, primary])].filter((name) => name !== self);
