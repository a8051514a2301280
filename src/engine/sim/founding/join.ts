/**
 * The simulated driver of `src/engine/node/join`: a node's first start, and its side of the others'.
 * It makes the same calls in the same order, and leaves every decision to `paxos/founding.ts` and
 * `paxos/admission.ts`.
 */
import { utf8 } from "../../base/bytes.ts";
import { answer, halt, mark } from "../../base/effect-list.ts";
import { EngineError, type ErrorCode } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { type Admitter, admit, isAdmitted, votersFor } from "../../paxos/admission.ts";
import {
  Founder,
  firstStartAnswer,
  pastIn,
  preparedStep,
  type Report,
  type Round,
  type Signs,
  type Unheard,
} from "../../paxos/founding.ts";
import { type Answer, refused } from "../../wire/messages.ts";
import { digest } from "../paxos/world.ts";
import { askOne, type Job, JobProcess } from "./jobs.ts";
import {
  type Config,
  type Entry,
  type JoinAnswer,
  type JoinRequest,
  shortened,
} from "./messages.ts";

/** What a node's disk holds beside its store. */
export type Directory = {
  birth: Uint8Array;
  life: "prepared" | "reborn" | "started";
  config: Config | null;
};

export type Machine = {
  readonly name: NodeId;
  /** `--peers`: the addresses by name. */
  readonly peers: ReadonlyMap<NodeId, NodeId>;
  readonly dir: Directory;
  newBirth(): Uint8Array;
  openReplica(): void;
  /** Its methods throw NOT_READY while the store cannot be read. */
  admitter(config: Config): Admitter;
};

export const JOIN = "join";
const ROUND_MS = 250;
const HELLO_MS = 2_000;
/** A third of the real time, so that two members more often work on one request. */
const ENTER_MS = 5_000;
const CHANGE_MS = 10_000;
/** A crash within this time loses the config. */
const WRITE_MS = 5;
const UNHEARD: Unheard = { kind: "silent", detail: "does not answer" };
/** A simulated prepared cluster has no data disks, and no later members that could call. */
const NO_SIGNS: Signs = { callers: [], markedDisk: null };

const reportIn = (said: JoinAnswer | null | undefined): Report =>
  said?.kind === "join.report" ? said.report : UNHEARD;

function keysOf(birth: Uint8Array) {
  const key = digest(birth.toHex());
  return { birth, key, cosignerKey: key, receiptKey: key };
}

export function configOf(disks: readonly { name: string; birth: string }[]): Config {
  const voters = disks.map(({ name, birth }, at) => ({
    id: name as NodeId,
    number: at + 1,
    birth,
  }));
  const cluster = digest(JSON.stringify(voters)).slice(0, 8).toHex();
  return { cluster, voters, listed: voters.map(({ id }) => id) };
}

export class JoinProcess extends JobProcess {
  readonly name = JOIN;
  readonly founder: Founder;
  private readonly machine: Machine;
  private reason = "";

  constructor(machine: Machine) {
    super();
    const { name, dir, peers } = machine;
    const terms = `--peers ${[...peers].map(([each, at]) => (each === at ? at : `${each}=${at}`))}`;
    this.machine = machine;
    this.founder = new Founder(name, dir.birth.toHex(), terms);
  }

  protected *run(): Job {
    const { dir } = this.machine;
    if (dir.config === null) {
      const config = yield* this.waitForConfig();
      if (config === null) return;
      yield { forMs: WRITE_MS };
      dir.config = config;
      mark(this, "founding.moves-in", shortened(`has the config of cluster ${config.cluster}`));
    }
    while (dir.life !== "started") yield* this.startPrepared(dir.config);
    this.machine.openReplica();
  }

  protected *serve(id: number, body: JoinRequest): Job {
    const { name, dir } = this.machine;
    if (body.kind === "join.enter") return answer(this, id, yield* this.welcome(body));
    if (body.kind !== "join.hello")
      return answer(this, id, firstStartAnswer(dir.life === "reborn"));
    const report: Report =
      dir.config === null
        ? this.founder.report()
        : { kind: "member", name, cluster: dir.config.cluster };
    answer(this, id, { kind: "join.report", report });
  }

  private *pause(reason: string): Job {
    if (reason !== this.reason) mark(this, "founding.waits", shortened(`waits: ${reason}`));
    this.reason = reason;
    yield { forMs: ROUND_MS };
  }

  /** Null if the node gives up. */
  private *waitForConfig(): Job<Config | null> {
    const { name, peers, dir } = this.machine;
    const address = peers.get(name) as NodeId;
    const entry: Entry = { kind: "join.enter", name, address, birth: dir.birth.toHex() };
    for (;;) {
      const asking = { to: [...peers.values()], body: { kind: "join.hello" } } as const;
      const answers = yield { forMs: HELLO_MS, asking };
      const round = new Map([...peers].map(([each, at]) => [each, reportIn(answers.get(at))]));
      const next = this.founder.next(round);
      if (next.kind === "found") return this.found(round);
      if (next.kind === "fail") {
        halt(this, "BAD_CONFIG", next.reason);
        return null;
      }
      if (next.kind === "propose")
        mark(this, "founding.proposes", shortened(`proposes ${this.founder.report().proposal}`));
      if (next.kind === "wait") yield* this.pause(next.reason);
      if (next.kind !== "enter") continue;
      for (const member of next.via) {
        const said = yield* askOne(member as NodeId, entry, ENTER_MS);
        if (said?.kind !== "join.welcome") continue;
        mark(this, "founding.admitted", `is admitted by ${member}`);
        return said.config;
      }
      yield* this.pause("the members have not admitted it");
    }
  }

  private found(round: Round): Config {
    const reports = new Map(round).set(this.machine.name, this.founder.report()).values();
    const config = configOf([...reports].filter((each) => each.kind === "empty"));
    mark(this, "founding.founds", shortened(`founds cluster ${config.cluster}`));
    return config;
  }

  private *welcome(entry: Entry): Job<JoinAnswer> {
    const { config } = this.machine.dir;
    if (config === null) return refused("NOT_READY", "it is not a member yet");
    try {
      const admitter = this.machine.admitter(config);
      yield* this.runAdmission(admitter, entry);
      const unused = digest(`unused ${entry.birth}`).slice(0, 8);
      const voters = votersFor(admitter, entry.name, unused).map(({ id, number, birth }) => ({
        id,
        number,
        birth: birth.toHex(),
      }));
      const listed = [...new Set([...config.listed, entry.name])];
      return { kind: "join.welcome", config: { cluster: config.cluster, voters, listed } };
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      mark(this, "founding.refuses", shortened(`refuses ${entry.name}: ${error.message}`));
      return refused(error.code, error.message);
    }
  }

  /** Its calls to the replica cross the network, which delays and repeats them. */
  private *runAdmission(admitter: Admitter, { name: id, birth, address: at }: Entry): Job {
    const address = { peer: at, log: at, admin: at };
    const applicant = { id, ...keysOf(Uint8Array.fromHex(birth)), address };
    const disk = shortened(`disk ${birth} of ${id}`);
    if (isAdmitted(admitter, applicant)) return mark(this, "founding.known", `knows ${disk}`);
    const calls = admit(admitter, applicant);
    let next = calls.next();
    while (next.done !== true) {
      const call = next.value;
      let report: Report | null = null;
      if (call.kind === "ask") {
        const said = yield* askOne(admitter.name, call.body, CHANGE_MS);
        if (said?.kind === "refused") throw new EngineError(said.code as ErrorCode, said.text);
        if (said === null) throw new EngineError("TIMEOUT", "its replica does not answer");
      } else if (call.kind === "ask-back") {
        mark(this, "founding.asks-back", `asks whether ${disk} is at its address`);
        report = reportIn(yield* askOne(call.admin as NodeId, { kind: "join.hello" }, HELLO_MS));
      }
      next = calls.next(report);
    }
    if (next.value === "renewed") mark(this, "founding.renews", `had ${disk} decided`);
    if (next.value === "invited") mark(this, "founding.invites", `has invited ${disk}`);
  }

  /** One round of a directory from `node init`. */
  private *startPrepared({ cluster, voters }: Config): Job {
    const { name, dir } = this.machine;
    const others = voters.filter(({ id }) => id !== name);
    const scope = { cluster: Uint8Array.fromHex(cluster), epoch: 0, birth: utf8("no birth") };
    const asking = {
      to: others.map(({ id }) => id),
      body: { kind: "paxos.probe", ...scope } as const,
    };
    const answers = yield { forMs: HELLO_MS, asking };
    const pasts = new Map(
      others.map(({ id, birth }) => {
        const said = answers.get(id) as Answer | null | undefined;
        return [id, said ? pastIn(said, Uint8Array.fromHex(birth)) : UNHEARD];
      }),
    );
    const next =
      dir.life === "prepared"
        ? preparedStep(
            name,
            voters.map(({ id }) => id),
            pasts,
            NO_SIGNS,
          )
        : ({ kind: "renew" } as const);
    if (next.kind === "wait") return yield* this.pause(next.reason);
    if (next.kind === "keep") mark(this, "founding.keeps", "keeps the prepared birth");
    else if (!(yield* this.renew(asking.to.filter((id) => pasts.get(id)?.kind === "used"))))
      return yield* this.pause("a majority of the other members must admit this disk");
    yield { forMs: WRITE_MS };
    dir.life = "started";
  }

  private *renew(members: readonly NodeId[]): Job<boolean> {
    const { name: id, dir } = this.machine;
    if (dir.life === "prepared") {
      Object.assign(dir, { life: "reborn", birth: this.machine.newBirth() });
      mark(this, "founding.reborn", shortened(`takes the new birth ${dir.birth.toHex()}`));
    }
    for (const member of members) {
      const map = yield* askOne(member, { kind: "cluster.read" }, CHANGE_MS);
      const own = map?.kind === "cluster.is" && map.members.find((each) => each.id === id);
      if (!own) continue;
      const renewal = { id, rank: own.rank, was: own.birth, ...keysOf(dir.birth) };
      const said = yield* askOne(member, { kind: "cluster.renew", ...renewal }, CHANGE_MS);
      if (said?.kind !== "cluster.is") continue;
      mark(this, "founding.admitted", `is admitted by ${member}`);
      return true;
    }
    return false;
  }
}
