/**
 * The first start of a directory that `node init`, `node add`, `node replace` or a restore prepared
 * (docs/design/founding.md). It may be a second copy of that directory, whose first copy has voted. So
 * unless it founds the cluster, the disk takes a new disk ID, and waits until the members have admitted
 * it.
 */
import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import type { Task } from "../../host/task.ts";
import type { Ballot } from "../../paxos/ballot.ts";
import {
  decideFirstStart,
  FOUNDING_UNDER_WAY,
  type FoundingWait,
  firstStartAnswer,
  inferPriorUse,
  type PriorUse,
} from "../../paxos/cluster/founding.ts";
import { type Answer, type RequestOf, refused, type WireRequest } from "../../wire/messages.ts";
import { joinTasks } from "../tasks.ts";
import type { FirstStartDeps } from "./deps.ts";
import { findClaimedDisk } from "./marked-disk.ts";
import { mustBeProtected, type Protected } from "./protection.ts";
import { WaitReport } from "./wait-report.ts";

const ROUND_MS = 200;
const PROBE_MS = 2_000;
const CHANGE_MS = 10_000;

/**
 * A disk's stage. A `prepared` disk has an ID that all copies of it share. It is `reborn` once it has a
 * unique ID, and `started` once the cluster relies on it.
 */
export type DiskStage = "prepared" | "reborn" | "started";

type ListedMember = {
  readonly name: NodeId;
  readonly voter: { readonly number: number; readonly birth: Uint8Array } | null;
};

export type PreparedDeps = FirstStartDeps & {
  readonly name: NodeId;
  /** The members in the directory's config, this node too. */
  readonly members: readonly ListedMember[];
  /** In a restored directory, the ballot that each member had promised. */
  readonly restored: ReadonlyMap<string, Ballot> | null;
  /** A probe that changes nothing in the member that answers it. */
  readonly probe: WireRequest;
  keys(): Pick<RequestOf<"cluster.renew">, "key" | "cosignerKey" | "receiptKey">;
  birth(): Uint8Array;
  life(): DiskStage;
  /** Stores the disk's stage durably. `reborn` also generates a new disk ID. */
  setLife(life: Exclude<DiskStage, "prepared">): Task;
  ask(member: NodeId, body: WireRequest, timeoutMs: number): Task<Answer | EngineError>;
  readonly protection: Protected;
  /** Asks a member which protections the members have. */
  askProtections(member: NodeId, timeoutMs: number): Task<Answer | EngineError>;
  /** Called after each round that leaves the node waiting. */
  onWait(report: WaitReport): void;
};

const isRefusal = (answer: Answer, code: string): boolean =>
  answer.kind === "refused" && answer.code === code;

export class PreparedStart {
  private readonly deps: PreparedDeps;
  private readonly report: WaitReport;
  /** The peers that connected but are not in the config, or null until the node has listened long enough. */
  private unlisted: readonly string[] | null = null;

  constructor(deps: PreparedDeps) {
    this.deps = deps;
    this.report = new WaitReport(deps);
  }

  /** Returns the reply that every peer request gets while this node is in its first start. */
  answer(): Answer {
    return firstStartAnswer(this.deps.life() === "reborn" ? null : this.deps.birth());
  }

  /** Records a connection from an unlisted peer. It proved that it knows the cluster's ID, so it is never forgotten. */
  heardUnlisted(): void {
    this.unlisted = ["a machine that this directory does not list"];
  }

  /** Runs the first start with the peer port open. Returns whether the disk ID changed. Throws NOT_READY on a stop, and BAD_CONFIG if the node lacks a protection. */
  *run(): Task<boolean> {
    const { deps } = this;
    const { name, members } = deps;
    invariant(deps.life() !== "started", "a disk has one first start");
    const others = members.filter((each) => each.name !== name);
    const voters = members
      .flatMap((each) => (each.voter === null ? [] : { ...each.voter, name: each.name }))
      .sort((a, b) => a.number - b.number);
    const order = voters.map((each) => each.name);
    const listedBirth = voters.find((each) => each.name === name)?.birth ?? new Uint8Array(0);
    const listenedMs = deps.monotonicMs() + deps.listenMs;
    for (; !deps.isStopping(); yield* deps.pause(ROUND_MS)) {
      const markedDisk = yield* findClaimedDisk(deps);
      const pasts = new Map(yield* joinTasks(others.map((each) => this.pastOf(each))));
      if (deps.monotonicMs() >= listenedMs) this.unlisted ??= [];
      const isFounder = deps.life() === "prepared" && equalBytes(listedBirth, deps.birth());
      const next = isFounder
        ? decideFirstStart(name, order, pasts, { callers: this.unlisted, markedDisk })
        : ({ kind: "renew" } as const);
      if (next.kind === "keep") deps.mark("founding.keeps", "keeps the prepared birth");
      const used = [...pasts].flatMap(([each, { kind }]) => (kind === "used" ? each : []));
      const waiting = next.kind === "renew" ? yield* this.renew(used) : next;
      if (waiting?.kind !== "wait") {
        yield* deps.setLife("started");
        return next.kind === "renew";
      }
      if (waiting === FOUNDING_UNDER_WAY) continue;
      this.report.waits(waiting);
      deps.onWait(this.report);
    }
    throw new EngineError("NOT_READY", "the node is stopping");
  }

  private *pastOf({ name, voter }: ListedMember): Task<[NodeId, PriorUse]> {
    const { deps } = this;
    const answer = yield* deps.ask(name, deps.probe, PROBE_MS);
    if (answer instanceof EngineError)
      return [name, { kind: "silent", detail: `is not reached: ${answer.message}` }];
    return [name, inferPriorUse(answer, voter?.birth, deps.restored?.get(name))];
  }

  /** Asks members to commit the new disk ID. Returns null on success, or else why it waits. */
  private *renew(members: readonly NodeId[]): Task<FoundingWait | null> {
    const { deps } = this;
    if (deps.life() === "prepared") {
      yield* deps.setLife("reborn");
      deps.mark("founding.reborn", `takes the new birth ${deps.birth().toHex()}`);
    }
    const reasons: string[] = [];
    for (const member of members) {
      const answer = yield* this.renewThrough(member);
      if (answer.kind === "cluster.is") {
        deps.mark("founding.admitted", `is admitted by ${member}`);
        return null;
      }
      reasons.push(`${member}: ${answer.kind === "refused" ? answer.text : answer.kind}`);
    }
    const why = reasons.length === 0 ? "none of them is reached" : reasons.join("; ");
    return {
      kind: "wait",
      reason: `a majority of the other members must admit this disk: ${why}`,
      isMistake: false,
    };
  }

  /** Asks one member to commit this node's new disk ID. Returns its last reply: `cluster.is` on success. */
  private *renewThrough(member: NodeId): Task<Answer> {
    const { deps } = this;
    function* ask(body: WireRequest): Task<Answer> {
      const answer = yield* deps.ask(member, body, CHANGE_MS);
      return answer instanceof EngineError ? refused(answer.code, answer.message) : answer;
    }
    invariant(deps.life() === "reborn", "only a birth that no copy shares is admitted");
    const map = yield* ask({ kind: "cluster.read" });
    if (map.kind !== "cluster.is") return map;
    const required = yield* deps.askProtections(member, CHANGE_MS);
    if (required instanceof EngineError) return refused(required.code, required.message);
    // A member of 0.10.0 does not know the question.
    if (required.kind === "cluster.protected")
      mustBeProtected(deps.name, deps.protection, required.protections);
    else if (!isRefusal(required, "UNKNOWN_REQUEST")) return required;
    const own = map.members.find(({ id }) => id === deps.name);
    const rank = own?.rank ?? Math.max(...map.members.map((each) => each.rank)) + 1;
    const disk = { id: deps.name, rank, birth: deps.birth() };
    const renewal = { kind: "cluster.renew", ...disk, ...deps.keys() } as const;
    const first = yield* ask({ ...renewal, was: own?.birth ?? null });
    if (own !== undefined || first.kind !== "refused" || first.code !== "NODE_EXISTS") return first;

    // The node is a member without a vote, or else it is invited with the prepared disk ID.
    const invited = first.mine.length > 0 ? first.mine : null;
    const change = { kind: "cluster.change", ...disk } as const;
    let answer = yield* ask({ ...change, what: "replace" });
    const was = answer.kind === "cluster.is" ? disk.birth : null;
    if (invited !== null && isRefusal(answer, "UNKNOWN_NODE"))
      answer = yield* ask({ ...change, what: "cancel", birth: invited });
    return answer.kind === "cluster.is" ? yield* ask({ ...renewal, was }) : answer;
  }
}
