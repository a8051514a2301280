/** The operator's three honest witnesses. A seed chooses how many make a quorum, and which are away. */
import { utf8 } from "../../../src/engine/base/bytes.ts";
import type { AuditPlan } from "../../../src/engine/client/audit/run.ts";
import { createLogTrust } from "../../../src/engine/client/audit/trust.ts";
import { Rng } from "../../requests/rng.ts";
import { LOG_KEY, type Operator, policyWithUrls } from "./operator.ts";

const NO_ANSWER = { status: 0, body: utf8("no answer") };
const extend = (entries: string[], seen: string[]): boolean =>
  seen.every((each, at) => entries[at] === each);

export class Witnessed {
  readonly all = ["w1", "w2", "w3"].map((name) => ({
    name,
    seen: [] as string[],
    note: "",
    isAway: false,
    showsCheckpoint: true,
  }));
  readonly plan: Partial<AuditPlan>;
  private readonly operator: Operator;
  private readonly rng: Rng;
  private readonly quorum: number;

  constructor(operator: Operator, seed: number) {
    this.operator = operator;
    this.rng = new Rng(seed + 1_000_000);
    this.quorum = this.rng.pick([1, 1, 2, 3]);
    const at = (url: string) => this.all.find(({ name }) => url.includes(`/${name}`))!;
    this.plan = {
      trust: createLogTrust(LOG_KEY, policyWithUrls(this.quorum)),
      post: async ({ url, oldSize, size }) => {
        const { seen, isAway } = at(url);
        const status = oldSize !== seen.length ? 409 : extend(this.entries(), seen) ? 200 : 422;
        const reply = isAway ? NO_ANSWER : { status, body: utf8(`${seen.length}\n`) };
        return { kind: "witness.answered", oldSize, size, ...reply };
      },
      get: async (url) => {
        const { note, isAway, showsCheckpoint } = at(url);
        return isAway ? NO_ANSWER : { status: showsCheckpoint ? 200 : 404, body: utf8(note) };
      },
    };
  }

  /** A quorum is always present. Each of them cosigns only what extends the last checkpoint that it saw. */
  publish(): void {
    const { operator, all, rng } = this;
    this.loadFailures();
    for (let spare = all.length - this.quorum; spare > 0; spare--) rng.pick(all).isAway = true;
    operator.publish().agesMs = [];
    const [entries, note] = [this.entries(), operator.checkpoint()];
    for (const each of all)
      if (!each.isAway && extend(entries, each.seen)) Object.assign(each, { seen: entries, note });
    // The operator keeps the cosignatures of older checkpoints.
    operator.agesMs = all.map(({ seen }) => (extend(seen, entries) ? 0 : null));
  }

  loadFailures(): void {
    for (const each of this.all) each.isAway = false;
  }

  forget(): void {
    for (const each of this.all) each.seen = [];
    this.publish();
  }

  /** Those that have cosigned an entry which the log now lacks. */
  knowingBetter() {
    return this.all.filter(({ seen }) => !extend(this.entries(), seen));
  }

  private entries(): string[] {
    return this.operator.entries.map((each) => each.toHex());
  }
}
