/**
 * The writes that verbs have sent to the store, so that `outcome` can tell what became of each key.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import { type KvCommand, kvResultCodec } from "../../kv/commands.ts";
import type { RequestOf } from "../../wire/messages.ts";
import type { PaxosCall } from "../paxos/world.ts";
import type { KeyWrite } from "../world/write-fates.ts";

export type KeyRequest = RequestOf<"kv.put" | "kv.delete"> | KvCommand;

type Sent = Pick<KeyWrite, "content"> & {
  readonly key: string;
  /** The key's lease, or 0. */
  readonly lease: bigint;
  readonly call: PaxosCall;
  /** The first version that the write can have. */
  readonly nextVersion: number;
};

type Operation = { readonly key: Uint8Array; readonly value?: Uint8Array; readonly lease?: bigint };

function operationsOf(body: KeyRequest): Operation[] {
  if (body.kind === "kv.put" || body.kind === "kv.delete") return [body];
  if (body.kind === "put-for") return [{ ...body, lease: body.id }];
  if (body.kind !== "txn") return [];
  return body.success.flatMap((each) =>
    each.kind === "put" || each.kind === "delete" ? each : [],
  );
}

/** A version that is not after the write's own, or null if its client got no ok. */
function versionOf({ call: { body }, nextVersion }: Sent): number | null {
  if (body?.kind === "kv.written") return body.version;
  if (body?.kind !== "kv.done") return null;
  const result = kvResultCodec.decode(body.body);
  return result.kind === "failed" || (result.kind === "txn" && !result.succeeded)
    ? null
    : nextVersion;
}

export class WrittenKeys {
  private readonly sent: Sent[] = [];

  /** The earliest time at which each lease may end. */
  private readonly leaseEndsMs = new Map<bigint, number>();

  /** Records a request that was sent at `nowMs`, when `version` was the newest. */
  record(body: KeyRequest, call: PaxosCall, version: number, nowMs: number): void {
    if (body.kind === "revoke") this.leaseEndsMs.set(body.id, nowMs);
    if (body.kind === "grant" || body.kind === "put-for")
      this.leaseEndsMs.getOrInsert(body.id, nowMs + 1_000 * body.ttlSeconds);
    for (const { key, value, lease = 0n } of operationsOf(body))
      this.sent.push({
        key: fromUtf8(key),
        content: value?.toHex() ?? null,
        lease,
        call,
        nextVersion: version + 1,
      });
  }

  /** The writes of each key, in the order in which they were sent. */
  byKey(nowMs: number): Map<string, KeyWrite[]> {
    const writes = this.sent.map((sent) => ({
      ...sent,
      version: versionOf(sent),
      isOpen: sent.call.state === "waiting",
      mayExpire: sent.lease !== 0n && nowMs >= (this.leaseEndsMs.get(sent.lease) ?? 0),
    }));
    return Map.groupBy(writes, ({ key }) => key);
  }
}
