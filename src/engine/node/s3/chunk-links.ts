/**
 * The links on which a node asks other nodes' chunk stores. They are separate from the links of
 * Paxos, so a vote never waits behind object data. A link is opened on first use. When it is lost,
 * every open request on it is refused at once, and the caller tries another node.
 */
import type { NodeId } from "../../base/ids.ts";
import { Future } from "../../host/task.ts";
import { type Answer, type Request, refused } from "../../wire/messages.ts";
import type { NodeConfig } from "../config/config.ts";
import { type Link, type LinkIdentity, openLink } from "../link/link.ts";
import { identityOf } from "../link/member-links.ts";

/** After a link is lost, requests fail without a new connection attempt for this long. */
const REDIAL_MS = 100;
/** More than the blocks that all transfers of a gateway can have in flight. */
const QUEUE_BYTES_MAX = 256 * 1_024 * 1_024;

type Peer = { readonly link: Link; readonly open: Map<number, Future<Answer>> };

export class ChunkLinks {
  private readonly node: NodeConfig;
  private readonly identity: LinkIdentity;
  private readonly peers = new Map<NodeId, Peer>();
  private readonly lost = new Map<NodeId, { readonly atMs: number; readonly why: string }>();
  private lastRequestId = 0;
  private isClosed = false;

  constructor(node: NodeConfig) {
    this.node = node;
    this.identity = identityOf(node);
  }

  call(to: NodeId, body: Request): Future<Answer> {
    const answer = new Future<Answer>();
    const peer = this.peers.get(to) ?? this.dial(to);
    if (typeof peer === "string") return answer.resolve(refused("UNAVAILABLE", peer));
    peer.open.set(++this.lastRequestId, answer);
    peer.link.send(this.lastRequestId, body);
    return answer;
  }

  /** These members have new keys or addresses. */
  cut(members: readonly NodeId[]): void {
    for (const member of members) this.drop(member, `the link to ${member} was closed`);
  }

  close(): void {
    this.isClosed = true;
    this.cut([...this.peers.keys()]);
  }

  /** Returns the reason if there is no link to be had. */
  private dial(to: NodeId): Peer | string {
    const member = this.node.members.find(({ name }) => name === to);
    const lost = this.lost.get(to);
    if (this.isClosed) return "this node is stopping";
    if (member === undefined) return `${to} is not a member`;
    if (lost !== undefined && performance.now() - lost.atMs < REDIAL_MS) return lost.why;
    const open: Peer["open"] = new Map();
    const link = openLink({
      to,
      ...member.peer,
      identity: this.identity,
      peerKey: member.key,
      limits: { queueBytesMax: QUEUE_BYTES_MAX },
      onAnswer(requestId, body) {
        const answer = open.get(requestId);
        open.delete(requestId);
        answer?.resolve(body);
      },
      onLost: ({ message }) => this.drop(to, message),
    });
    this.peers.set(to, { link, open });
    return { link, open };
  }

  private drop(to: NodeId, why: string): void {
    const peer = this.peers.get(to);
    if (peer === undefined) return;
    this.peers.delete(to);
    this.lost.set(to, { atMs: performance.now(), why });
    peer.link.close();
    for (const answer of peer.open.values()) answer.resolve(refused("UNAVAILABLE", why));
  }
}
