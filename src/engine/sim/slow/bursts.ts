/**
 * Bursts of the largest requests that each service takes. A burst is more than a thin link carries
 * within the usual timeouts, and none of its requests may fail.
 */

import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { ENTRY_BYTES_MAX, encodeBundle } from "../../log/format/entry.ts";
import { LONG_WRITE_BLOCKS_MAX } from "../../volume/disk.ts";
import { KV_VALUE_BYTES_MAX } from "../../wire/paxos-messages.ts";
import { BLOCK_BYTES, DATA } from "../../wire/volume-messages.ts";
import { receiptOf } from "../log/adds.ts";
import { kvPutRequest } from "../paxos/clients.ts";
import type { PollWrite } from "../probes/client.ts";
import { outcomeText } from "../s3/replies.ts";
import { AttachedClient } from "../volume/attached.ts";
import { type IoRequest, sectorsOf } from "../volume/connection.ts";
import type { SlowCluster } from "./cluster.ts";

export type Burst = {
  readonly name: string;
  /** The size of the burst's data. */
  readonly bytes: number;
  /** How many links the burst's data must cross, if the client's node is not the leader, owner or primary. */
  readonly crossings: number;
  send(cluster: SlowCluster, via: NodeId): PollWrite[];
};

const PUT_COUNT = 16;
const SMALL_PUT_COUNT = 600;
const SMALL_PUT_BYTES = 200;
const WRITE_COUNT = 32;
const ADD_COUNT = 12;
const ENTRIES_PER_ADD = 16;
const UPLOAD_COUNT = 112;
const UPLOAD_BYTES = 256 * 1_024;

const stateOf = (isAnswered: boolean, isDone: boolean): ReturnType<PollWrite> =>
  isAnswered ? (isDone ? "acknowledged" : "failed") : "waiting";

function sendPuts(
  { paxos: { clients } }: SlowCluster,
  via: NodeId,
  count: number,
  bytes: number,
): PollWrite[] {
  return Array.from({ length: count }, (_, at) => {
    const value = new Uint8Array(bytes);
    value.set(clients.nextValue());
    const call = clients.ask(via, kvPutRequest(`burst/${at}`, value));
    return () => stateOf(call.state !== "waiting", call.body?.kind === "kv.written");
  });
}

function sendWrites({ volumes: { cluster }, volume }: SlowCluster, node: NodeId): PollWrite[] {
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

function sendUploads({ s3: { clients } }: SlowCluster, via: NodeId): PollWrite[] {
  return Array.from({ length: UPLOAD_COUNT }, (_, at) => {
    const key = `large/${at}`;
    const request = clients.put(via, key, UPLOAD_BYTES);
    return () =>
      stateOf(outcomeText(request) !== null, (clients.histories.byKey.get(key)?.version ?? 0) > 0);
  });
}

function sendAdds({ log }: SlowCluster, via: NodeId): PollWrite[] {
  return Array.from({ length: ADD_COUNT }, (_, add) => {
    const entries = Array.from({ length: ENTRIES_PER_ADD }, (_, at) =>
      utf8(`${add} ${at}`.padEnd(ENTRY_BYTES_MAX)),
    );
    const call = log.world.request(
      via,
      { kind: "add", bundle: encodeBundle(entries) },
      log.service,
    );
    return () => stateOf(call.state !== "waiting", receiptOf(call) !== null);
  });
}

export const LONG_WRITES: Burst = {
  name: "long writes",
  bytes: WRITE_COUNT * LONG_WRITE_BLOCKS_MAX * BLOCK_BYTES,
  crossings: 3,
  send: sendWrites,
};

export const BURSTS: readonly Burst[] = [
  {
    name: "large puts",
    bytes: PUT_COUNT * KV_VALUE_BYTES_MAX,
    crossings: 3,
    send: (cluster, via) => sendPuts(cluster, via, PUT_COUNT, KV_VALUE_BYTES_MAX),
  },
  LONG_WRITES,
  { name: "uploads", bytes: UPLOAD_COUNT * UPLOAD_BYTES, crossings: 3, send: sendUploads },
  {
    name: "large adds",
    bytes: ADD_COUNT * ENTRIES_PER_ADD * ENTRY_BYTES_MAX,
    crossings: 6,
    send: sendAdds,
  },
  {
    name: "small puts",
    bytes: SMALL_PUT_COUNT * SMALL_PUT_BYTES,
    crossings: 3,
    send: (cluster, via) => sendPuts(cluster, via, SMALL_PUT_COUNT, SMALL_PUT_BYTES),
  },
];
