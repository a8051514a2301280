/**
 * What an open request waits for, as data, and the words for it. The code that queues a request derives
 * its reason on demand, so a real node and the REPL say the same (docs/reference/repl.md).
 */
import type { NodeId } from "./ids.ts";

type Reason = {
  /** What follows "waits for". `%` stands for the wait's subject. */
  readonly text: string;
  /** The kinds of message that the peers owe, and after them the kinds that ask for those. */
  readonly messages?: readonly string[];
  /** Whether the timeout ends only this wait, and the request goes on in another way. */
  readonly goesOn?: true;
};

const MIRROR_ACKS = [
  "volume.ack",
  "volume.write",
  "volume.sync",
  "volume.attached",
  "volume.attach",
];
const OWNER_ANSWERS = [
  ...["volume.client-answer", "volume.client-joined", "volume.client-write", "volume.client-read"],
  ...["volume.client-flush", "volume.client-extents", "volume.client-join"],
];
const COPY_ANSWERS = [
  ...["copy.at", "copy.ordered", "copy.stored", "copy.lacking", "copy.piece", "backup.verified"],
  ...["dist.published", "copy.where", "copy.order", "copy.entries", "copy.missing", "copy.read"],
  ...["backup.verify", "dist.publish"],
];

const REASONS = {
  turn: { text: "its turn on the node" },
  work: { text: "the node's own work%" },
  disk: { text: "the flush of %" },
  call: { text: "the answer to %" },
  command: { text: "the next step of the command (%)" },
  replica: { text: "the node's own replica" },
  election: {
    text: "the election of a leader",
    messages: [
      ...["paxos.last", "paxos.collect", "paxos.victory", "paxos.ack", "paxos.elect"],
      ...["paxos.probe-reply", "paxos.probe", "paxos.lease"],
    ],
  },
  handover: { text: "the leader to hand over", messages: ["paxos.noted", "paxos.lease-ack"] },
  accept: { text: "a majority to accept version %", messages: ["paxos.accept", "paxos.begin"] },
  leases: { text: "the leases of a majority", messages: ["paxos.lease-ack", "paxos.lease"] },
  forwarded: { text: "the leader's result", messages: ["paxos.result", "paxos.call"] },
  "forward-window": {
    text: "room in the window of requests that are forwarded to the leader",
    messages: ["paxos.result", "paxos.call"],
  },
  "read-version": {
    text: "the leader to name the newest version",
    messages: ["paxos.version", "paxos.version-req"],
  },
  version: {
    text: "version % to arrive",
    messages: ["paxos.commit", "paxos.recent", "paxos.begin", "paxos.recent-req"],
  },
  "sync-probe": {
    text: "a member that can provide the store",
    messages: ["paxos.probe-reply", "paxos.probe"],
    goesOn: true,
  },
  "sync-pause": { text: "`sync resume`, since it is paused after the step %", goesOn: true },
  "sync-space": { text: "free space on its own disk, which is full", goesOn: true },
  "sync-grant": { text: "a transfer", messages: ["sync.grant", "sync.req"], goesOn: true },
  "sync-start": {
    text: "a snapshot, which needs a hold on trimming from the leader",
    messages: ["sync.start"],
    goesOn: true,
  },
  "sync-chunk": {
    text: "chunk % of the snapshot",
    messages: ["sync.chunk", "sync.chunk-ack"],
    goesOn: true,
  },
  "sync-differences": {
    text: "the rows that differ",
    messages: ["sync.range-digests", "sync.range-rows", "sync.range-req", "sync.range-want"],
    goesOn: true,
  },
  "sync-replay": {
    text: "the versions after %",
    messages: ["sync.recent", "sync.recent-req"],
    goesOn: true,
  },
  "sync-verify": {
    text: "the digest that verifies the copy",
    messages: ["sync.verify", "sync.verify-req"],
    goesOn: true,
  },
  "entry-copies": {
    text: "copies of its entries on % storage nodes",
    messages: ["storage.kept", "storage.put", "storage.spare"],
    goesOn: true,
  },
  "entry-list": {
    text: "the list of new entries",
    messages: ["storage.listed", "storage.list"],
  },
  entries: {
    text: "the queued entries",
    messages: ["storage.entries", "storage.get", "storage.read"],
    goesOn: true,
  },
  "log-copy": { text: "a copy of the log at size %", messages: COPY_ANSWERS, goesOn: true },
  "rollback-check": {
    text: "the secondaries' positions, which rule out a rollback",
    messages: ["copy.at", "copy.where"],
    goesOn: true,
  },
  register: {
    text: "the register of the signed head",
    messages: [
      ...["register.is", "register.swapped", "register.conflict", "register.unknown"],
      ...["register.read", "register.swap", "register.promote"],
    ],
    goesOn: true,
  },
  cosignatures: {
    text: "the secondaries' cosignatures",
    messages: ["backup.cosigned", "backup.head"],
    goesOn: true,
  },
  witnesses: {
    text: "the witnesses' cosignatures",
    messages: ["witness.answered", "witness.add"],
    goesOn: true,
  },
  settled: {
    text: "the storage nodes to note what is signed",
    messages: ["storage.settled", "storage.settle"],
    goesOn: true,
  },
  owner: {
    text: "a stream to the volume's owner",
    messages: ["volume.opened", "volume.open", "volume.result", "volume.command"],
  },
  "owner-answer": { text: "the owner's answer", messages: OWNER_ANSWERS },
  "send-window": { text: "room in the window of requests to the owner", messages: OWNER_ANSWERS },
  mirrors: { text: "a quorum of mirrors to attach", messages: MIRROR_ACKS },
  "lost-writes": {
    text: "the members to resend the writes that the takeover lost",
    messages: [
      "volume.done",
      "volume.open",
      "volume.client-ping",
      "volume.reclaim",
      "volume.opened",
    ],
  },
  paused: { text: "the end of a snapshot, a handover or another pause of the volume's clients" },
  "client-check": {
    text: "proof that its client is still connected, since another has begun to write",
    messages: ["volume.client-checked", "volume.client-check"],
  },
  "other-writer": { text: "another client, which holds the volume or wrote there first" },
  window: {
    text: "room in the window, which is full until every mirror acks transaction %",
    messages: MIRROR_ACKS,
  },
  "far-ahead": {
    text: "a quorum of mirrors to catch up, since the clients are too far ahead",
    messages: MIRROR_ACKS,
  },
  "mirror-behind": { text: "a mirror whose disk does not keep up", messages: MIRROR_ACKS },
  space: { text: "the writes in flight, since space is short", messages: MIRROR_ACKS },
  blocks: {
    text: "a read of %",
    messages: ["volume.data", "volume.kinds", "volume.read", "volume.extents"],
  },
  "owner-lease": { text: "the owner's lease", messages: [...MIRROR_ACKS, "volume.ping"] },
  applied: { text: "a quorum of mirrors to apply transaction %", messages: MIRROR_ACKS },
  durable: { text: "a quorum of mirrors to flush transaction %", messages: MIRROR_ACKS },
  attach: { text: "its answer to an attach", messages: ["volume.attached", "volume.attach"] },
  resync: {
    text: "the mirror's answers",
    messages: ["volume.done", "volume.ranges", "volume.copy", "volume.reset", "volume.scan"],
  },
  "chunk-block": { text: "block %", messages: ["chunk.block", "chunk.read"] },
  "chunk-copies": { text: "copies of chunk %", messages: ["chunk.ack", "chunk.write"] },
} as const satisfies Record<string, Reason>;

export type WaitReason = keyof typeof REASONS;

export type Wait = {
  readonly reason: WaitReason;
  /** The version, transaction or other thing that the reason is about. */
  readonly subject?: string | number;
  /** The nodes that owe a message. The waiting node itself stands for its disk. */
  readonly from: readonly NodeId[];
  /** The most time that is left, or null if no deadline is known. */
  readonly leftMs: number | null;
  /** A part of the name of the timer that ends the wait, by which a driver knows the exact time. */
  readonly timer?: string;
  /** The ID of the request that this node has passed on. Its receiver knows what it waits for there. */
  readonly call?: number;
};

/** A client's request by its ID, or with a null ID the core's own work, such as a store sync. */
export type OpenWait = {
  readonly id: number | null;
  readonly request: string;
  readonly wait: Wait;
};

/** A row of a real node's list. `waitedMs` is null if the node does not know when the request came. */
export type ListedWait = Omit<OpenWait, "id"> & {
  /** The key that the request names, which only an administrator may see. */
  readonly key?: Uint8Array | undefined;
  readonly waitedMs: number | null;
};

/** A node lists at most this many requests, and reads no more from any one of its parts. */
export const LISTED_WAITS_MAX = 100;

const reasonOf = ({ reason }: Pick<Wait, "reason">): Reason => REASONS[reason];

/** The kinds of message that would end a wait, or null if any kind may. */
export const awaitedKinds = (wait: Wait): readonly string[] | null =>
  wait.reason === "call" ? null : (reasonOf(wait).messages ?? []);

export const isWaitFinal = (wait: Wait): boolean => reasonOf(wait).goesOn !== true;

/** The sentence for a wait. `sources` replace the bare names of the nodes. */
export function waitText(wait: Wait, sources: readonly string[] = wait.from): string {
  const what = reasonOf(wait).text.replace("%", () => String(wait.subject ?? ""));
  const from = sources.length === 0 ? "" : `, from ${sources.join(", ")}`;
  return `waits for ${what}${from}${timeoutText(wait)}`;
}

function timeoutText(wait: Wait): string {
  if (wait.leftMs === null) return "";
  return `; ${isWaitFinal(wait) ? "gives up" : "stops waiting for that"} in ${timeSpanText(wait.leftMs)}`;
}

export const timeSpanText = (ms: number): string =>
  ms < 1_000 ? `${Math.max(0, Math.round(ms))}ms` : `${Math.round(ms / 100) / 10}s`;
