/** Complete answers of a healthy node a, b or c, for tests that need a node but no process. `a` leads, and is the primary. */
import { METRICS } from "../../src/engine/http/metrics.ts";

type Json = Readonly<Record<string, unknown>>;

const isObject = (value: unknown): value is Json =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/** Objects are merged at every depth. A field that `changes` has as undefined is left out of the JSON. */
function merged(base: unknown, changes: unknown): unknown {
  if (!isObject(base) || !isObject(changes)) return changes;
  const changed = Object.entries(changes).map(([name, each]) => [name, merged(base[name], each)]);
  return { ...base, ...Object.fromEntries(changed) };
}

const MEMBERS = { a: ["primary"], b: ["secondary"], c: ["secondary"] };

/** The answer of `/status`. */
export function statusOf(id: string, changes: object = {}): Json {
  const merge = {
    ...{ currentSize: 5, signedSize: 5, positions: { b: 5, c: 5 }, latch: null, k: 1, size: 5 },
    ...{ standings: [], gate: null, notes: [], publish: [], witnesses: [], withheld: null },
    readCount: 0,
  };
  const status = {
    ...{ id, cluster: "c0ffee", version: "made up", pid: 1, run: "1", fingerprint: `c0ffee.${id}` },
    ...{ uptimeMs: 60_000, timeMs: Date.now(), ready: true, missing: [] },
    roles: id === "a" ? MEMBERS.a : MEMBERS.b,
    addresses: { log: "", nbd: null, etcd: null },
    members: Object.entries(MEMBERS).map(([id, roles]) => ({ id, roles, admin: "" })),
    log: {
      ...{ origin: "example.org/log", vkey: "", epoch: 1, primary: "a" },
      ...{ backupquorum: 1, storagequorum: 0, needsWitnesses: false },
      ...{ orderSize: 5, storedSize: 5, verifiedSize: 5, publishedSize: 5 },
      ...(id === "a" && { merge }),
    },
    paxos: {
      ...{ phase: id === "a" ? "leading" : "following", leader: "a", isSettledLeader: id === "a" },
      ...{ round: 1, first: 1, last: 9, applied: 9, isFull: false },
      ...{ silent: [], isMember: true, voteless: null, trim: null },
      ...{ members: Object.keys(MEMBERS), nonVoters: [], leaving: [], closingStorages: [] },
    },
    sync: {
      ...{ phase: "joined", synchronizing: false, floor: 0, provider: null, copy: null },
      ...{ provides: [], holds: [], explain: [] },
    },
    security: { certificateExpires: null, listen: { s3: null }, oldTokens: [], clientCaPorts: [] },
    descriptors: { limit: 65_536, clients: 0, clientsMax: 60_000 },
    secret: { id: "s", isAgreed: true, isWrong: false, unreadableKeys: 0 },
    ...{ damage: [], backup: null, disks: [], isFinalized: true, reserved: null, scrubAgesMs: {} },
    ...{ canTakeOver: false, knowsUnfinished: true, takesAttach: false, runsMerge: true },
  };
  return merged(status, changes) as Json;
}

/** `/metrics` with every gauge at 0. */
export const QUIET_METRICS = Object.values(METRICS)
  .map((name) => `${name} 0\n`)
  .join("");

export const s3StatusOf = (id: string, changes: object = {}): Json => ({
  ...{ id, url: null, gate: "off", isMaster: id === "a", transfers: 0, down: [] },
  ...{ away: [], isRefilling: false, lostChunks: 0, suspects: 0, copyCount: 3 },
  ...{ version: 9, buckets: 0, uploads: 0, underReplicated: 0 },
  ...{ isGcHeld: false, auditBacklog: 0, auditWaitsSinceMs: null },
  ...changes,
});

/** A volume with a clean mirror on each node. `mirrors` has the changes to those, by node. */
export const volumeOf = (
  name: string,
  changes: object = {},
  mirrors: Readonly<Record<string, object>> = {},
): Json => ({
  ...{ name, sizeBytes: 4_096, allocatedBytes: 0, epoch: 1, owner: "a", writeQuorum: 2 },
  ...{ state: "ok", answer: "applied", reason: null, clients: [] },
  ...{ exclusive: null, snapshotCount: 0, origin: null },
  window: { bytes: 0, bytesMax: 0, count: 0, notDurableBytes: 0 },
  counters: { transactions: 0, resent: 0, repaired: 0, resyncBytes: 0 },
  mirrors: Object.keys(MEMBERS).map((node) => ({
    ...{ id: node, node, state: "clean", dirtyBytes: 0, prefix: "1.0", pending: 0 },
    ...{ reason: null, isAttached: true, reads: 0, resync: null, ...mirrors[node] },
  })),
  ...changes,
});
