/**
 * Sends the requests of an `access` seed, and compares each response with the model:
 *   A-open    no request passes that an acknowledged change has forbidden, at any node
 *   A-shut    no request is refused that the changes allow
 *   A-shown   a response has the data that was written, and only what its sender may see
 *   A-log     no node logs a secret
 *   A-gate    a node that has just served does not turn a request away before an election can end
 * Changes are made one at a time, so the model is exact between them. Probes overlap them, and may get
 * the answer of any state that held while they were open.
 */

import type { NodeId } from "../../base/ids.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import type { Task } from "../../host/task.ts";
import type { S3Admin } from "../../s3/admin/routes.ts";
import type { ClientRequest, ClientResponse } from "../s3/exchange.ts";
import type { SimS3Host } from "../s3/node.ts";
import { failureCodeOf, outcomeText, type SimS3Request } from "../s3/replies.ts";
import type { S3Sim } from "../s3/simulation.ts";
import { runFor } from "../world/steer.ts";
import { AccessModel, type Credential, type Sender } from "./model.ts";
import { DEADLINE_STEP_MS } from "./rules.ts";

export const REFUSED = "refused";
export const PASSED = "passed";
/** The expectation of a request for which the model has none. */
export const ANYTHING = "anything";

/** The most by which the time on which the nodes agree differs from the true one. */
const CLOCK_ERROR_MS = 1_000;
const READY_MS = 20_000;
/** A gateway waits longer than this for an election. */
const ELECTION_MS = 4_000;
const KEY_ERRORS = ["InvalidToken", "ExpiredToken"];

export type Probe = {
  readonly text: string;
  readonly request: ClientRequest;
  /** The answer that the model gives at this time: REFUSED, ANYTHING, or what `describe` must return. */
  expected(atMs: number): string;
  /** Sums up a response that is no refusal. By default it has PASSED. */
  describe?(response: ClientResponse): string;
};

export type Change = Pick<Probe, "text" | "request"> & {
  isAllowed(atMs: number): boolean;
  /** Notes the change in the model, once it is acknowledged. */
  apply(response: ClientResponse): void;
};

type Sent = { readonly sentMs: number; request: SimS3Request; response: ClientResponse | null };
type OpenProbe = { readonly probe: Probe; readonly sent: Sent; readonly expected: Set<string> };

export const passesIf = (isAllowed: boolean): string => (isAllowed ? PASSED : REFUSED);
const isRefusal = ({ status, error }: ClientResponse): boolean =>
  status === 403 || KEY_ERRORS.includes(error ?? "");
const isUndecided = ({ status, isReset }: ClientResponse): boolean =>
  isReset || (status >= 500 && status !== 501);

export class Referee {
  readonly model = new AccessModel();
  readonly sim: S3Sim;
  readonly rng: Prng;
  /** The node that has a fault. No change goes there. */
  victim: NodeId | null = null;
  /** False once a change has ended without an answer, after which the model knows nothing. */
  isCertain = true;
  private open: OpenProbe[] = [];
  private readonly lastServedMs = new Map<SimS3Host, number>();
  private nameCount = 0;

  constructor(sim: S3Sim, rng: Prng) {
    this.sim = sim;
    this.rng = rng;
  }

  /** The true time. */
  get nowMs(): number {
    return this.sim.world.epochMs + this.sim.world.nowMs;
  }

  newName(kind: string): string {
    return `${kind}-${++this.nameCount}`;
  }

  /** Any credential, and mostly one that works. */
  anyCredential(): Credential {
    const { model, rng } = this;
    const others = model.credentials.slice(1);
    const working = others.filter((each) => model.works(each, this.nowMs));
    const pool = nextChance(rng, 0.75) ? working : others;
    return pool.length === 0 ? model.root : pickRandom(rng, pool);
  }

  anySender(): Sender {
    if (nextChance(this.rng, 0.85)) return this.anyCredential();
    return nextChance(this.rng, 0.7) ? null : this.model.root;
  }

  /** Sends a probe to any node, and often to the one that may have missed a change. */
  probe(probe: Probe): void {
    const { victim, rng, sim } = this;
    const via = victim !== null && nextChance(rng, 0.4) ? victim : pickRandom(rng, sim.cluster.ids);
    this.open.push({ probe, sent: this.send(via, probe), expected: new Set() });
    this.noteExpectations(this.open.slice(-1));
  }

  /** Makes a change at a healthy node, and returns whether it was acknowledged. */
  change(change: Change): boolean {
    const via = this.healthyNode();
    if (via === null) return false;
    const sent = this.send(via, change);
    this.sim.wait([sent.request]);
    const { response } = sent;
    if (response === null || isUndecided(response)) return this.giveUp();
    const isDone = response.error === null;
    const expected = new Set(
      this.timesSince(sent.sentMs).map((ms) => passesIf(change.isAllowed(ms))),
    );
    // Any other error says that the change does not fit the state, which the model does not predict.
    if (isDone || isRefusal(response)) this.compare(change, expected, passesIf(isDone), response);
    if (isDone) this.update(() => change.apply(response));
    return isDone;
  }

  /** Makes a change by the operator's routes, which take the admin token. */
  administer(text: string, work: (admin: S3Admin) => Task<unknown>, apply: () => void): void {
    const via = this.healthyNode();
    if (via === null) return;
    const request = this.sim.administer(via, text, work);
    this.sim.wait([request]);
    if (failureCodeOf(request) === null) this.update(apply);
    else this.giveUp();
  }

  /** Sends a request to a healthy node. The returned function waits for its response. */
  begin(probe: Pick<Probe, "text" | "request">): () => ClientResponse | null {
    const via = this.healthyNode();
    const sent = via === null ? null : this.send(via, probe);
    return () => {
      if (sent !== null) this.sim.wait([sent.request]);
      return sent?.response ?? null;
    };
  }

  /** Checks the probes that have ended, and the nodes' logs. Throws BrokenInvariant. */
  judge(): void {
    if (!this.isCertain) return;
    const ended = this.open.filter(({ sent }) => outcomeText(sent.request) !== null);
    this.open = this.open.filter((each) => !ended.includes(each));
    this.noteExpectations(ended);
    for (const { probe, sent, expected } of ended) {
      const { response } = sent;
      if (response === null || isUndecided(response)) continue;
      const actual = isRefusal(response) ? REFUSED : (probe.describe?.(response) ?? PASSED);
      this.compare(probe, expected, actual, response);
    }
    for (const id of this.sim.cluster.ids) {
      const lines = this.sim.cluster.nodeAt(id)?.gateway.accessLines.splice(0) ?? [];
      const text = JSON.stringify(lines);
      if (
        lines.length > 0 &&
        this.model.credentials.some(({ secretKey }) => text.includes(secretKey))
      )
        throw new BrokenInvariant(`A-log ${id} has logged a secret: ${text}`);
    }
  }

  awaitProbes(): void {
    this.sim.wait(this.open.map(({ sent }) => sent.request));
    this.judge();
  }

  /** The times that a node may have taken for the present since then, but for those between deadlines. */
  timesSince(sinceMs: number): number[] {
    const times = [this.nowMs + CLOCK_ERROR_MS];
    for (
      let ms = sinceMs - CLOCK_ERROR_MS;
      ms < this.nowMs + CLOCK_ERROR_MS;
      ms += DEADLINE_STEP_MS / 2
    )
      times.push(ms);
    return times;
  }

  private update(apply: () => void): void {
    this.noteExpectations(this.open);
    apply();
    this.noteExpectations(this.open);
  }

  private noteExpectations(probes: readonly OpenProbe[]): void {
    for (const { probe, sent, expected } of probes)
      for (const ms of this.timesSince(sent.sentMs)) expected.add(probe.expected(ms));
  }

  private compare(
    { text, request }: Pick<Probe, "text" | "request">,
    expected: ReadonlySet<string>,
    actual: string,
    { status, error }: ClientResponse,
  ): void {
    this.sim.world.trace.mark(passesIf(actual !== REFUSED));
    if (expected.has(actual) || expected.has(ANYTHING)) return;
    const isShut = actual === REFUSED;
    const name = isShut
      ? "A-shut"
      : expected.has(REFUSED) && expected.size === 1
        ? "A-open"
        : "A-shown";
    const by = request.by === null ? "a stranger" : (request.by ?? this.model.root).accessKey;
    throw new BrokenInvariant(
      `${name} ${text} by ${by} got ${status} ${error ?? "OK"} (${actual}), expected ${[...expected].join(" or ")}`,
    );
  }

  private giveUp(): false {
    this.isCertain = false;
    this.sim.world.trace.mark("uncertain");
    return false;
  }

  /** Waits until the nodes without a fault follow one of their own, and picks one. */
  private healthyNode(): NodeId | null {
    const { cluster, world } = this.sim;
    const others = cluster.ids.filter((id) => id !== this.victim);
    const isReady = (id: NodeId): boolean =>
      cluster.isGateOpen(id) && cluster.nodeAt(id)?.leader() !== this.victim;
    if (this.isCertain && !others.every(isReady))
      runFor(world, READY_MS, () => others.every(isReady));
    return this.isCertain && others.every(isReady) ? pickRandom(this.rng, others) : null;
  }

  private send(via: NodeId, { text, request }: Pick<Probe, "text" | "request">): Sent {
    const { cluster, clients } = this.sim;
    const [host, sentMs] = [cluster.nodeAt(via), this.nowMs];
    const wasShut = host?.isGateOpen() === false;
    const read = (response: ClientResponse): undefined => {
      sent.response = response;
      if (host !== null) this.checkGate(host, response, wasShut && this.nowMs === sentMs);
    };
    const sent: Sent = { sentMs, response: null, request: clients.send(via, text, request, read) };
    return sent;
  }

  /** `isAtOnce` says that the request found the gate shut, and was answered in the same instant. */
  private checkGate(host: SimS3Host, { status }: ClientResponse, isAtOnce: boolean): void {
    const sinceMs = this.nowMs - (this.lastServedMs.get(host) ?? Number.NEGATIVE_INFINITY);
    if (status === 503 && isAtOnce && host.isWhole && sinceMs < ELECTION_MS)
      this.sim.clients.violation ??= `A-gate ${host.self} served ${sinceMs} ms ago, and waits for no election`;
    if (status < 500 && host.isGateOpen()) this.lastServedMs.set(host, this.nowMs);
  }
}
