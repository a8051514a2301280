/**
 * etcd's Election service. An election is a lock (lock.ts) whose keys have values, and its holder is
 * the leader. So these clients take part in the same elections as `etcdctl elect`.
 */
import { KvFault } from "../commands.ts";
import type { KvCredentials } from "./access.ts";
import { EtcdDelegate, revisionOf } from "./delegate.ts";
import type { ApiStream, EtcdService, ResponseSink } from "./deps.ts";
import { EtcdError, toEtcdError } from "./errors.ts";
import { lockQueueSpan, waitInLockQueue } from "./lock.ts";
import { type EtcdMessage, int64 } from "./proto.ts";
import { bigintField, numberField } from "./requests.ts";

const CREATE_REVISION = 1;
const OLDEST = { sort_order: 1, sort_target: 2, limit: 1 };

async function campaign(request: EtcdMessage, delegate: EtcdDelegate): Promise<object> {
  const { header, key, lease, created } = await waitInLockQueue(request, delegate);
  return { header, leader: { name: request["name"], key, rev: created, lease: int64(lease) } };
}

async function proclaim(request: EtcdMessage, delegate: EtcdDelegate): Promise<object> {
  const own = leaderIn(request);
  const { key, lease } = own;
  const put = { key, lease, value: request["value"], ignore_lease: bigintField(lease) === 0n };
  const { header, succeeded } = await whileLeader(own, { request_put: put }, delegate);
  if (succeeded !== true) throw new EtcdError("unknown", "election: not leader");
  return { header };
}

async function resign(request: EtcdMessage, delegate: EtcdDelegate): Promise<object> {
  const own = leaderIn(request);
  const { header } = await whileLeader(
    own,
    { request_delete_range: { key: own["key"] } },
    delegate,
  );
  return { header };
}

async function leader(request: EtcdMessage, delegate: EtcdDelegate): Promise<object> {
  const { header, kv } = await firstIn(request, 0, delegate);
  if (kv === undefined) throw new EtcdError("unknown", "election: no leader");
  return { header, kv };
}

export const ELECTION_METHODS = { campaign, proclaim, resign, leader };

function leaderIn(request: EtcdMessage): EtcdMessage {
  if (request["leader"] == null) throw new EtcdError("unknown", '"leader" field must be provided');
  return request["leader"] as EtcdMessage;
}

function whileLeader(
  own: EtcdMessage,
  operation: EtcdMessage,
  delegate: EtcdDelegate,
): Promise<EtcdMessage> {
  // Revision 0 is replaced by -1, because 0 would match a key that does not exist.
  const created = numberField(own["rev"]) || -1;
  const compare = [
    { key: own["key"], target: CREATE_REVISION, result: 0, create_revision: created },
  ];
  return delegate.call("txn", { compare, success: [operation] });
}

/** Reads the election leader's key at `revision`, or at the newest revision if that is 0 or compacted. */
async function firstIn(
  request: EtcdMessage,
  revision: number,
  delegate: EtcdDelegate,
): Promise<{ header: object; revision: number; kv: EtcdMessage | undefined }> {
  const { key, end } = lockQueueSpan(request);
  const range = { key, range_end: end, revision, serializable: revision > 0, ...OLDEST };
  try {
    const answer = await delegate.call("range", range);
    const at = revision || revisionOf(answer);
    const header = { ...(answer["header"] as EtcdMessage), revision: at };
    return { header, revision: at, kv: (answer["kvs"] as EtcdMessage[])[0] };
  } catch (error) {
    if (!(error instanceof KvFault && error.fault === "compacted")) throw error;
    return firstIn(request, 0, delegate);
  }
}

/** Serves etcd's `Observe` call: streams each leader of an election, and each value that it proclaims. */
export function observeElection(
  api: EtcdService,
  credentials: KvCredentials,
  outlet: ResponseSink,
): ApiStream {
  const closed = new AbortController();
  const delegate = new EtcdDelegate(api, credentials, closed);
  let wake = (): void => {};
  let isBegun = false;
  const follow = async (request: EtcdMessage): Promise<void> => {
    const queue = lockQueueSpan(request);
    for (let next = 0, reported = 0; !closed.signal.aborted;) {
      const { header, revision, kv } = await firstIn(request, next, delegate);
      if (kv !== undefined && (next > 0 || numberField(kv["mod_revision"]) !== reported))
        outlet.send({ header, kv });
      reported = numberField(kv?.["mod_revision"]);
      while (outlet.isFull() && !closed.signal.aborted)
        await new Promise<void>((resolve) => {
          wake = resolve;
        });
      const keys = kv === undefined ? { key: queue.key, range_end: queue.end } : { key: kv["key"] };
      next = await delegate.awaitEvent([{ ...keys, start_revision: revision + 1 }]);
    }
  };
  return {
    receive: async ([request = {}]) => {
      if (!isBegun) follow(request).catch((error: unknown) => outlet.fail(toEtcdError(error)));
      isBegun = true;
    },
    resume: () => wake(),
    close: () => {
      closed.abort();
      wake();
    },
  };
}
