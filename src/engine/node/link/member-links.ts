/**
 * Links from any process of a node to the cluster's members. The signer's register is a service of
 * the replicated store, so requests for it go to the node's own daemon. Links outlive one run of a
 * merge step. Request IDs are never reused, so a late reply to an earlier run is dropped.
 */

import { freeBuffer, toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { type NodeId, REGISTER } from "../../base/ids.ts";
import type { MemberConfig, NodeConfig } from "../../config/config.ts";
import { greetingOf } from "../../operations/floor.ts";
import { FOR_REQUESTS } from "../../wire/link-messages.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import { type LinkPurpose, linkPurposeOf } from "../../wire/paxos-messages.ts";
import type { OpenTransport } from "../../wire/transport.ts";
import { callOnce, type LinkAddress, type LinkIdentity, openLink } from "./link.ts";
import { type OpenPeer, openPeers, type PeersOptions, type PeerTransport } from "./peers.ts";

type Hooks = Parameters<OpenTransport<Answer, WireRequest>>[0];

/** The part of a node's config that is needed to connect to the members. */
export type LinkConfig = Pick<NodeConfig, "clusterId" | "self" | "members" | "seed">;

/** Returns the members that may connect, by public key in hex. */
export const allowedPeersOf = (members: readonly MemberConfig[]): ReadonlyMap<string, NodeId> =>
  new Map(members.map(({ key, name }) => [toHex(key), name]));

/** Each config's identity, so that its handshake keys are derived only once. */
const identities = new WeakMap<LinkConfig, LinkIdentity>();

export const identityOf = (node: LinkConfig): LinkIdentity =>
  identities.getOrInsert(node, { node: node.self.name, seed: node.seed, cluster: node.clusterId });

export const linkAddressOf = (identity: LinkIdentity, member: MemberConfig): LinkAddress => ({
  to: member.name,
  ...member.peer,
  identity,
  peerKey: member.key,
});

/** Whether a member answers a greeting at an address that the config does not have yet. */
export async function answersAt(
  node: LinkConfig,
  member: MemberConfig,
  withinMs: number,
): Promise<boolean> {
  const address = linkAddressOf(identityOf(node), member);
  return !((await callOnce(address, greetingOf(FOR_REQUESTS), withinMs)) instanceof EngineError);
}

/** Returns a function that looks up a member's current address and key, or throws UNKNOWN_NODE. */
export function addressLookup(node: LinkConfig): (to: NodeId) => LinkAddress {
  const identity = identityOf(node);
  return (to) => {
    const member = node.members.find(({ name }) => name === to);
    if (member !== undefined) return linkAddressOf(identity, member);
    const names = node.members.map(({ name }) => name).join(", ");
    throw new EngineError("UNKNOWN_NODE", `unknown node ${to}; the nodes are ${names}`);
  };
}

/** Links to the members, shared by all drivers in this process, such as successive runs of a merge step. */
export class MemberLinks {
  private readonly byPurpose: Readonly<Record<LinkPurpose, PeerTransport>>;
  private readonly transports: readonly PeerTransport[];
  private readonly runs = new Set<Hooks>();
  private readonly self: NodeId;
  private lastWireId = 0;
  /** Peers that failed to authenticate or did not recognise us. Waiting will not fix this. */
  private readonly refusals = new Map<NodeId, EngineError>();
  /** The requests in flight, by their ID on the wire, each with its sender and the sender's own request ID. */
  private readonly asked = new Map<
    number,
    { readonly run: Hooks; readonly to: NodeId; readonly requestId: number }
  >();

  constructor(node: NodeConfig, logLine: (peer: NodeId, reason: EngineError) => void) {
    this.self = node.self.name;
    const addressOf = addressLookup(node);
    const open: OpenPeer = (to, on) =>
      openLink({ ...addressOf(to), onAnswer: on.answer, onLost: on.lost });
    const noted = (peer: NodeId, reason: EngineError): void => {
      if (reason.code === "PEER_UNKNOWN" || reason.code === "HANDSHAKE_FAILED")
        this.refusals.set(peer, reason);
      else this.refusals.delete(peer);
      logLine(peer, reason);
    };
    const options: PeersOptions = {
      open,
      message: (_from, wireId, body) => this.answered(wireId, body),
      lost: (peer) => this.lost(peer),
      logLine: noted,
    };
    this.byPurpose = {
      general: openPeers(options),
      leases: openPeers(options),
      calls: openPeers(options),
      storage: openPeers(options),
    };
    this.transports = Object.values(this.byPurpose);
  }

  /** Returns the authentication error of the last attempt to reach a peer, if it had one. */
  refusalOf(peer: NodeId): EngineError | undefined {
    return this.refusals.get(peer);
  }

  /** Opens a transport over the shared links for one driver. */
  readonly connect: OpenTransport<Answer, WireRequest> = (run) => {
    this.runs.add(run);
    return {
      send: (to, requestId, body) => this.send(run, to, requestId, body),
      close: () => this.forget(run),
    };
  };

  /** Drops the links to members whose keys have changed. */
  cut(members: readonly NodeId[]): void {
    for (const member of members) {
      for (const links of this.transports) links.cut(member);
      this.lost(member);
    }
  }

  close(): void {
    this.runs.clear();
    this.asked.clear();
    for (const links of this.transports) links.close();
  }

  private send(run: Hooks, to: NodeId, requestId: number, body: WireRequest): void {
    if (!this.runs.has(run)) return;
    this.asked.set(++this.lastWireId, { run, to, requestId });
    const links = this.byPurpose[linkPurposeOf(body.kind)];
    const isCopied = links.send(to === REGISTER ? this.self : to, this.lastWireId, body);
    // Nothing else references the batch: the sender packs it again if needed.
    if (isCopied && body.kind === "sync.chunk") freeBuffer(body.batch);
    if (isCopied && body.kind === "copy.entries") freeBuffer(body.bundle);
  }

  private answered(wireId: number, body: Answer): void {
    const request = this.asked.get(wireId);
    if (request === undefined) return;
    this.asked.delete(wireId);
    for (const links of this.transports) links.heard(request.to);
    request.run.message(request.to, request.requestId, body);
  }

  /** Drops the pending requests to a peer whose link broke, and notifies all drivers. */
  private lost(peer: NodeId): void {
    const lost = peer === this.self ? [peer, REGISTER] : [peer];
    for (const [wireId, request] of this.asked)
      if (lost.includes(request.to)) this.asked.delete(wireId);
    for (const run of [...this.runs]) for (const each of lost) run.lost(each);
  }

  /** Unregisters a driver's transport, and drops its pending requests. */
  private forget(run: Hooks): void {
    this.runs.delete(run);
    for (const [wireId, request] of this.asked) if (request.run === run) this.asked.delete(wireId);
  }
}
