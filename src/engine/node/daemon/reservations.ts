/**
 * A node's part in the reservation of a drain (docs/design/paxos.md): the routes of `cairn node drain`,
 * and ending its own reservation once it has restarted and serves.
 */
import type { AnswerTo, BodyOf } from "../../admin/table.ts";
import { EngineError } from "../../base/errors.ts";
import { nodeId } from "../../base/ids.ts";
import { mustBe } from "../../kv/api/routes.ts";
import { type Reservation, reservationIn } from "../../paxos/reservation.ts";
import type { EventLog } from "../events/event-log.ts";
import type { Replica } from "../replica/replica.ts";
import { Chores } from "./chores.ts";

const LOOK_MS = 250;
const RUN_PATTERN = /^[0-9a-f]{0,32}$/;

export type ReservationParts = {
  readonly self: string;
  /** The name of this process. */
  readonly run: string;
  readonly replica: Replica;
  readonly events: EventLog;
  isReady(): boolean;
};

export class Reservations {
  private readonly parts: ReservationParts;
  private readonly chores: Chores;

  constructor(parts: ReservationParts) {
    this.parts = parts;
    this.chores = new Chores(parts.events);
    this.chores.repeat(LOOK_MS, "reservation not ended", () => this.endOwn());
  }

  /** As far as this node's replica knows. */
  status(): Reservation | null {
    try {
      return this.known();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return null;
    }
  }

  /** `reserved` is the reservation that holds afterwards. It is null if the leader's release can make none. */
  async reserve({
    id,
    run,
  }: BodyOf<"POST /drain/reserve">): Promise<AnswerTo<"POST /drain/reserve">> {
    if (!RUN_PATTERN.test(run)) throw new EngineError("USAGE", '"run" must be up to 32 hex digits');
    const answer = await this.parts.replica.ask({ kind: "cluster.reserve", id: nodeId(id), run });
    const code = answer.kind === "refused" ? answer.code : null;
    if (code !== "USAGE" && code !== "NODE_CHANGED") mustBe(answer, "cluster.is");
    const reserved = await this.newest();
    if (reserved === null && code !== "USAGE")
      throw new EngineError("NOT_READY", "a reservation has just ended");
    return { reserved, isNew: code === null };
  }

  /** With `run`, only the reservation of that process. */
  async cancel({ id, run }: BodyOf<"POST /drain/cancel">): Promise<AnswerTo<"POST /drain/cancel">> {
    const held = await this.newest();
    const wasReserved = held?.id === id && (run ?? held.run) === held.run;
    if (wasReserved)
      mustBe(await this.parts.replica.ask({ kind: "cluster.boot", id }), "cluster.booted");
    return { wasReserved };
  }

  close(): void {
    this.chores.close();
  }

  private known(): Reservation | null {
    const { replica } = this.parts;
    return replica.chosen((view) => reservationIn(view, replica.map()));
  }

  private async newest(): Promise<Reservation | null> {
    mustBe(await this.parts.replica.ask({ kind: "cluster.read" }), "cluster.is");
    return this.known();
  }

  private async endOwn(): Promise<void> {
    const { self, run, events, isReady } = this.parts;
    const held = this.status();
    if (held?.id !== self || held.run === run || !isReady()) return;
    if ((await this.cancel(held)).wasReserved) events.info("back after a drain");
  }
}
