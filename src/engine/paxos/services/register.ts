/**
 * The rows and rules of the register, the compare-and-swap record of a log's signed head
 * (docs/design/log.md). A swap is rejected if it has another epoch or primary, an `expect` that is not
 * the current head, a smaller size, or the same size with another root. A promotion begins the next
 * epoch (docs/design/promotion.md). The `log` service keeps the rows in the replicated store.
 */

import { equalBytes } from "../../base/bytes.ts";
import type { Op } from "../../base/effects.ts";
import { termKey } from "../../store/keys.ts";
import { bytes, fixed, type Infer, nullable, struct, text, u32, u53 } from "../../wire/codec.ts";
import type { Answer, RequestOf, WireRequest } from "../../wire/messages.ts";
import { record } from "../../wire/record.ts";

const headFields = { epoch: u53, size: u53, root: fixed(32), note: bytes(64 * 1_024), timeMs: u53 };
export const registerRecord = record("register", {
  epoch: u53,
  primary: text(32),
  head: nullable(struct(headFields)),
  reserved: u32, // always 0
});
export type RegisterRow = {
  readonly epoch: number;
  readonly primary: string;
  readonly head: Infer<typeof headFields> | null;
};

const termFields = { epoch: u53, primary: text(32), backupquorum: u32, size: u53, root: fixed(32) };
export const termRecord = record("term", termFields);
/** An epoch that began with a promotion, and the head that was signed at that moment. */
export type LogTerm = Infer<typeof termFields>;

export type RegisterWrite = RequestOf<"register.swap" | "register.promote">;
export const isRegisterWrite = (body: WireRequest): body is RegisterWrite =>
  body.kind === "register.swap" || body.kind === "register.promote";

/** The row keys that a head swap or a promotion writes if it is accepted. `key` is the register's own row key. */
export const keysWrittenBy = (body: RegisterWrite, key: Uint8Array): Uint8Array[] =>
  body.kind === "register.swap" ? [key] : [key, termKey(key, body.epoch + 1)];

/** Evaluates a head swap or a promotion. Returns the new row and its writes, or why it is rejected. */
export function decideRegisterWrite(
  from: string,
  body: RegisterWrite,
  row: RegisterRow,
  key: Uint8Array,
): { readonly next: RegisterRow; readonly ops: readonly Op[] } | string {
  const put = (next: RegisterRow): Op => ({
    op: "put",
    key,
    value: registerRecord.encode({ ...next, reserved: 0 }),
  });
  if (body.kind === "register.swap") {
    const next = { ...row, head: body.next };
    return whySwapRejected(from, body, row) ?? { next, ops: [put(next)] };
  }
  const { size, root } = row.head ?? { size: 0, root: new Uint8Array(32) };
  if (body.epoch !== row.epoch) return `epoch ${body.epoch}, the register's is ${row.epoch}`;
  if (body.verifiedSize < size)
    return `${from} has verified ${body.verifiedSize}, the head's size is ${size}`;
  const next = { ...row, epoch: row.epoch + 1, primary: from };
  const { backupquorum } = body;
  const value = termRecord.encode({ epoch: next.epoch, primary: from, backupquorum, size, root });
  return { next, ops: [put(next), { op: "put", key: termKey(key, next.epoch), value }] };
}

/** Returns why a compare-and-swap of the signed head must be rejected, or null. */
function whySwapRejected(
  from: string,
  swap: RequestOf<"register.swap">,
  row: RegisterRow,
): string | null {
  const { expect, next } = swap;
  if (swap.epoch !== row.epoch || next.epoch !== row.epoch)
    return `epoch ${swap.epoch}, the register's is ${row.epoch}`;
  if (from !== row.primary) return `${from} asks, the primary is ${row.primary}`;
  if (row.head === null) {
    if (expect !== null) return `expects size ${expect.size}, there is no head`;
    return next.size === 0 ? null : `first head of size ${next.size}, expected 0`;
  }
  if (expect === null) return `expects no head, there is one of size ${row.head.size}`;
  if (expect.size !== row.head.size || !equalBytes(expect.root, row.head.root))
    return `expects size ${expect.size}, the head's is ${row.head.size}`;
  if (next.size < row.head.size) return `size ${next.size} is below the head's ${row.head.size}`;
  if (next.size === row.head.size && !equalBytes(next.root, row.head.root))
    return `another root for size ${next.size}`;
  return null;
}

export function registerReply(
  kind: "register.is" | "register.swapped" | "register.conflict",
  row: RegisterRow,
): Answer {
  return { kind, head: row.head, epoch: row.epoch, primary: row.primary };
}
