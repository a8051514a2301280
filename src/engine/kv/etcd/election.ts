/**
 * etcd's Election service. An election is a lock (lock.ts) whose keys have values, and its holder is
 * the leader. So these clients take part in the same elections as `etcdctl elect`.
 */
import { KvFault } from "../commands.ts";
import type { Credentials } from "./access.ts";
import { Delegate, revisionOf } from "./delegate.ts";
import type { Api, ApiStream, Outlet } from "./deps.ts";
import { EtcdError, toEtcdError } from "./errors.ts";
import { awaitTurn, queueOf } from "./lock.ts";
import { int64, type Message } from "./proto.ts";
import { bigOf, numberOf } from "./requests.ts";

const CREATE_REVISION = 1;
const OLDEST = { sort_order: 1, sort_target: 2, limit: 1 };

async function campaign(request: Message, delegate: Delegate): Promise<object> {
  const { header, key, lease, created } = await awaitTurn(request, delegate);
  return { header, leader: { name: request["name"], key, rev: created, lease: int64(lease) } };
}

async function proclaim(request: Message, delegate: Delegate): Promise<object> {
  const own = leaderIn(request);
  const { key, lease } = own;
  const put = { key, lease, value: request["value"], ignore_lease: bigOf(lease) === 0n };
  const { header, succeeded } = await whileLeader(own, { request_put: put }, delegate);
  if (succeeded !== true) throw new EtcdError("unknown", "election: not leader");
  return { header };
}

async function resign(request: Message, delegate: Delegate): Promise<object> {
  const own = leaderIn(request);
  const { header } = await whileLeader(
    own,
    { request_delete_range: { key: own["key"] } },
    delegate,
  );
  return { header };
}

async function leader(request: Message, delegate: Delegate): Promise<object> {
  const { header, kv } = await firstIn(request, 0, delegate);
  if (kv === undefined) throw new EtcdError("unknown", "election: no leader");
  return { header, kv };
}

export const ELECTION = { campaign, proclaim, resign, leader };

function leaderIn(request: Message): Message {
  if (request["leader"] == null) throw new EtcdError("unknown", '"leader" field must be provided');
  return request["leader"] as Message;
}

function whileLeader(own: Message, operation: Message, delegate: Delegate): Promise<Message> {
  // Revision 0 is replaced by -1, because 0 would match a key that does not exist.
  const created = numberOf(own["rev"]) || -1;
  const compare = [
    { key: own["key"], target: CREATE_REVISION, result: 0, create_revision: created },
  ];
  return delegate.call("txn", { compare, success: [operation] });
}

/** The leader's key at a revision that this node has seen, or at the newest if that is 0 or compacted. */
async function firstIn(
  request: Message,
  revision: number,
  delegate: Delegate,
): Promise<{ header: object; revision: number; kv: Message | undefined }> {
  const { key, end } = queueOf(request);
  const range = { key, range_end: end, revision, serializable: revision > 0, ...OLDEST };
  try {
    const answer = await delegate.call("range", range);
    const at = revision || revisionOf(answer);
    const header = { ...(answer["header"] as Message), revision: at };
    return { header, revision: at, kv: (answer["kvs"] as Message[])[0] };
  } catch (error) {
    if (!(error instanceof KvFault && error.fault === "compacted")) throw error;
    return firstIn(request, 0, delegate);
  }
}

/** Reports each leader, and each value that it proclaims. */
export function observe(api: Api, credentials: Credentials, outlet: Outlet): ApiStream {
  const closed = new AbortController();
  const delegate = new Delegate(api, credentials, closed);
  let wake = (): void => {};
  let isBegun = false;
  const follow = async (request: Message): Promise<void> => {
    const queue = queueOf(request);
    for (let next = 0, reported = 0; !closed.signal.aborted; ) {
      const { header, revision, kv } = await firstIn(request, next, delegate);
      if (kv !== undefined && (next > 0 || numberOf(kv["mod_revision"]) !== reported))
        outlet.send({ header, kv });
      reported = numberOf(kv?.["mod_revision"]);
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
