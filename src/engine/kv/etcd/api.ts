/**
 * Serves etcd's v3 API (docs/store.md) for both gRPC and JSON. This file checks the caller's rights and
 * translates requests. Their semantics are implemented in kv/.
 */

import { dataViewOf, utf8 } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import { mustBeKnown } from "../../http/local-users.ts";
import { batchHash } from "../../store/versions.ts";
import { TTL_SECONDS_MAX, TTL_SECONDS_MIN } from "../../wire/paxos-messages.ts";
import { expectKind } from "../api/routes.ts";
import {
  KvFault,
  type KvResult,
  mayGrowStore,
  type OperationResult,
  type TxnOperation,
} from "../commands.ts";
import { type KvCaller, mayAccess, mayPerform } from "../tokens.ts";
import { refuseWatch, type WatchStream } from "../watches.ts";
import { authenticateKv, callerNow, isApplicationToken, type KvCredentials } from "./access.ts";
import { EtcdDelegate } from "./delegate.ts";
import type { ApiDeps, ApiStream, ResponseSink } from "./deps.ts";
import { ELECTION_METHODS, observeElection } from "./election.ts";
import { type EtcdError, etcdError, noLeader, serverStopped, toEtcdError } from "./errors.ts";
import { EVERY_KEY } from "./hash.ts";
import { acquireEtcdLock } from "./lock.ts";
import { MAINTENANCE_METHODS } from "./maintenance.ts";
import { CallCounts } from "./metrics.ts";
import type { Encoding } from "./pieces.ts";
import { type EtcdMessage, type Int64, int64, type MethodName } from "./proto.ts";
import { deferredOpsIn, EtcdReads, type ReadClient } from "./reads.ts";
import { withEtcdLine } from "./request-lines.ts";
import {
  bigintField,
  numberField,
  parseEtcdDelete,
  parseEtcdPut,
  parseEtcdRange,
  parseEtcdTxn,
  parseEtcdWatch,
} from "./requests.ts";
import { encodeEvents, etcdResponseOf, watchResponses } from "./responses.ts";
import { decodeKvResult, type WaitingClient } from "./store.ts";

/** A write's result above this size is encoded on a worker thread. */
const SHORT_RESULT_BYTES = 128 * 1_024;
const [SERVING, NOT_SERVING] = [1, 2];

type Opened = {
  readonly credentials: KvCredentials;
  readonly outlet: ResponseSink;
  readonly needsLeader: boolean;
  caller: KvCaller | null;
};

type AdmittedCall = {
  readonly name: Exclude<MethodName, "watch" | "observe" | "health" | "authenticate">;
  readonly request: EtcdMessage;
  readonly credentials: KvCredentials;
  readonly caller: KvCaller;
};

export type StreamName = "watch" | "keepAlive" | "observe";
export const isStream = (name: MethodName): name is StreamName =>
  name === "watch" || name === "keepAlive" || name === "observe";

/** Hashes bytes to a 63-bit ID, since some clients store IDs as signed integers. */
const idOf = (bytes: Uint8Array): Int64 =>
  int64(dataViewOf(batchHash(bytes)).getBigUint64(0) >> 1n);
const denied = (): KvFault => new KvFault("denied");

export class EtcdApi {
  readonly deps: ApiDeps;
  readonly calls = new CallCounts();
  private readonly ids: { readonly cluster_id: Int64; readonly member_id: Int64 };
  private readonly reads: EtcdReads;
  private readonly streams = new Set<Opened>();

  constructor(deps: ApiDeps) {
    this.deps = deps;
    this.reads = new EtcdReads(deps.store, (revision) => this.header(revision));
    this.ids = { cluster_id: idOf(deps.clusterId), member_id: this.memberId(deps.self) };
  }

  /** Serves a unary call. A long response is returned already serialised, as an `EncodedResponse`. */
  async call(
    name: Exclude<MethodName, "watch" | "observe">,
    request: EtcdMessage,
    credentials: KvCredentials,
    client: WaitingClient,
    encoding: Encoding,
  ): Promise<object> {
    if (name === "health") return { status: this.deps.isReady() ? SERVING : NOT_SERVING };
    if (name === "authenticate") return this.authenticate(String(request["password"]));
    const caller = await this.admit(credentials);
    await this.deps.store.open();
    const call = { name, request, credentials, caller };
    return await withEtcdLine(this.deps.requests, call, () =>
      this.serve(call, { client, encoding }),
    );
  }

  private async serve(
    { name, request, credentials, caller }: AdmittedCall,
    reader: ReadClient,
  ): Promise<object> {
    const [{ store }, { client }] = [this.deps, reader];
    switch (name) {
      case "range": {
        const range = parseEtcdRange(request);
        if (!mayPerform(caller, range)) throw denied();
        if (request["serializable"] !== true) await store.catchUp();
        return this.reads.range(range, reader);
      }
      case "put":
        return this.perform(parseEtcdPut(request), caller, reader);
      case "delete":
      case "unlock":
        return this.perform(parseEtcdDelete(request), caller, reader);
      case "txn":
        return this.perform(parseEtcdTxn(request, this.deps.limits.txnOpsMax), caller, reader);
      case "compact": {
        if (!mayAccess(caller, EVERY_KEY, "write")) throw denied();
        const revision = numberField(request["revision"]);
        if (revision < 0) throw new KvFault("compacted");
        return this.headed(await store.command({ kind: "compact", revision }));
      }
      case "grant":
        return this.grant(bigintField(request["ID"]), numberField(request["TTL"]), caller);
      case "revoke":
        return this.revoke(bigintField(request["ID"]), caller);
      case "keepAlive":
        return (await this.renew([request], caller))[0] ?? {};
      case "timeToLive":
        return this.timeToLive(request, caller, reader);
      case "leases":
        await store.catchUp();
        return this.reads.leases(caller.name, reader);
      case "snapshot":
        if (!mayAccess(caller, EVERY_KEY, "read")) throw denied();
        await store.catchUp();
        return this.reads.snapshot(reader);
      case "lock":
        return acquireEtcdLock(request, new EtcdDelegate(this, credentials, client));
      case "campaign":
      case "proclaim":
      case "leader":
      case "resign":
        return ELECTION_METHODS[name](request, new EtcdDelegate(this, credentials, client));
      default:
        return MAINTENANCE_METHODS[name](this, { request, caller, client });
    }
  }

  /** Opens a streaming call. With `needsLeader`, the stream ends if this node loses contact with the leader. */
  stream(
    name: StreamName,
    credentials: KvCredentials,
    outlet: ResponseSink,
    needsLeader = false,
  ): ApiStream {
    if (name === "observe") return observeElection(this, credentials, outlet);
    const { store } = this.deps;
    const opened: Opened = { credentials, outlet, needsLeader, caller: null };
    this.streams.add(opened);
    const watches = store.watches.open({
      isFull: () => outlet.isFull(),
      encode: (events) => encodeEvents(events, outlet.encoding),
      send: (notice) => {
        if (this.isRevoked(opened)) return void outlet.fail(toEtcdError(denied()));
        for (const each of watchResponses(notice, this.header(notice.revision), outlet.encoding))
          outlet.send(each);
      },
    });
    return {
      receive: async (requests) => {
        opened.caller ??= await this.admit(credentials);
        const { caller } = opened;
        await store.open();
        if (this.hasLostAccess(opened)) throw denied();
        if (name === "keepAlive")
          for (const response of await this.renew(requests, caller)) outlet.send(response);
        else
          for (const request of requests)
            if (this.streams.has(opened)) this.watch(watches, request, caller);
      },
      resume: () => {
        store.watches.resume(watches);
        store.wake();
      },
      close: () => {
        this.streams.delete(opened);
        store.watches.close(watches);
      },
    };
  }

  /** Whether to reject clients that require a leader. During an ordinary election they wait instead. */
  lacksLeader(): boolean {
    return this.deps.isCutOff() && this.deps.facts().leader === null;
  }

  /** Ends the streams that cannot be served, whose token was revoked, or that need a leader and have none. */
  checkStreams(): void {
    if (!this.deps.canServe()) return void this.failStreams(serverStopped());
    const isCutOff = this.deps.isCutOff();
    for (const opened of this.streams) {
      const { outlet, needsLeader } = opened;
      if (isCutOff && needsLeader) outlet.fail(noLeader());
      else if (this.hasLostAccess(opened)) outlet.fail(toEtcdError(denied()));
    }
  }

  /** Whether a new stream with the same credentials would be refused now. */
  private hasLostAccess(opened: Opened): boolean {
    if (opened.caller?.grants !== null) return this.isRevoked(opened);
    return callerNow(opened.credentials, this.deps.access, this.deps.store)?.grants !== null;
  }

  /** Whether an application's token has been revoked. This is cheap enough to ask before each event. */
  private isRevoked({ caller }: Opened): boolean {
    return caller !== null && !this.deps.store.isCurrent(caller);
  }

  failStreams(error: EtcdError): void {
    for (const { outlet } of this.streams) outlet.fail(error);
  }

  private async admit(credentials: KvCredentials): Promise<KvCaller> {
    const caller = await authenticateKv(credentials, this.deps.access, this.deps.store);
    if (caller !== null) return caller;
    if (credentials.secret !== null) throw etcdError("unauthenticated", "invalid auth token");
    if (this.deps.access.token === null) mustBeKnown(credentials);
    if (credentials.certificateName !== null) throw denied();
    throw etcdError("stranger", "user name is empty");
  }

  /** Checks a password and returns it as the auth token, which thus works on every node and never expires. */
  private async authenticate(secret: string): Promise<object> {
    const { access, store } = this.deps;
    if (access.token === null && !isApplicationToken(secret))
      throw etcdError("conflict", "authentication is not enabled");
    const credentials = { secret, certificateName: null, stranger: null };
    if ((await authenticateKv(credentials, access, store)) === null)
      throw etcdError("stranger", "authentication failed, invalid user ID or password");
    return { header: this.header(), token: secret };
  }

  private async perform(
    operation: TxnOperation,
    caller: KvCaller,
    reader: ReadClient,
  ): Promise<object> {
    if (!mayPerform(caller, operation)) throw denied();
    const { store } = this.deps;
    const answer = await store.send(operation, caller.name);
    if (answer.kind === "refused") store.wasOutOfSpace ||= answer.code === "STORE_FULL";
    else if (store.wasOutOfSpace && mayGrowStore(operation)) store.wasOutOfSpace = false;
    const result = decodeKvResult(answer) as OperationResult;
    reader.client.onPerformed?.(result.revision);
    const postponed = deferredOpsIn(operation, result);
    const { body } = expectKind(answer, "kv.done");
    if (postponed.length === 0 && body.length <= SHORT_RESULT_BYTES)
      return etcdResponseOf(result, this.header(result.revision));
    return this.reads.result(operation, body, postponed, reader);
  }

  private async grant(wanted: bigint, ttl: number, caller: KvCaller): Promise<object> {
    if (ttl > TTL_SECONDS_MAX) throw etcdError("range", "too large lease TTL");
    if (caller.grants?.some(({ mayWrite }) => mayWrite) === false) throw denied();
    const id = wanted === 0n ? this.deps.store.deps.randomId() : wanted;
    const ttlSeconds = Math.max(ttl, TTL_SECONDS_MIN);
    const result = await this.deps.store.command({ kind: "grant", id, ttlSeconds }, caller.name);
    return { ...this.headed(result), ID: int64(id), TTL: ttlSeconds };
  }

  /** Revokes a lease. Very many keys take several commands, and the leader may finish the job in between. */
  private async revoke(id: bigint, { name }: KvCaller): Promise<object> {
    const { store } = this.deps;
    let result = await store.command({ kind: "revoke", id }, name);
    while (result.kind === "done" && result.more)
      result = await store.command({ kind: "revoke", id }, name).catch((error: unknown) => {
        if (!(error instanceof KvFault)) throw error;
        return { kind: "done", revision: store.state()?.revision ?? 0, more: false };
      });
    return this.headed(result);
  }

  private async renew(requests: readonly EtcdMessage[], caller: KvCaller): Promise<EtcdMessage[]> {
    const ids = requests.map((request) => bigintField(request["ID"]));
    const answers: EtcdMessage[] = [];
    while (ids.length > 0) {
      const result = await this.deps.store.command({ kind: "renew", ids: [...ids] }, caller.name);
      invariant(result.kind === "renewed", "a renewal is answered with times");
      const header = this.header(result.revision);
      for (const [at, id] of ids.splice(0, result.ttlsSeconds.length).entries())
        answers.push({ header, ID: int64(id), TTL: result.ttlsSeconds[at] });
    }
    return answers;
  }

  private async timeToLive(
    request: EtcdMessage,
    caller: KvCaller,
    reader: ReadClient,
  ): Promise<object> {
    const { store } = this.deps;
    const id = bigintField(request["ID"]);
    const result = await store.command({ kind: "time-to-live", id, wantsKeys: false }, caller.name);
    invariant(result.kind === "lease", "a question about a lease is answered with one");
    const { revision, ttlSeconds, leftSeconds } = result;
    const times = { TTL: ttlSeconds === 0 ? -1 : leftSeconds, grantedTTL: ttlSeconds };
    if (request["keys"] !== true || ttlSeconds === 0)
      return { header: this.header(revision), ID: int64(id), ...times };
    await store.catchUp();
    return this.reads.leaseKeys(id, times, caller, reader);
  }

  private watch(stream: WatchStream, request: EtcdMessage, caller: KvCaller): void {
    const { store } = this.deps;
    const { watches } = store;
    const revision = store.atNewest(({ state }) => state.revision);
    const [create, cancel] = [request["create_request"], request["cancel_request"]];
    if (create != null) {
      const request = parseEtcdWatch(create as EtcdMessage);
      if (request.fromRevision < 0)
        refuseWatch(stream, toEtcdError(new KvFault("compacted")).message, revision);
      else if (mayAccess(caller, request, "read")) watches.create(stream, request, revision);
      else refuseWatch(stream, toEtcdError(denied()).message, revision);
    } else if (cancel != null)
      watches.cancel(stream, bigintField((cancel as EtcdMessage)["watch_id"]), revision);
    else if (request["progress_request"] != null) watches.requestProgress(stream, revision);
    store.wake();
  }

  memberId(name: string): Int64 {
    return idOf(utf8(`${this.deps.clusterId.toHex()}/${name}`));
  }

  header(revision = this.deps.store.state()?.revision ?? 0): object {
    const { cluster_id, member_id } = this.ids;
    return { cluster_id, member_id, revision, raft_term: this.deps.facts().term };
  }

  private headed(result: KvResult): object {
    return { header: this.header("revision" in result ? result.revision : 0) };
  }
}
