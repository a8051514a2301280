/**
 * Bursts of the largest requests that each service takes. A burst is more than a thin link carries
 * within the usual timeouts, and none of its requests may fail.
 */
import type { NodeId } from "../../base/ids.ts";
import { LONG_WRITE_BLOCKS_MAX } from "../../volume/disk.ts";
import { KV_VALUE_BYTES_MAX } from "../../wire/paxos-messages.ts";
import { BLOCK_BYTES, DATA } from "../../wire/volume-messages.ts";
import { put } from "../paxos/clients.ts";
import type { Attempt } from "../rehearse/client.ts";
import { outcomeOf } from "../s3/clients.ts";
import { AttachedClient } from "../volume/attached.ts";
import { type IoRequest, sectorsOf } from "../volume/connection.ts";
import type { SlowCluster } from "./cluster.ts";

export type Burst = {
  readonly name: string;
  /** The size of its data. */
  readonly bytes: number;
  send(cluster: SlowCluster, via: NodeId): Attempt[];
};

const PUT_COUNT = 16;
const WRITE_COUNT = 32;
const UPLOAD_COUNT = 112;
const UPLOAD_BYTES = 256 * 1_024;

const stateOf = (isAnswered: boolean, isDone: boolean): ReturnType<Attempt> =>
  isAnswered ? (isDone ? "acknowledged" : "failed") : "waiting";

function sendPuts({ paxos: { clients } }: SlowCluster, via: NodeId): Attempt[] {
  return Array.from({ length: PUT_COUNT }, (_, at) => {
    const value = new Uint8Array(KV_VALUE_BYTES_MAX);
    value.set(clients.nextValue());
    const call = clients.ask(via, put(`large/${at}`, value));
    return () => stateOf(call.state !== "waiting", call.body?.kind === "kv.written");
  });
}

function sendWrites({ volumes: { cluster }, volume }: SlowCluster, node: NodeId): Attempt[] {
  const { map, history } = volume;
  const keepsAnswered = (): boolean => false;
  const client = new AttachedClient({ id: "burst", cluster, history, map, node, keepsAnswered });
  const count = LONG_WRITE_BLOCKS_MAX;
  return Array.from({ length: WRITE_COUNT }, (_, at) => {
    const sectors = sectorsOf({ first: at * count, count });
    const isFua = at === WRITE_COUNT - 1;
    const request: IoRequest = { kind: "write", content: DATA, sectors, value: at + 1, isFua };
    const io = client.submit(request);
    return () => stateOf(io.outcome !== null, io.outcome?.error === null);
  });
}

function sendUploads({ s3: { clients } }: SlowCluster, via: NodeId): Attempt[] {
  return Array.from({ length: UPLOAD_COUNT }, (_, at) => {
    const key = `large/${at}`;
    const asked = clients.put(via, key, UPLOAD_BYTES);
    return () => stateOf(outcomeOf(asked) !== null, (clients.histories.get(key)?.stamp ?? 0) > 0);
  });
}

export const BURSTS: readonly Burst[] = [
  { name: "large puts", bytes: PUT_COUNT * KV_VALUE_BYTES_MAX, send: sendPuts },
  {
    name: "long writes",
    bytes: WRITE_COUNT * LONG_WRITE_BLOCKS_MAX * BLOCK_BYTES,
    send: sendWrites,
  },
  { name: "uploads", bytes: UPLOAD_COUNT * UPLOAD_BYTES, send: sendUploads },
];
