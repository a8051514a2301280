/**
 * Makes calls and watches on a client's behalf and with its rights, for the services that are built
 * on them: locks and elections.
 */
import { joinBytes } from "../../base/bytes.ts";
import type { KvCredentials } from "./access.ts";
import type { EtcdService } from "./deps.ts";
import { etcdError, toEtcdError, tooBusy } from "./errors.ts";
import { EncodedResponse } from "./pieces.ts";
import { ETCD_METHODS, type EtcdMessage, type MethodName } from "./proto.ts";
import { numberField } from "./requests.ts";
import type { WaitingClient } from "./store.ts";

const PREFIX_BYTES = 5;

export const revisionOf = (response: EtcdMessage): number =>
  numberField((response["header"] as EtcdMessage)["revision"]);

async function decoded(name: MethodName, response: object): Promise<EtcdMessage> {
  if (!(response instanceof EncodedResponse)) return response as EtcdMessage;
  const bytes = joinBytes([...response.parts, ...(await Array.fromAsync(response.rest ?? []))]);
  return ETCD_METHODS[name].decodeResponse(bytes.subarray(PREFIX_BYTES));
}

export class EtcdDelegate {
  private readonly api: EtcdService;
  private readonly credentials: KvCredentials;
  private readonly client: WaitingClient;

  constructor(api: EtcdService, credentials: KvCredentials, client: WaitingClient) {
    this.api = api;
    this.credentials = credentials;
    this.client = client;
  }

  async call(name: "grant" | "range" | "txn", request: EtcdMessage): Promise<EtcdMessage> {
    const { api, credentials, client } = this;
    return decoded(name, await api.call(name, request, credentials, client, "protobuf"));
  }

  /** Repeats reads until this node can serve them again, unless the client leaves first. */
  async withRetries<T>(reads: () => Promise<T>): Promise<T> {
    const { signal } = this.client;
    for (;;)
      try {
        return await reads();
      } catch (error) {
        const mayPass = toEtcdError(error).code === "NOT_READY" && !signal.aborted;
        if (!mayPass || !(await this.api.deps.mayRecover(signal))) throw error;
      }
  }

  /**
   * Resolves to the revision of the first event of these watches, or to 0 if a compaction may have
   * hidden it. Throws if the client leaves, or this node is cut off.
   */
  async awaitEvent(watches: readonly EtcdMessage[]): Promise<number> {
    const { signal } = this.client;
    const { promise, resolve, reject } = Promise.withResolvers<object>();
    const send = (response: EtcdMessage): void => {
      if (response["created"] !== true) resolve(response);
      else if (response["canceled"] === true) reject(tooBusy());
    };
    const leave = (): void => reject(etcdError("unavailable", "request cancelled"));
    const outlet = { encoding: "protobuf", send, fail: reject, isFull: () => false } as const;
    const stream = this.api.stream("watch", this.credentials, outlet, true);
    signal.addEventListener("abort", leave);
    if (signal.aborted) leave();
    stream.receive(watches.map((each) => ({ create_request: each }))).catch(reject);
    try {
      const { events } = (await decoded("watch", await promise)) as {
        events?: { kv: EtcdMessage }[];
      };
      return numberField(events?.[0]?.kv["mod_revision"]);
    } finally {
      signal.removeEventListener("abort", leave);
      stream.close();
    }
  }
}
