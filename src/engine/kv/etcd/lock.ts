/**
 * etcd's Lock service, which some client libraries call instead of locking by themselves. It makes
 * the requests that `etcdctl lock` would, with the caller's rights: each contender has the key
 * `NAME/LEASE`, and the oldest key holds the lock.
 */
import { concatBytes, utf8 } from "../../base/bytes.ts";
import { prefixSpan } from "../spans.ts";
import { EtcdError, toEtcdError } from "./errors.ts";
import type { Message } from "./proto.ts";
import { bigOf, bytesOf } from "./requests.ts";

/** Of the lease that a request without one gets. */
const TTL_SECONDS = 60;
const [MOD_REVISION, NO_PUT] = [2, 0];
const NEWEST = { sort_order: 2, sort_target: 2, limit: 1 };

/** The API, as the contender may use it. */
export type Contender = {
  call(name: "grant" | "txn", request: Message): Promise<object>;
  /** Resolves at the first event of these watches. Throws if the contender leaves. */
  awaitEvent(watches: readonly Message[]): Promise<void>;
};

type Row = { key: Uint8Array; create_revision: number; mod_revision: number };
type Answer = {
  header: { revision: number };
  responses: { response_range?: { kvs: Row[] } }[];
};

const read = (range: Message): Message => ({
  request_range: { sort_order: 0, sort_target: 0, ...range },
});

export async function lock(request: Message, contender: Contender): Promise<object> {
  const txn = async (...success: Message[]) => {
    const { header, responses } = (await contender.call("txn", { success })) as Answer;
    return { header, rows: responses.map((each) => each.response_range?.kvs[0]) };
  };
  const lease =
    bigOf(request["lease"]) ||
    bigOf(((await contender.call("grant", { TTL: TTL_SECONDS })) as Message)["ID"]);
  const prefix = prefixSpan(concatBytes(bytesOf(request["name"]), utf8("/")));
  const key = concatBytes(prefix.key, utf8(lease.toString(16)));
  const own = (await txn({ request_put: { key, lease } }, read({ key }))).rows[1] as Row;
  const older = { range_end: prefix.end, max_create_revision: own.create_revision - 1, ...NEWEST };
  let isWaiting = own.create_revision === own.mod_revision;
  try {
    for (;;) {
      const { header, rows } = await txn(read({ key }), read({ key: prefix.key, ...older }));
      if (rows[0]?.create_revision !== own.create_revision)
        throw new EtcdError("conflict", "mutex: session is expired");
      if (rows[1] === undefined) return { header, key };
      isWaiting = true;
      const deletes = { start_revision: header.revision + 1, filters: [NO_PUT] };
      await contender.awaitEvent([key, rows[1].key].map((each) => ({ key: each, ...deletes })));
    }
  } catch (error) {
    // It leaves the queue, unless the lease held the lock already or has asked again since.
    const compare = [{ key, target: MOD_REVISION, result: 0, mod_revision: own.mod_revision }];
    const success = [{ request_delete_range: { key } }];
    if (isWaiting) await contender.call("txn", { compare, success }).catch(toEtcdError);
    throw error;
  }
}
