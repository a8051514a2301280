/**
 * The rows in which a member remembers, for each peer's disk ID, the newest ballot and version that
 * the peer acked or requested. They are saved with the next write that happens anyway. `peers.ts`
 * explains their purpose.
 */
import { equalBytes } from "../base/bytes.ts";
import type { Op, Snapshot } from "../base/effects.ts";
import { acceptsKeys } from "../store/keys.ts";
import { fixed, type Infer, u32, u53 } from "../wire/codec.ts";
import { record } from "../wire/record.ts";
import { type Ballot, compareBallots } from "./ballot.ts";

const fields = { birth: fixed(8), round: u53, member: u32, version: u53 };
export const peerAckRow = record("paxos peer", fields);
export type PeerAck = Infer<typeof fields>;

/** What each peer is known to have acked, by member number. `unwritten` lists the members not yet saved. */
export type PeerAcks = { readonly rows: Map<number, PeerAck>; readonly unwritten: Set<number> };

/** Loads the peers' rows from disk. Rows already in memory are kept, since they may be newer. */
export function loadPeerAcks({ rows }: PeerAcks, numbers: readonly number[], snap: Snapshot): void {
  for (const number of numbers) {
    const raw = rows.has(number) ? undefined : snap.get("accepts", acceptsKeys.peer(number));
    if (raw !== undefined) rows.set(number, peerAckRow.decode(raw));
  }
}

/** Records what a member acked. A different disk of the same member starts from zero. */
export function recordPeerAck(
  memory: PeerAcks,
  number: number,
  birth: Uint8Array,
  ballot: Ballot,
  version: number,
): void {
  const { rows, unwritten } = memory;
  const known = newestAckOf(memory, number, birth);
  const isNewer = compareBallots(ballot, known) > 0;
  if (!isNewer && version <= known.version) return;
  const { round, member } = isNewer ? ballot : known;
  rows.set(number, { birth, round, member, version: Math.max(version, known.version) });
  unwritten.add(number);
}

/** Returns the newest ballot and version that a member acked with disk ID `birth`, or zeros. */
export function newestAckOf({ rows }: PeerAcks, number: number, birth: Uint8Array): PeerAck {
  const known = rows.get(number);
  return known !== undefined && equalBytes(known.birth, birth)
    ? known
    : { birth, round: 0, member: 0, version: 0 };
}

/** Whether a member's disk reports a lower version than it once acked, which shows that it lost data. */
export const hasLostAcked = (
  memory: PeerAcks,
  number: number,
  birth: Uint8Array,
  version: number,
): boolean => version < newestAckOf(memory, number, birth).version;

/** Adds the peers' acks that are not yet on disk to `ops`, the batch of the next write. */
export function flushPeerAcks({ rows, unwritten }: PeerAcks, ops: Op[]): void {
  if (unwritten.size === 0) return;
  for (const number of unwritten) {
    const known = rows.get(number);
    if (known !== undefined)
      ops.push({ op: "put", key: acceptsKeys.peer(number), value: peerAckRow.encode(known) });
  }
  unwritten.clear();
}
