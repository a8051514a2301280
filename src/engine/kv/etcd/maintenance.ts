/**
 * The parts of etcd's Cluster and Maintenance services that apply to Cairn. Each reports on the local
 * node.
 */
import { KvFault } from "../commands.ts";
import type { KvCaller } from "../tokens.ts";
import type { EtcdService } from "./deps.ts";
import { EtcdError } from "./errors.ts";
import { hashKvRead } from "./hash.ts";
import type { EtcdMessage } from "./proto.ts";
import { numberField } from "./requests.ts";
import type { WaitingClient } from "./store.ts";

/**
 * The etcd version reported to clients, which choose features by it. kubeadm refuses one below 3.5.24,
 * and the Go client 3.7 can be set to refuse one below 3.6. The only feature that kube-apiserver infers
 * from it is progress on request.
 */
export const ETCD_VERSIONS = { etcdserver: "3.6.0", etcdcluster: "3.6.0" };
const GET = 0;
const ACTIVATE = 1;
const NO_SPACE = 1;

type MaintenanceCall = {
  readonly request: EtcdMessage;
  readonly caller: KvCaller;
  readonly client: WaitingClient;
};

function mustBeAdministrator({ grants }: KvCaller): void {
  if (grants !== null) throw new KvFault("denied");
}

async function members(api: EtcdService): Promise<object> {
  const all = (await api.deps.members()).map(({ name, peer, url, votes }) => ({
    ID: api.memberId(name),
    name,
    peerURLs: [`cairn://${peer}`],
    clientURLs: url === "" ? [] : [url],
    isLearner: !votes,
  }));
  return { header: api.header(0), members: all };
}

function status(api: EtcdService): object {
  const { leader, term, version, isLearner } = api.deps.facts();
  const { fileBytes, liveBytes, roomBytes } = api.deps.storeBytes();
  return {
    header: api.header(),
    version: ETCD_VERSIONS.etcdserver,
    dbSize: fileBytes,
    dbSizeInUse: liveBytes,
    dbSizeQuota: Math.max(fileBytes, liveBytes + roomBytes),
    isLearner,
    leader: leader === null ? 0 : api.memberId(leader),
    raftIndex: version,
    raftAppliedIndex: version,
    raftTerm: term,
  };
}

/** The only alarm is a full disk. It ends by itself, so there is never one to disarm. */
function alarm(api: EtcdService, { request }: MaintenanceCall): object {
  if (request["action"] === ACTIVATE)
    throw new EtcdError("unimplemented", "Cairn raises no alarms on request");
  const { store, isFull } = api.deps;
  if (request["action"] !== GET) store.wasOutOfSpace = false;
  const isRaised = request["action"] === GET && (store.wasOutOfSpace || isFull());
  const alarms = isRaised ? [{ memberID: api.memberId(api.deps.self), alarm: NO_SPACE }] : [];
  return { header: api.header(), alarms };
}

async function hashKv(
  api: EtcdService,
  { request, caller, client }: MaintenanceCall,
): Promise<object> {
  mustBeAdministrator(caller);
  const { store } = api.deps;
  const requested = Math.max(0, numberField(request["revision"]));
  await store.catchUp();
  const { result } = await store.readBuffered(hashKvRead, { revision: requested }, client);
  if (typeof result === "string") throw new KvFault(result);
  const { hash, revision, compacted } = result;
  return {
    header: api.header(revision),
    hash,
    compact_revision: compacted || -1,
    hash_revision: requested || revision,
  };
}

async function defragment(api: EtcdService, { caller }: MaintenanceCall): Promise<object> {
  mustBeAdministrator(caller);
  await api.deps.defragment();
  return { header: api.header() };
}

export const MAINTENANCE_METHODS = { members, status, alarm, hashKv, defragment };
