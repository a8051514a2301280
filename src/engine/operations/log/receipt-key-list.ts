/**
 * Keeps a node's list of receipt keys current (docs/design/log.md). Only the primary can sign it.
 * Every other node offers its own list to the primary and keeps the answer, so the keys of former
 * members survive a promotion and the loss of any one directory.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { vkeyOf } from "../../log/format/note.ts";
import { openReceiptKeys, signReceiptKeys } from "../../log/format/receipt-keys.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import { receiptKeyName } from "../../log/merge/storage/receipt.ts";

type KeyConfig = Pick<
  MergeConfig,
  "origin" | "self" | "epoch" | "logPublicKey" | "logSeed" | "receiptKeys"
>;

export type ReceiptKeyDeps = {
  config(): KeyConfig;
  /** Reads the stored list, or null if there is none. */
  load(): Task<string | null>;
  store(note: string): Task;
  /** Calls `vouch` on the primary. */
  askPrimary(offered: string | null): Task<string>;
};

/** Its tasks must run one at a time. */
export class ReceiptKeyList {
  private readonly deps: ReceiptKeyDeps;
  /** The epoch and the members' keys for which the stored list is known to be complete. */
  private settled = "";

  constructor(deps: ReceiptKeyDeps) {
    this.deps = deps;
  }

  get isCurrent(): boolean {
    return this.settled === stateOf(this.deps.config());
  }

  /** Brings the stored list up to date. It stays stale if the primary does not know a member yet. */
  *refresh(): Task {
    const { deps } = this;
    const config = deps.config();
    const note = config.logSeed === null ? yield* this.exchange(config) : yield* this.vouch(null);
    const listed = keysIn(note, config);
    if (memberReceiptKeys(config).every((key) => listed.includes(key)))
      this.settled = stateOf(config);
  }

  /** Signs the members' keys, and those of the stored and the offered list. Throws NOT_READY except on the primary. */
  *vouch(offered: string | null): Task<string> {
    const config = this.deps.config();
    const { origin, self, logSeed: seed } = config;
    if (seed === null) throw new EngineError("NOT_READY", `${self} is not the log's primary`);
    const stored = yield* this.deps.load();
    const earlier = [...keysIn(stored, config), ...keysIn(offered, config)];
    const note = signReceiptKeys({ origin, seed }, earlier, memberReceiptKeys(config));
    if (note !== stored) yield* this.deps.store(note);
    return note;
  }

  private *exchange(config: KeyConfig): Task<string> {
    const stored = yield* this.deps.load();
    const note = yield* this.deps.askPrimary(stored);
    if (note !== stored && keysIn(note, config).length > 0) yield* this.deps.store(note);
    return note;
  }
}

/** The members' receipt keys, as verifier keys. */
export const memberReceiptKeys = ({
  origin,
  receiptKeys,
}: Pick<MergeConfig, "origin" | "receiptKeys">): string[] =>
  Object.entries(receiptKeys).map(([name, key]) => vkeyOf(receiptKeyName(origin, name), 1, key));

const stateOf = ({ epoch, receiptKeys }: KeyConfig): string =>
  [epoch, ...Object.values(receiptKeys).map((key) => key.toHex())].join();

/** The keys of a list. One that is damaged or not signed by this log has none. */
function keysIn(note: string | null, { origin, logPublicKey }: KeyConfig): string[] {
  if (note === null) return [];
  try {
    return openReceiptKeys(note, { name: origin, type: 1, publicKey: logPublicKey });
  } catch (error) {
    if (error instanceof EngineError) return [];
    throw error;
  }
}
