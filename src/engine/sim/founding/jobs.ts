/**
 * A simulated process whose work is written as generators, as the real one is written with `await`.
 * A job yields to ask other nodes, or to let time pass.
 */
import { arm, disarm } from "../../base/effect-list.ts";
import type { Core, Effect, Event } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import type { JoinAnswer, JoinRequest } from "./messages.ts";

type Asking = { readonly to: readonly NodeId[]; readonly body: JoinRequest };
/** It ends after `forMs`, or once every node that was asked has answered or is lost. */
type Wait = { readonly forMs: number; readonly asking?: Asking };
/** By address. A node that gave no answer has null, or no entry. */
type Answers = Map<NodeId, JoinAnswer | null>;
export type Job<Result = void> = Generator<Wait, Result, Answers>;

export abstract class JobProcess implements Core<JoinRequest, JoinAnswer, JoinRequest, JoinAnswer> {
  abstract readonly name: string;
  out: Effect<JoinRequest, JoinAnswer>[] = [];
  /** By the number of its requests and of its timer. */
  private readonly waits = new Map<number, { job: Job; to: readonly NodeId[]; answers: Answers }>();
  private lastNumber = 0;

  protected abstract run(): Job;
  protected abstract serve(id: number, body: JoinRequest): Job;

  step(event: Event<JoinRequest, JoinAnswer>): readonly Effect<JoinRequest, JoinAnswer>[] {
    this.out = [];
    if (event.kind === "start") this.advance(this.run(), new Map());
    if (event.kind === "request") this.advance(this.serve(event.id, event.body), new Map());
    if (event.kind === "timer") this.end(Number(event.timer));
    if (event.kind === "message") this.hear(event.requestId, event.from, event.body);
    if (event.kind === "lost")
      for (const number of [...this.waits.keys()]) this.hear(number, event.peer, null);
    return this.out;
  }

  private hear(number: number, from: NodeId, body: JoinAnswer | null): void {
    const wait = this.waits.get(number);
    if (wait === undefined || !wait.to.includes(from) || wait.answers.has(from)) return;
    if (wait.answers.set(from, body).size === wait.to.length) this.end(number);
  }

  private end(number: number): void {
    const wait = this.waits.get(number);
    this.waits.delete(number);
    disarm(this, String(number));
    if (wait !== undefined) this.advance(wait.job, wait.answers);
  }

  private advance(job: Job, answers: Answers): void {
    const { done, value } = job.next(answers);
    if (done === true) return;
    const { forMs, asking } = value;
    const requestId = ++this.lastNumber;
    this.waits.set(requestId, { job, to: asking?.to ?? [], answers: new Map() });
    if (asking !== undefined)
      for (const to of asking.to) this.out.push({ kind: "send", to, requestId, body: asking.body });
    arm(this, String(requestId), forMs);
  }
}

export function* askOne(to: NodeId, body: JoinRequest, forMs: number): Job<JoinAnswer | null> {
  const answers = yield { forMs, asking: { to: [to], body } };
  return answers.get(to) ?? null;
}
