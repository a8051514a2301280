/**
 * The side of `cairn node drain` that reserves its node in the cluster, so that a second drain waits
 * (docs/design/paxos.md). Only nodes of this release are asked.
 */
import { runOf } from "../../engine/admin/answers.ts";
import type { AnswerTo, BodyOf } from "../../engine/admin/table.ts";
import { askInTurn } from "../../engine/client/ask-in-turn.ts";
import type { ClientCluster } from "../../engine/client/cluster.ts";
import type { Assessment } from "../../engine/health/assess.ts";
import { isBack, reservationSeenBy } from "../../engine/health/members.ts";
import { reservedText } from "../../engine/health/overview.ts";
import { askNode } from "../../engine/node/http/ask-node.ts";
import type { AskedIf } from "../../engine/operations/admin-calls.ts";
import { MAYBE_DONE } from "../../engine/operations/ask-in-turn.ts";
import type { Reservation } from "../../engine/paxos/reservation.ts";

/** Long enough for an election. */
const RESERVE_MS = 5_000;

type Route = `POST /drain/${"reserve" | "cancel"}`;
type Nodes = Assessment["nodes"];

export class Reserver {
  /** Whether the cluster is known to have reserved the node. */
  isHeld = false;
  /** The reservation that this command made, as opposed to one that it found. */
  private made: Reservation | null = null;
  private readonly cluster: ClientCluster;
  private readonly id: string;
  private able: ClientCluster["nodes"] = [];

  constructor(cluster: ClientCluster, id: string) {
    this.cluster = cluster;
    this.id = id;
  }

  /** What the node must wait for, as far as the reports show. */
  async obstacle(nodes: Nodes): Promise<string | null> {
    this.choose(nodes);
    const held = reservationSeenBy(nodes);
    return held && this.obstacleIn(held, nodes);
  }

  /** Reserves the node, or says what it must wait for. Among earlier releases it may do neither. */
  async reserve(nodes: Nodes): Promise<string | null> {
    const { id } = this;
    const status = nodes.find((node) => node.id === id)?.status;
    const wanted = { id, run: status ? runOf(status) : "" };
    this.choose(nodes);
    if (this.able.length === 0) return null;
    const { reserved, isNew } = await this.ask("POST /drain/reserve", wanted, RESERVE_MS);
    if (isNew) this.made = wanted;
    const obstacle = reserved && (await this.obstacleIn(reserved, nodes));
    this.isHeld = reserved !== null && obstacle === null;
    return obstacle;
  }

  /** Whether the node was reserved. */
  async cancel(nodes: Nodes, timeoutMs: number): Promise<boolean> {
    const reports = nodes.flatMap(({ status }) => status ?? []);
    if (reports.length > 0 && reports.every(({ run }) => run === undefined)) return false;
    this.choose(nodes);
    if (this.able.length === 0) this.able = this.cluster.nodes; // their errors say why
    return (await this.ask("POST /drain/cancel", { id: this.id }, timeoutMs)).wasReserved;
  }

  /** Takes back the reservation that this command made. */
  async undo(): Promise<void> {
    if (this.made !== null) await this.ask("POST /drain/cancel", this.made, RESERVE_MS);
  }

  private async obstacleIn(held: Reservation, nodes: Nodes): Promise<string | null> {
    if (!isBack(nodes, held)) return held.id === this.id ? null : reservedText(held.id);
    // A node of an earlier release does not end its reservation itself.
    if (!this.able.some(({ id }) => id === held.id))
      await this.ask("POST /drain/cancel", held, RESERVE_MS);
    return `the reservation of ${held.id} is ending`;
  }

  private choose(nodes: Nodes): void {
    this.able = this.cluster.nodes.filter(({ id }) =>
      nodes.some((node) => node.id === id && node.status?.run !== undefined),
    );
  }

  /** Both requests may be repeated. */
  private ask<R extends Route>(route: R, body: BodyOf<R>, timeoutMs: number): Promise<AnswerTo<R>> {
    return askInTurn(
      { ...this.cluster, nodes: this.able },
      {
        timeoutMs,
        tryNext: MAYBE_DONE,
        ask: (node, leftMs) =>
          askNode(node, route, leftMs, ...([{ body }] as unknown as AskedIf<R>)),
      },
    );
  }
}
