/**
 * etcd's Lock service, which some client libraries call instead of locking by themselves, and the
 * queue that it shares with elections. It makes the requests that `etcdctl lock` would: each contender
 * has the key `NAME/LEASE`, and the oldest key holds the lock.
 */
import { concatBytes, utf8 } from "../../base/bytes.ts";
import { type KeySpan, prefixSpan } from "../spans.ts";
import { type EtcdDelegate, revisionOf } from "./delegate.ts";
import { EtcdError, toEtcdError } from "./errors.ts";
import type { EtcdMessage } from "./proto.ts";
import { bigintField, bytesField, numberField } from "./requests.ts";

/** The TTL of the lease that is granted to a request without one. */
const TTL_SECONDS = 60;
const MOD_REVISION = 2;
const NO_PUT = 0;
const NEWEST = { sort_order: 2, sort_target: 2, limit: 1 };

/** The head of a lock's wait queue. `created` is the revision that created its key. */
export type LockHolderKey = {
  readonly header: unknown;
  readonly key: Uint8Array;
  readonly lease: bigint;
  readonly created: number;
};

export const lockQueueSpan = (request: EtcdMessage): KeySpan =>
  prefixSpan(concatBytes(bytesField(request["name"]), utf8("/")));

const read = (range: EtcdMessage): EtcdMessage => ({
  request_range: { sort_order: 0, sort_target: 0, keys_only: true, ...range },
});

/** Joins the lock queue with the request's `name`, `lease` and `value`, and waits to reach the front. */
export async function waitInLockQueue(
  request: EtcdMessage,
  delegate: EtcdDelegate,
): Promise<LockHolderKey> {
  const txn = async (...success: EtcdMessage[]) => {
    const answer = await delegate.call("txn", { success });
    const responses = answer["responses"] as { response_range?: { kvs: EtcdMessage[] } }[];
    return { answer, rows: responses.map((each) => each.response_range?.kvs[0]) };
  };
  const lease =
    bigintField(request["lease"]) ||
    bigintField((await delegate.call("grant", { TTL: TTL_SECONDS }))["ID"]);
  const queue = lockQueueSpan(request);
  const key = concatBytes(queue.key, utf8(lease.toString(16)));
  const put = { request_put: { key, lease, value: request["value"] } };
  const own = (await txn(put, read({ key }))).rows[1] as EtcdMessage;
  const created = numberField(own["create_revision"]);
  const modified = numberField(own["mod_revision"]);
  const older = { range_end: queue.end, max_create_revision: created - 1, ...NEWEST };
  let isWaiting = created === modified;
  const awaitFirstPlace = async (): Promise<LockHolderKey> => {
    for (;;) {
      const { answer, rows } = await txn(read({ key }), read({ key: queue.key, ...older }));
      if (numberField(rows[0]?.["create_revision"]) !== created)
        throw new EtcdError("conflict", "mutex: session is expired");
      if (rows[1] === undefined) return { header: answer["header"], key, lease, created };
      isWaiting = true;
      const deletes = { start_revision: revisionOf(answer) + 1, filters: [NO_PUT] };
      await delegate.awaitEvent([key, rows[1]["key"]].map((each) => ({ key: each, ...deletes })));
    }
  };
  try {
    return await delegate.withRetries(awaitFirstPlace);
  } catch (error) {
    // The waiter leaves the queue, unless the lease held the lock already or has asked again since.
    const compare = [{ key, target: MOD_REVISION, result: 0, mod_revision: modified }];
    const success = [{ request_delete_range: { key } }];
    if (isWaiting) await delegate.call("txn", { compare, success }).catch(toEtcdError);
    throw error;
  }
}

export async function acquireEtcdLock(
  request: EtcdMessage,
  delegate: EtcdDelegate,
): Promise<object> {
  const { header, key } = await waitInLockQueue(request, delegate);
  return { header, key };
}
