/**
 * The table of key prefixes, which maps a raw key to the module that wrote it. Keys in the `log`
 * database start with the log's 8-byte ID and then a one-byte tag from here, so each log is one key
 * range.
 */
import { concatBytes, keySuccessor, u64be, utf8, writeU64be } from "../base/bytes.ts";
import type { LogId } from "../base/ids.ts";
import { KEY_BYTES_MAX } from "./limits.ts";

const tagBytes = new Map<string, Uint8Array>();

function key(log: LogId, tag: string, ...rest: readonly Uint8Array[]): Uint8Array {
  const bytes = tagBytes.get(tag) ?? utf8(tag);
  tagBytes.set(tag, bytes);
  return concatBytes(log, bytes, ...rest);
}

/**
 * The `log` database (docs/design/storage.md). Numbers are 8 bytes, big-endian, so they sort
 * numerically.
 */
export const logKeys = {
  /** The key of up to 256 leaf hashes in log order, which are also a level-0 tile of the Merkle tree. */
  order: (log: LogId, tile: number) => key(log, "o", u64be(tile)),
  /** The key of a Merkle tile above level 0, which holds only the hashes of complete subtrees. */
  tile: (log: LogId, level: number, n: number) => key(log, "t", Uint8Array.of(level), u64be(n)),
  /** A full bundle of 256 entries. */
  bundle: (log: LogId, n: number) => key(log, "b", u64be(n)),
  /** Single entries after the last full bundle: at most 255. */
  tail: (log: LogId, index: number) => key(log, "a", u64be(index)),
  /** The key of the Merkle tree's size, root and right-edge hashes: all that appending needs. */
  edge: (log: LogId) => key(log, "e"),
  /** The sizes of this node's copy of the log (ordered and stored), and its proven size and root. */
  copy: (log: LogId) => key(log, "y"),
  /** The key of the epoch and primary that this node promised to follow, and of the quorum settings it was sent. */
  fence: (log: LogId) => key(log, "f"),
  /** The keys of the largest tree heads that this node published and cosigned, each with its signed checkpoint. */
  published: (log: LogId) => key(log, "p"),
  cosigned: (log: LogId) => key(log, "g"),
  /** The key of the tree head that this node published at a given log size. */
  head: (log: LogId, size: number) => key(log, "h", u64be(size)),
  /** The tree head that the signer is about to sign. */
  stage: (log: LogId) => key(log, "s"),
  /** The key that records the signer's passed rollback check: for which daemon process, and against which size. */
  gate: (log: LogId) => key(log, "k"),
  /** The key of the position up to which the sequencer has read one storage node's queue. */
  cursor: (log: LogId, storage: string) => key(log, "c", utf8(storage)),
  /** The key of the storage nodes' sequence numbers that the log includes at a given size. */
  covered: (log: LogId, size: number) => key(log, "v", u64be(size)),
  /** Storage role: entries by arrival, packed by accepted batch under their first sequence number. */
  pending: (log: LogId, seq: number) => key(log, "q", u64be(seq)),
  /** Storage role: a bundle that is kept for another storage node, by arrival. */
  spare: (log: LogId, number: number) => key(log, "w", u64be(number)),
  /** Storage role: a receipt batch, by its first sequence number. */
  receipt: (log: LogId, batch: number) => key(log, "r", u64be(batch)),
  /** Storage role: the key of its disk's ID, its next sequence number, and the number up to which all is signed. */
  storage: (log: LogId) => key(log, "n"),
  /** Hash index: space `i` maps leaf hashes to log indexes, `j` to storage sequence numbers. */
  index: (log: LogId, space: "i" | "j", rest: Uint8Array) => key(log, space, rest),
} as const;

/** The format belongs to the whole `log` database, so its key has zeros for a log's ID. */
export const LOG_FORMAT_KEY: Uint8Array = key(new Uint8Array(8), "m");

/** Returns a getter for a constant key, encoded once for the hot path. The key must not be modified. */
function fixed(text: string): () => Uint8Array {
  const bytes = utf8(text);
  return () => bytes;
}

function under(prefix: string): (rest: Uint8Array) => Uint8Array {
  const bytes = utf8(prefix);
  return (rest) => concatBytes(bytes, rest);
}

function numbered(prefix: string): (n: number) => Uint8Array {
  const bytes = utf8(prefix);
  return (n) => {
    const raw = new Uint8Array(bytes.length + 8);
    raw.set(bytes);
    writeU64be(raw, bytes.length, n);
    return raw;
  };
}

/** Caches one key per service; there are only a few. */
function ofService<Key>(make: (service: string) => Key): (service: string) => Key {
  const made = new Map<string, Key>();
  return (service) => {
    if (!made.has(service)) made.set(service, make(service));
    return made.get(service) as Key;
  };
}
const historyOf = ofService((service) => numbered(`${service}/hist/`));

/** The `local` database: this node's own state. */
export const localKeys = {
  birth: fixed("node/birth"),
  /** The stage that the disk's first start has reached. */
  life: fixed("node/life"),
  /** The state in which a restore left the disks. The first start erases it. */
  restored: fixed("node/restored"),
  /** Set while the store is being replaced: the node does not vote, lead, serve or provide. */
  synchronizing: fixed("sync/synchronizing"),
  /** The node never again serves a version below this. It stays when the sync flag is cleared. */
  syncFloor: fixed("sync/floor"),
  /** The cursor up to which a store sync is durable. */
  syncCursor: fixed("sync/cursor"),
  /** The saved cursor of a background job (host/saved-cursor.ts). */
  note: (name: string) => utf8(`node/note/${name}`),
} as const;

/** The `accepts` database: the state behind this member's vote. Each commit costs one fsync. */
export const acceptsKeys = {
  /** Epoch and newest promise of this member. */
  vote: fixed("paxos/vote"),
  /** The proposals that this member has accepted, and does not yet know to be applied. */
  accepted: numbered("paxos/accepted/"),
  /** The version that the store had reached. A store with less is an old copy. */
  applied: fixed("paxos/applied"),
  /** The key of what a peer has acknowledged to this member, by the peer's member number. */
  peer: numbered("paxos/peer/"),
  /** The marker of a rolled-back disk, set once a peer remembered more than this disk shows. */
  regressed: fixed("paxos/regressed"),
} as const;

/** The key of the log primary's term in an epoch. It extends the key of the log's register (signed head). */
export const termKey = (register: Uint8Array, epoch: number): Uint8Array =>
  concatBytes(register, u64be(epoch));

/** A key suffix that sorts after every node name. */
export const AFTER_ALL_NAMES = "~";

/**
 * The `replicated` database: the state that Paxos decides, identical on all nodes at the same
 * version.
 */
export const replicatedKeys = {
  /** The encoded batch of a version. */
  version: numbered("paxos/"),
  first: fixed("paxos/first"),
  last: fixed("paxos/last"),
  /**
   * The ballot under which the newest version was first proposed, so that two proposals of one
   * version always differ.
   */
  proposer: fixed("paxos/proposer"),
  /**
   * Version numbers that a recovery skipped, since lost disks may have used them: pairs of u64,
   * `[from, to)`.
   */
  passedOver: fixed("paxos/passed-over"),
  /** The settings that all nodes share (paxos/services/settings-row.ts). */
  settings: fixed("cluster/settings"),
  /** The members and their disk IDs, as of the last change. */
  clusterMap: fixed("cluster/map"),
  /** The marker of a finalized cluster, which can no longer be downgraded (paxos/cluster/finalized.ts). */
  finalized: fixed("cluster/finalized"),
  /** The public keys of a member that was given a new identity. */
  memberKeys: (id: string) => utf8(`cluster/keys/${id}`),
  /** The addresses of a node that was added later, or a marker that it was removed. */
  memberAddress: (id: string) => utf8(`cluster/address/${id}`),
  /** A member's protections and remembered settings (paxos/services/member-traits.ts). */
  memberTraits: (id: string) => utf8(`cluster/traits/${id}`),
  /** The invitation that lets a node join with a particular disk. */
  invitation: (id: string) => utf8(`cluster/invited/${id}`),
  /** The member that a drain has reserved (paxos/cluster/reservation.ts). */
  reservation: fixed("cluster/reserved"),
  /** From which secret the TLS authority is derived (paxos/services/authority.ts). */
  authority: fixed("cluster/authority"),
  /** The cluster that this one was restored from, and whether it is a trial (paxos/services/restored.ts). */
  restored: fixed("cluster/restored"),
  /** The key of a node's boot number. Incrementing it ends a drain's reservation of the node. */
  boot: (node: string) => utf8(`cluster/boot/${node}`),
  /** A user key of the `kv` service. The prefix keeps it apart from the service's own rows. */
  kv: under("kv/key/"),
  register: under("log/register/"),
  /** Whether the log is a Rekor log, and the members' pledges (paxos/services/log-kind.ts). */
  logKind: fixed("log/kind"),
  /** Present while a restored log must not sign (paxos/services/log-hold.ts). */
  logHold: fixed("log/hold"),
  volumeMap: (name: string) => utf8(`volume/map/${name}`),
  /** The tombstone of a deleted volume, by its id. */
  volumeDeleted: numbered("volume/deleted/"),
  /** An export name that the client of a deleted volume may still ask for. */
  volumeRetired: (name: string) => utf8(`volume/retired/${name}`),
  /**
   * A service's bookkeeping: its oldest history row, its counter (+1 per batch that touches it),
   * and its format.
   */
  serviceFirst: ofService((service) => utf8(`${service}/first`)),
  serviceLast: ofService((service) => utf8(`${service}/last`)),
  serviceFormat: ofService((service) => utf8(`${service}/format`)),
  history: (service: string, n: number) => historyOf(service)(n),
} as const;

/** Tag → owner and meaning, for `store dump` and errors. */
const logTags: Readonly<Record<string, readonly [owner: string, what: string]>> = {
  m: ["log", "format"],
  o: ["log", "order"],
  t: ["log", "tile"],
  b: ["log", "bundle"],
  a: ["log", "tail entry"],
  e: ["log", "edge"],
  y: ["merge", "copy sizes"],
  f: ["merge", "fence"],
  p: ["merge", "published head"],
  g: ["merge", "cosigned head"],
  h: ["merge", "head"],
  s: ["merge", "stage"],
  k: ["merge", "gate"],
  c: ["merge", "queue cursor"],
  v: ["merge", "covered sequence numbers"],
  q: ["merge", "pending entries"],
  w: ["merge", "spare entries"],
  r: ["merge", "receipts"],
  n: ["merge", "storage counters"],
  i: ["log", "hash index"],
  j: ["merge", "storage hash index"],
};

/** The largest possible key. */
export const LAST_KEY = new Uint8Array(KEY_BYTES_MAX).fill(0xff);

/** The smallest valid key after this one, or null if there is none. */
export function nextValidKey(key: Uint8Array): Uint8Array | null {
  if (key.length < KEY_BYTES_MAX) return keySuccessor(key);
  let end = key.length;
  while (end > 0 && key[end - 1] === 0xff) end--;
  if (end === 0) return null;
  const next = key.slice(0, end);
  next[end - 1] = (next[end - 1] as number) + 1;
  return next;
}

/** Which module wrote this key, and what it is. */
export function keyOwner(db: string, raw: Uint8Array): { owner: string; what: string } {
  if (db === "log" && raw.length > 8) {
    const tag = logTags[String.fromCharCode(raw[8] as number)];
    if (tag !== undefined) return { owner: tag[0], what: tag[1] };
  }
  if (db === "replicated") return replicatedOwner(raw);
  if (db === "local" || db === "accepts") {
    const text = String.fromCharCode(...raw.subarray(0, 24));
    if (text.startsWith("paxos/accepted/")) return { owner: "paxos", what: "accepted entry" };
    const [, owner, what] = /^(paxos|sync|node)\/([a-z-]+)/.exec(text) ?? []; // a number may follow, as bytes
    if (owner !== undefined && what !== undefined) return { owner, what };
  }
  return { owner: "unknown", what: "unknown" };
}

/** The part before the first slash owns a key: a service, or Paxos itself. */
function replicatedOwner(raw: Uint8Array): { owner: string; what: string } {
  const text = String.fromCharCode(...raw.subarray(0, 24));
  const slash = text.indexOf("/");
  if (slash < 1) return { owner: "unknown", what: "unknown" };
  const [owner, rest] = [text.slice(0, slash), text.slice(slash + 1)];
  const what = /^[a-z]+/.exec(rest)?.[0]; // a version's number begins with a zero
  return { owner, what: what ?? (owner === "paxos" ? "version" : "row") };
}

/**
 * The first key after all keys with this prefix. The prefix starts with letters, so it never
 * overflows.
 */
export function prefixEnd(prefix: Uint8Array): Uint8Array {
  let length = prefix.length;
  while (prefix[length - 1] === 0xff) length--;
  const end = prefix.slice(0, length);
  end[length - 1] = (end[length - 1] as number) + 1;
  return end;
}
