/**
 * Asks the evaluator of requests what one holder may do with the samples of a place, and sums that up.
 */

import type { Statement } from "../../policy/statement.ts";
import { type Decision, ruleOf } from "../access/decision.ts";
import type { AccessCheck } from "../access/judge.ts";
import { Permissions } from "../access/permissions.ts";
import type { S3Call } from "../call.ts";
import type { Cell, Operation, Reason, Verdict } from "./answer.ts";
import { placeText, type SurveyedPlace } from "./places.ts";
import { patternOf, SAMPLE_COUNT_MAX, samplesOf } from "./samples.ts";

const REASONS_MAX = 12;
const ANY_VERSION = "any";
const RANKS: Readonly<Record<Verdict, number>> = { refused: 0, conditional: 1, allowed: 2 };
const ACTIONS = {
  read: "GetObject",
  readVersions: "GetObject",
  list: "ListBucket",
  write: "PutObject",
  delete: "DeleteObject",
} as const;

/** One request that stands for those to the keys of `where`. */
export type Probe = Pick<AccessCheck, "key" | "versionId" | "delimiter"> & {
  readonly where: string;
  readonly isStored?: boolean;
  /** Whether it is a listing of a wider place, which counts only if it shows this one's names. */
  readonly isWider?: boolean;
};

/** What one key, or a stranger, may do in one bucket. */
export class SupposedCaller {
  readonly statements: readonly Statement[];
  readonly patterns: readonly string[];
  private readonly permissions: Permissions;
  private readonly isAnyPerson: boolean;
  private readonly hasConditions: boolean;

  /** `call` is from `S3Call.supposing`. */
  constructor(call: S3Call, isAnyPerson: boolean) {
    const { grants = [], identity } = call.caller.key ?? {};
    this.permissions = new Permissions(call);
    this.isAnyPerson = isAnyPerson;
    const own = [...(identity?.allows ?? []), ...(identity?.inline ?? [])];
    this.statements = [...this.permissions.policy, ...own];
    this.hasConditions = this.statements.some(({ conditions }) => conditions.length > 0);
    this.patterns = [
      ...this.statements.flatMap(({ patterns }) => patterns),
      ...grants.map(({ bucket, prefix }) => `${bucket}/${patternOf(prefix ?? "")}*`),
    ];
  }

  reasonFor(
    operation: Operation,
    { where, isStored = false, isWider: _, ...named }: Probe,
  ): Reason {
    const decide = (isBestCase: boolean): Decision => {
      const supposed = { isBestCase, isAnyObject: !isStored, isAnyPerson: this.isAnyPerson };
      return this.permissions.decide({ action: ACTIONS[operation], ...named, supposed });
    };
    const best = decide(true);
    if (!best.isAllowed) return { verdict: "refused", where, rule: ruleOf(best) };
    const worst = this.hasConditions ? decide(false) : best;
    if (worst.isAllowed) return { verdict: "allowed", where, rule: ruleOf(worst) };
    return { verdict: "conditional", where, rule: ruleOf(worst.by === null ? best : worst) };
  }
}

/** The requests that stand for all that these callers could send to a place, and whether they are all. */
export function probesOf(
  place: SurveyedPlace,
  callers: readonly SupposedCaller[],
): { readonly of: Record<Operation, readonly Probe[]>; readonly isComplete: boolean } {
  const { name, prefix, isObject, versionId, ownAcls } = place;
  const where = placeText(place);
  const samples = (patterns: readonly string[]): Probe[] =>
    samplesOf(`${name}/${prefix}`, patterns)
      .map(({ path, where }) => ({ key: path.slice(name.length + 1), where }))
      .filter(({ key }) => key !== "");
  const listPatterns = callers
    .flatMap(({ statements }) => statements.flatMap(({ conditions }) => conditions))
    .flatMap(({ key, texts }) => (key === "s3:prefix" ? texts : []))
    .map((text) => `${name}/${text}`);
  const patterns = callers.flatMap((caller) => caller.patterns);
  const objects = isObject ? [{ key: prefix, where, isStored: true }] : samples(patterns);
  const stored = ownAcls.map((key) => ({ key, where: `${name}/${key}`, isStored: true }));
  const inside = isObject
    ? []
    : listPatterns.length > 0
      ? samples([...patterns, ...listPatterns])
      : objects;
  // A condition can allow any shorter prefix, as mc's does with a folder's name without its slash.
  const wider = Array.from(
    prefix.matchAll(listPatterns.length > 0 ? /./gsu : /^./gsu),
    ({ index }) => ({
      key: prefix.slice(0, index),
      where,
      // A delimiter hides the names in deeper folders.
      ...(prefix.includes("/", index) && { delimiter: "" }),
      isWider: true,
    }),
  );
  const of = {
    read: isObject ? objects.map((each) => ({ ...each, versionId })) : [...objects, ...stored],
    list: [{ key: prefix, where }, ...inside, ...wider],
    write: objects,
    delete: objects,
    readVersions: objects.map(({ key, where }) => ({ key, where, versionId: ANY_VERSION })),
  };
  return { of, isComplete: Math.max(objects.length, inside.length) < SAMPLE_COUNT_MAX - 1 };
}

/** The reason for each probe. Where callers differ, the holder has the best of them, under conditions. */
export function reasonsOf(
  callers: readonly SupposedCaller[],
  operation: Operation,
  probes: readonly Probe[],
): Reason[] {
  return probes.map((probe) => {
    const all = callers.map((caller) => caller.reasonFor(operation, probe));
    const [best] = all.sort((a, b) => RANKS[b.verdict] - RANKS[a.verdict]);
    if (best === undefined) return { verdict: "refused", where: probe.where, rule: "" };
    return all.at(-1)?.verdict === best.verdict ? best : { ...best, verdict: "conditional" };
  });
}

/** Leaves out each reason that says nothing more than a wider one before it. */
export function withoutRepeats<Each extends Reason>(reasons: readonly Each[]): Each[] {
  const kept: Each[] = [];
  for (const each of reasons) {
    const wider = kept.findLast(
      ({ where }) =>
        where === each.where || (where.endsWith("*") && each.where.startsWith(where.slice(0, -1))),
    );
    if (wider?.verdict !== each.verdict || wider.rule !== each.rule) kept.push(each);
  }
  return kept;
}

export function cellOf(probes: readonly Probe[], all: readonly Reason[]): Cell {
  const own = all.filter((_, at) => probes[at]?.isWider !== true);
  const isShut = own.every(({ verdict }) => verdict === "refused");
  const shown = isShut ? all.filter(({ verdict }) => verdict !== "refused").slice(0, 1) : [];
  const reasons = withoutRepeats([...own, ...shown]);
  const count = reasons.filter(({ verdict }) => verdict === "allowed").length;
  const extent = isShut && shown.length === 0 ? "none" : count === reasons.length ? "all" : "some";
  // That nothing allows the rest goes without saying.
  const telling = reasons.filter(({ rule }) => rule !== "");
  return { extent, reasons: telling.slice(0, REASONS_MAX) };
}

/** The reasons after a change for the probes whose verdict it changes. */
export const differencesOf = (
  before: readonly Reason[],
  after: readonly Reason[],
): (Reason & { readonly opens: boolean })[] =>
  withoutRepeats(
    after.flatMap((reason, at) => {
      const gain = RANKS[reason.verdict] - RANKS[before[at]?.verdict ?? "refused"];
      return gain === 0 ? [] : { ...reason, opens: gain > 0 };
    }),
  );
