/**
 * The limits of the etcd API that etcd has flags for, and so are settings of `[store]`
 * (docs/configuration.md).
 */
import { ETCD_VALUE_BYTES_MAX } from "../wire/paxos-messages.ts";

export type EtcdLimits = {
  readonly requestBytesMax: number;
  /** The maximum number of comparisons in a transaction, and of operations in each branch. */
  readonly txnOpsMax: number;
  /** The interval between progress notifications of an idle watch. */
  readonly progressMs: number;
};

export const ETCD_LIMITS: EtcdLimits = {
  requestBytesMax: 1_536 * 1_024,
  txnOpsMax: 128,
  progressMs: 5_000,
};
/** The highest allowed value of each limit. A request's changes must fit in one stored value. */
export const ETCD_LIMITS_MAX: EtcdLimits = {
  requestBytesMax: ETCD_VALUE_BYTES_MAX,
  txnOpsMax: 1_024,
  progressMs: 3_600_000,
};

/** The limit on all comparisons and operations of a transaction, including nested ones. */
export const nestedOpsMax = (txnOpsMax: number): number => Math.max(1_024, 3 * txnOpsMax);
export const NESTED_OPS_MAX = nestedOpsMax(ETCD_LIMITS_MAX.txnOpsMax);
