/**
 * The first start of an empty directory from settings (docs/design/founding.md). The node asks the
 * listed nodes in rounds, until it has founded the cluster or a member has admitted it.
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import type { Task } from "../../host/task.ts";
import {
  Founder,
  type FounderReport,
  type FoundingWait,
  type PollRound,
  whyNotFoundable,
} from "../../paxos/cluster/founding.ts";
import { awaitsPeerStart, type Reachability } from "../../paxos/cluster/reach.ts";
import { RecentCallers } from "./callers.ts";
import type { FirstStartDeps } from "./deps.ts";
import { findClaimedDisk } from "./marked-disk.ts";
import { WaitReport } from "./wait-report.ts";

const ROUND_MS = 250;
/** The errors that a retry cannot fix. */
const FINAL_CODES: readonly string[] = ["BAD_CONFIG", "NODE_RUNNING", "USAGE"];

/** The dependencies of an empty node's first start. `Said` is a peer's report, and `Welcome` holds a config. */
export type NewcomerDeps<Said extends FounderReport, Welcome> = FirstStartDeps & {
  /** Requests the state of every listed node, including this one. */
  askRound(): Task<PollRound<Said>>;
  askEntry(member: string): Task<Welcome | EngineError>;
  /** Opens the peer port, and records each connection in `callers`. Returns a function that closes the port. */
  listen(callers: RecentCallers): () => void;
  /** Builds the config of the new cluster whose founders replied in this round. */
  foundingConfig(round: PollRound<Said>): Welcome;
};

type AdmissionWait = FoundingWait & { readonly lacksMajority: boolean };

const reachIn = (round: PollRound): PollRound<Reachability> =>
  new Map(
    [...round].map(([name, reasons]) => [name, "detail" in reasons ? reasons.kind : "answers"]),
  );

export class Newcomer<Said extends FounderReport, Welcome> {
  readonly founder: Founder;
  readonly report: WaitReport;
  /** Whether this node waits only for nodes that have not been started. */
  isAwaitingStart = false;
  private readonly deps: NewcomerDeps<Said, Welcome>;
  private listener: { readonly callers: RecentCallers; close(): void } | null = null;
  /** Set once no sign of an existing cluster was found. Later peer connections come from faster co-founders. */
  private mayFound = false;

  /** `terms` are the settings on which founders must agree. */
  constructor(deps: NewcomerDeps<Said, Welcome>, birth: string, terms: string) {
    this.deps = deps;
    this.founder = new Founder(deps.name, birth, terms);
    this.report = new WaitReport(deps);
  }

  /** Joins the cluster. Returns null if told to stop. Throws BAD_CONFIG or a final refusal. */
  *join(): Task<Welcome | null> {
    try {
      while (!this.deps.isStopping()) {
        const joined = yield* this.runRound();
        if (joined !== null) return joined;
      }
      return null;
    } finally {
      this.stopListening();
    }
  }

  private *runRound(): Task<Welcome | null> {
    const { deps, founder } = this;
    const round = yield* deps.askRound();
    const callers = this.listenDuring(round);
    const next = (yield* this.objection(round, callers)) ?? founder.next(round);
    if (next.kind === "fail") throw new EngineError("BAD_CONFIG", next.reason);
    if (next.kind === "found") {
      invariant(this.mayFound, "a node looks for signs of a cluster before it founds one");
      return deps.foundingConfig(round);
    }
    if (next.kind === "propose") {
      deps.mark("founding.proposes", `proposes ${founder.report().proposal}`);
      return null;
    }
    const outcome = next.kind === "enter" ? yield* this.enter(next.via) : next;
    if (outcome.kind === "admitted") return outcome.welcome;
    this.report.waits(outcome);
    const contacts = { self: deps.name, reach: reachIn(round), callers };
    // A cluster with a majority needs no further node, and would send its clients to this one.
    const needsOthers =
      "lacksMajority" in outcome ? outcome.lacksMajority === true : !outcome.isMistake;
    this.isAwaitingStart = needsOthers && awaitsPeerStart(contacts, { isFirstStart: true });
    yield* deps.pause(ROUND_MS);
    return null;
  }

  private stopListening(): void {
    this.listener?.close();
    this.listener = null;
  }

  /** Listens on the peer port while no member answers. Returns the recent callers. */
  private listenDuring(round: PollRound): readonly string[] | null {
    if ([...round.values()].some(({ kind }) => kind === "member")) {
      this.stopListening();
      return [];
    }
    if (this.listener === null) {
      const callers = new RecentCallers(this.deps, this.deps.listenMs);
      this.listener = { callers, close: this.deps.listen(callers) };
    }
    return this.listener.callers.recent();
  }

  /** Returns a reason not to found a cluster, such as a sign that one already exists, or null. */
  private *objection(
    round: PollRound,
    callers: readonly string[] | null,
  ): Task<FoundingWait | null> {
    const { name, birth } = this.founder.report();
    // A node may fail to reach itself, for example before its own host name resolves.
    const isFounder = ([id, reasons]: [string, FounderReport]): boolean =>
      reasons.kind === "empty"
        ? id !== name || reasons.birth === birth
        : id === name && "detail" in reasons;
    if (this.mayFound || ![...round].every(isFounder)) return null;
    const signs = { callers, markedDisk: yield* findClaimedDisk(this.deps) };
    const objection = whyNotFoundable(signs, "add that member to --peers, or stop it");
    this.mayFound = objection === null;
    return objection;
  }

  private *enter(
    members: readonly string[],
  ): Task<{ kind: "admitted"; welcome: Welcome } | AdmissionWait> {
    const { deps } = this;
    const refusals: EngineError[] = [];
    for (const member of members) {
      if (deps.isStopping()) break;
      const answer = yield* deps.askEntry(member);
      if (!(answer instanceof EngineError)) {
        const disk = this.founder.report().birth;
        deps.mark("founding.admitted", `is admitted by ${member}`);
        deps.events.info("admitted to the cluster", { by: member, disk });
        return { kind: "admitted", welcome: answer };
      }
      refusals.push(answer);
    }
    const [first] = refusals;
    if (first !== undefined && refusals.every(({ code }) => FINAL_CODES.includes(code)))
      throw first;
    const reasons = [...new Set(refusals.map(({ message }) => message))].join("; ");
    return {
      kind: "wait",
      reason: `the members have not admitted it: ${reasons}`,
      isMistake: false,
      lacksMajority: refusals.some(({ code }) => code === "PAXOS_NO_QUORUM"),
    };
  }
}
