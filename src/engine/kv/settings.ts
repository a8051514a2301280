/**
 * The limits of the etcd API that etcd has flags for, and so are settings of `[store]`
 * (docs/configuration.md).
 */
import { ETCD_VALUE_BYTES_MAX } from "../wire/paxos-messages.ts";

export type EtcdLimits = {
  readonly requestBytesMax: number;
  /** Comparisons, or operations in one branch, of a transaction. */
  readonly txnOpsMax: number;
  /** The time between two progress notices of a quiet watch. */
  readonly progressMs: number;
};

export const ETCD_LIMITS: EtcdLimits = {
  requestBytesMax: 1_536 * 1_024,
  txnOpsMax: 128,
  progressMs: 5_000,
};
/** The most that each may be set to. A request's changes are stored as one value. */
export const ETCD_LIMITS_MAX: EtcdLimits = {
  requestBytesMax: ETCD_VALUE_BYTES_MAX,
  txnOpsMax: 1_024,
  progressMs: 3_600_000,
};

/** Comparisons and operations of a transaction, with those that are nested in it. */
export const nestedOpsMax = (txnOpsMax: number): number => Math.max(1_024, 3 * txnOpsMax);
export const NESTED_OPS_MAX = nestedOpsMax(ETCD_LIMITS_MAX.txnOpsMax);
