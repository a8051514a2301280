/** The clients of the store: one of the admin port, and one of etcd's API with a watch and leases. */
import { deepStrictEqual } from "node:assert";
import { KEYS, KvClient, pick } from "../../interop/kv-history.ts";
import { b64, Client, type Json, text } from "../../kv/etcd/client.ts";
import { type LabNode, lab, NODES, variable } from "../lab.ts";
import { type History, inTime, type LoadClient, REQUEST_MS, Unserved, unserved } from "./client.ts";

/** These are gRPC's DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED and UNAVAILABLE. */
const RETRY_CODES = [4, 8, 14];
/** A lease outlasts the two requests that grant and use it. */
const LEASE_SECONDS = (2 * REQUEST_MS) / 1_000;
const LEASE_EVERY = 10;
const RECONNECT_EVERY = 30;

export function kvClient(via: LabNode, history: History): LoadClient {
  const client = new KvClient(NODES.indexOf(via), history.operations, (path, init) =>
    lab.admin(via, path, { ...init, signal: AbortSignal.timeout(REQUEST_MS) }),
  );
  const mustServe = (failure: string | null): void => {
    if (failure !== null) throw new Unserved(failure);
  };
  return {
    async round() {
      const failure = await client.change(KEYS[pick(KEYS.length)]!);
      // A node that cannot write is the one whose reads might be stale.
      mustServe((await client.get(KEYS[pick(KEYS.length)]!)) ?? failure);
    },
    async readAll() {
      for (const key of KEYS) mustServe(await client.get(key));
    },
  };
}

export function etcdClient(via: LabNode, history: History): LoadClient {
  const client = new Client(`https://${lab.address(via, "etcd")}`, {
    token: variable("CAIRN_TOKEN"),
  });
  const keys = KEYS.map((key) => `etcd-${key}`);
  const close = (): void => client[Symbol.dispose]();

  async function call(...request: Parameters<Client["call"]>): Promise<Json> {
    const answer = await inTime(client.call(...request));
    if (!("code" in answer)) return answer;
    const failure = `${request[0]}: ${JSON.stringify(answer)}`;
    throw RETRY_CODES.includes(answer["code"]) ? new Unserved(failure) : new Error(failure);
  }

  const read = (key: string): Promise<void> =>
    history.read(async () => {
      const { kvs } = await call("range", { key: b64(key) });
      return new Map([[key, kvs === undefined ? null : Buffer.from(kvs[0].value, "base64")]]);
    });

  async function mustBeWatched(key: string, value: string, revision: string): Promise<void> {
    const stream = client
      .stream("watch")
      .send({ create_request: { key: b64(key), start_revision: revision } });
    const { events } = await inTime(stream.until((answer) => answer["events"]))
      .catch(unserved)
      .finally(() => stream.raw.destroy());
    deepStrictEqual([events[0].kv.mod_revision, text(events[0].kv.value)], [revision, value]);
  }

  return {
    async round() {
      const [key, value] = [keys[pick(keys.length)]!, crypto.randomUUID()];
      let revision = "";
      await history.write(new Map([[key, Buffer.from(value)]]), async () => {
        revision = (await call("put", { key: b64(key), value: b64(value) }))["header"].revision;
      });
      await mustBeWatched(key, value, revision);
      await read(keys[pick(keys.length)]!);
      if (pick(LEASE_EVERY) === 0) {
        const { ID } = await call("grant", { TTL: LEASE_SECONDS });
        await call("put", { key: b64(`leased-${ID}`), lease: ID });
      }
      if (pick(RECONNECT_EVERY) === 0) close();
    },
    async readAll() {
      for (const key of keys) await read(key);
    },
    close,
  };
}
