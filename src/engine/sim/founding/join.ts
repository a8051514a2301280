/**
 * The simulated driver of `operations/join`: the process that runs a node's first start, and answers
 * the first starts of the others.
 */

import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { sleep, waitAtMost } from "../../host/host.ts";
import { allOf, type Task, TaskScope, until } from "../../host/task.ts";
import type { Events } from "../../operations/deps.ts";
import { type Admitter, admitApplicant, votersForJoiner } from "../../operations/join/admission.ts";
import type { RecentCallers } from "../../operations/join/callers.ts";
import type { FirstStartDeps } from "../../operations/join/deps.ts";
import { founderSettings, foundersIn } from "../../operations/join/founders.ts";
import { findClaimedDisk } from "../../operations/join/marked-disk.ts";
import { Newcomer } from "../../operations/join/newcomer.ts";
import { type DiskStage, PreparedStart } from "../../operations/join/prepared.ts";
import { UNPROTECTED } from "../../operations/join/protection.ts";
import { RELEASE_FORMAT } from "../../paxos/cluster/finalized.ts";
import type { FounderReport, PollRound } from "../../paxos/cluster/founding.ts";
import { type Answer, refusalError, refused, type WireRequest } from "../../wire/messages.ts";
import { type HostRequestEvent, SimHost, type SimHostOptions } from "../host/host.ts";
import { sha256OfText } from "../paxos/world.ts";
import {
  type EnterRequest,
  type JoinAnswer,
  type JoinConfig,
  type JoinRequest,
  shortenIds,
} from "./messages.ts";

/** What a node's disk holds beside its store. */
export type JoinDirectory = {
  birth: Uint8Array;
  life: DiskStage;
  config: JoinConfig | null;
  /** Whether the directory lists the machine's data disk. */
  knowsDataDisk: boolean;
};

/** A second disk of a machine, which may outlive its directory. It holds only its owner's marker. */
export type DataDisk = { markedBy: NodeId | null };

export type JoinMachine = {
  readonly name: NodeId;
  /** `--peers`: the addresses by name. */
  readonly peers: ReadonlyMap<NodeId, NodeId>;
  readonly dir: JoinDirectory;
  readonly dataDisk: DataDisk;
  readonly listenMs: number;
  newBirth(): Uint8Array;
  openReplica(): void;
  /** A view of the node's store, whose methods throw NOT_READY while it cannot be read. */
  store(config: JoinConfig): Pick<Admitter, "map" | "row" | "listed" | "isFounder">;
};

export const JOIN_PROCESS = "join";
const HELLO_MS = 2_000;
/** The timeout of a join request: a third of the real value, so that two members more often handle one request. */
const ENTER_MS = 5_000;
/** How long a write to the node's directory takes. A crash within this time loses the write. */
const WRITE_MS = 5;
const DATA_DIR = "/data";
/** Events are discarded, since the trace's marks have the same information. */
const NO_EVENTS: Events = { info() {}, warn() {}, error() {} };

function keysOf(birth: Uint8Array) {
  const key = sha256OfText(birth.toHex());
  return { key, cosignerKey: key, receiptKey: key };
}

export function joinConfigOf(disks: readonly { name: string; birth: string }[]): JoinConfig {
  const voters = disks.map(({ name, birth }, at) => ({
    id: name as NodeId,
    number: founderSettings(at).number,
    birth,
  }));
  const cluster = sha256OfText(JSON.stringify(voters)).slice(0, 8).toHex();
  return { cluster, voters, listed: voters.map(({ id }) => id) };
}

export class JoinProcess extends SimHost<JoinRequest> {
  override readonly name = JOIN_PROCESS;
  /** The state of the first start, or null if the directory was not empty when the process started. */
  newcomer: Newcomer<FounderReport, JoinConfig> | null = null;
  private readonly machine: JoinMachine;
  private readonly tasks = new TaskScope();
  private prepared: PreparedStart | null = null;
  /** The nodes that have called the peer port. Null unless an empty node listens on it. */
  private callers: RecentCallers | null = null;

  constructor(machine: JoinMachine, options: Omit<SimHostOptions<JoinRequest>, "inner">) {
    super(JOIN_PROCESS, { ...options, inner: { name: JOIN_PROCESS, step: () => [] } });
    this.machine = machine;
  }

  /** Whether this process holds the peer port, which the daemon takes over afterwards. */
  get isListening(): boolean {
    return this.callers !== null || this.prepared !== null;
  }

  override mark(name: string, text = name): void {
    super.mark(name, shortenIds(text));
  }

  protected start(): void {
    this.tasks.run(this.run());
  }

  protected serve(request: HostRequestEvent<JoinRequest>): boolean {
    this.tasks.run(this.answerTo(request), (body) =>
      this.emit({ kind: "answer", id: request.id, body: body as Answer }),
    );
    return true;
  }

  private *run(): Task {
    const { dir } = this.machine;
    try {
      const config = dir.config ?? (yield* this.joinCluster());
      // The daemon leaves a marked disk alone until the first start has seen the marker.
      if ((yield* findClaimedDisk(this.firstStartDeps())) === null) this.useDataDisk();
      if (dir.life !== "started") yield* this.startPrepared(config);
      this.useDataDisk();
      this.machine.openReplica();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.halt(error);
    }
  }

  private *answerTo({ from, body }: HostRequestEvent<JoinRequest>): Task<JoinAnswer> {
    const { name, dir } = this.machine;
    if (body.kind === "join.enter") return yield* this.welcome(body);
    if (body.kind === "join.hello") {
      const report: FounderReport | undefined =
        dir.config === null
          ? this.newcomer?.founder.report()
          : { kind: "member", name, cluster: dir.config.cluster };
      return report === undefined
        ? refused("NOT_READY", "it is starting")
        : { kind: "join.report", report };
    }
    this.callers?.heard(from);
    if (this.prepared === null) return refused("NOT_READY", "it is not a member yet");
    if (dir.config?.listed.includes(from) === true) return this.prepared.answer();
    this.prepared.heardUnlisted();
    return refused("PEER_UNKNOWN", `${name} does not list ${from}`);
  }

  /** Sends a request to a node. Returns an error if the link is lost or the request times out. */
  private *askNode(
    to: NodeId,
    body: JoinRequest,
    timeoutMs: number,
  ): Task<JoinAnswer | EngineError> {
    const call = this.call(to, body as WireRequest);
    const answer = (yield* waitAtMost(this, timeoutMs, call)) ? call.result() : null;
    if (answer === null) return new EngineError("TIMEOUT", `${to} does not answer`);
    const isLost = answer.kind === "refused" && answer.code === "UNAVAILABLE";
    return isLost ? refusalError(answer) : answer;
  }

  private *askHello(address: NodeId): Task<FounderReport> {
    const reply = yield* this.askNode(address, { kind: "join.hello" }, HELLO_MS);
    if (reply instanceof EngineError || reply.kind !== "join.report")
      return { kind: "silent", detail: "does not answer" };
    return reply.report;
  }

  private firstStartDeps(): FirstStartDeps {
    const { name, dir, dataDisk, listenMs } = this.machine;
    return {
      name,
      listenMs,
      monotonicMs: () => this.monotonicMs(),
      mark: (mark, text) => this.mark(mark, text),
      events: NO_EVENTS,
      pause: (ms) => sleep(this, ms, "round"),
      isStopping: () => false,
      dataDirs: () => [DATA_DIR],
      knowsDataDisks: () => atOnce(dir.knowsDataDisk),
      readMark: () => atOnce(dataDisk.markedBy && { node: dataDisk.markedBy }),
    };
  }

  private useDataDisk(): void {
    const { name, dir, dataDisk } = this.machine;
    dir.knowsDataDisk = true;
    dataDisk.markedBy = name;
  }

  private *joinCluster(): Task<JoinConfig> {
    const { peers, dir } = this.machine;
    const terms = `--peers ${[...peers].map(([each, at]) => (each === at ? at : `${each}=${at}`))}`;
    const newcomer: Newcomer<FounderReport, JoinConfig> = new Newcomer(
      {
        ...this.firstStartDeps(),
        askRound: () => this.askRound(),
        askEntry: (member) => this.askEntry(member as NodeId),
        listen: (callers) => {
          this.callers = callers;
          return () => {
            this.callers = null;
          };
        },
        foundingConfig: (round) => this.found(round, newcomer.founder.report()),
      },
      dir.birth.toHex(),
      terms,
    );
    this.newcomer = newcomer;
    const config = yield* newcomer.join();
    invariant(config !== null, "a simulated node is never told to stop");
    yield* sleep(this, WRITE_MS, "write");
    dir.config = config;
    this.mark("founding.moves-in", `has the config of cluster ${config.cluster}`);
    return config;
  }

  private *askRound(): Task<PollRound> {
    const peers = [...this.machine.peers];
    const reports = yield* allOf(peers.map(([, address]) => this.askHello(address)));
    return new Map(peers.map(([name], at) => [name, reports[at] as FounderReport]));
  }

  private *askEntry(member: NodeId): Task<JoinConfig | EngineError> {
    const { name, peers, dir } = this.machine;
    const address = peers.get(name) as NodeId;
    const entry: EnterRequest = { kind: "join.enter", name, address, birth: dir.birth.toHex() };
    const reply = yield* this.askNode(member, entry, ENTER_MS);
    if (reply instanceof EngineError) return reply;
    if (reply.kind === "refused") return refusalError(reply);
    invariant(reply.kind === "join.welcome", "a member welcomes or refuses");
    return reply.config;
  }

  private found(round: PollRound, own: FounderReport): JoinConfig {
    const config = joinConfigOf(foundersIn(round, this.machine.name, own));
    this.mark("founding.founds", `founds cluster ${config.cluster}`);
    return config;
  }

  private *welcome({ name: id, birth, address: at }: EnterRequest): Task<JoinAnswer> {
    const { config } = this.machine.dir;
    if (config === null) return refused("NOT_READY", "it is not a member yet");
    try {
      const admitter = this.admitterOf(config);
      const address = { peer: at, log: at, admin: at };
      const disk = Uint8Array.fromHex(birth);
      yield* admitApplicant(admitter, {
        id,
        birth: disk,
        ...keysOf(disk),
        address,
        release: RELEASE_FORMAT,
        protection: UNPROTECTED,
      });
      const unused = sha256OfText(`unused ${birth}`).slice(0, 8);
      const voters = votersForJoiner(admitter, id, unused).map((each) => ({
        id: each.id,
        number: each.number,
        birth: each.birth.toHex(),
      }));
      const listed = [...new Set([...config.listed, id])];
      return { kind: "join.welcome", config: { cluster: config.cluster, voters, listed } };
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return refused(error.code, error.message);
    }
  }

  /** What a member needs in order to admit a node. This world has no log, and so no log roles. */
  private admitterOf(config: JoinConfig): Admitter {
    const { name } = this.machine;
    return {
      ...this.machine.store(config),
      name,
      isPrimary: () => false,
      hasLogKey: () => false,
      protections: () => [],
      mark: (mark, text) => this.mark(mark, text),
      ask: (body) => this.askReplica(body),
      askBack: (admin) => this.askHello(admin as NodeId),
      makeRoom: () => atOnce(undefined),
    };
  }

  /** Sends a request to the local replica through the simulated network, which may delay and duplicate it. */
  private *askReplica(body: WireRequest): Task<Answer> {
    return yield* this.call(this.machine.name, body);
  }

  private *startPrepared({ cluster, voters }: JoinConfig): Task {
    const { name, dir } = this.machine;
    const scope = { cluster: Uint8Array.fromHex(cluster), epoch: 0, birth: utf8("no birth") };
    this.prepared = new PreparedStart({
      ...this.firstStartDeps(),
      name,
      members: voters.map(({ id, number, birth }) => ({
        name: id,
        voter: { number, birth: Uint8Array.fromHex(birth) },
      })),
      restored: null,
      probe: { kind: "paxos.probe", ...scope },
      keys: () => keysOf(dir.birth),
      birth: () => dir.birth,
      life: () => dir.life,
      setLife: (life) => this.setLife(life),
      ask: (to, body, timeoutMs) => this.askNode(to, body, timeoutMs) as Task<Answer | EngineError>,
      protection: UNPROTECTED,
      askProtections: () => atOnce({ kind: "cluster.protected", protections: [] }),
      onWait: () => {},
    });
    yield* this.prepared.run();
    this.prepared = null;
  }

  private *setLife(life: DiskStage): Task {
    const { dir } = this.machine;
    yield* sleep(this, WRITE_MS, "write");
    if (life === "reborn") dir.birth = this.machine.newBirth();
    dir.life = life;
  }
}

const atOnce = <T>(value: T): Task<T> => until((done) => done(value));
