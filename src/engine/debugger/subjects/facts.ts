/**
 * The state of a world as a list of facts, and the difference between two such lists. A row of `whatif`
 * claims nothing but its difference from the run without the fault.
 */
import type { Fate } from "../../sim/world/write-fates.ts";

/** `outside` runs and has every version, but neither leads nor follows. `flagged` is down with half a store. */
export type NodeState = "up" | "paused" | "down" | "flagged" | "copying" | "behind" | "outside";

/** The value of each kind of fact. The comments name its subject. */
export type FactValues = {
  /** A node. */
  node: NodeState;
  /** The store. The value is empty if no node leads. */
  leader: string;
  /** A requester that has caught up. The value is its provider, or empty if it kept its own store. */
  joined: string;
  /** `sequenced`, `signed` or `published`. The value counts entries. */
  size: number;
  /** A secondary, which is behind if it has not verified every sequenced entry. */
  backup: "current" | "behind";
  /** A frontend, which is behind if it does not serve every signed entry. */
  frontend: "current" | "behind";
  /** A volume, whose client may have lost its connection in the middle of a request. */
  connection: "kept" | "lost";
  /** A volume. The value is empty if it has no owner. */
  owner: string;
  /** A volume that has an owner. The value lists the nodes of its stale mirrors. */
  stale: string;
  /** A key, an object, a range of a volume, or the entries of one add. */
  write: Fate;
  /** A chunk that no row names. The value lists the nodes that have it. */
  garbage: string;
  /** A chunk with too few copies. The value counts them. */
  copies: number;
  /** A coded chunk with too few shards. The value says how many of which code are left. */
  shards: string;
};

export type FactKind = keyof FactValues;

/** One thing that is true of a world. No fact counts what the probes wrote. */
export type Fact = {
  [Kind in FactKind]: {
    readonly service: string;
    readonly kind: Kind;
    readonly subject: string;
    readonly value: FactValues[Kind];
  };
}[FactKind];

/** A fact that has another value in a run to compare with. A value is null where a run lacks the fact. */
export type Change = Pick<Fact, "service" | "kind" | "subject"> & {
  readonly value: Fact["value"] | null;
  readonly without: Fact["value"] | null;
};

/** Makes the facts of one service. */
export const factsOf =
  (service: string) =>
  <Kind extends FactKind>(kind: Kind, subject: string, value: FactValues[Kind]): Fact =>
    ({ service, kind, subject, value }) as Fact;

export const isLoss = ({ kind, value }: Fact | Change): boolean =>
  kind === "write" && value === "lost";

const keyOf = ({ service, kind, subject }: Fact): string => `${service} ${kind} ${subject}`;

/** Keeps the first of the facts about one subject, unless a later one is a loss. */
export function distinctFacts(facts: readonly Fact[]): Fact[] {
  return [...Map.groupBy(facts, keyOf).values()].flatMap(
    (same) => same.find(isLoss) ?? same[0] ?? [],
  );
}

export function changesFrom(baseline: readonly Fact[], facts: readonly Fact[]): Change[] {
  const before = new Map(baseline.map((fact) => [keyOf(fact), fact]));
  const now = new Set(facts.map(keyOf));
  return [
    ...facts.map((fact) => ({ ...fact, without: before.get(keyOf(fact))?.value ?? null })),
    ...baseline
      .filter((fact) => !now.has(keyOf(fact)))
      .map((fact) => ({ ...fact, value: null, without: fact.value })),
  ].filter(({ value, without }) => value !== without);
}

/** Whether a fact is worth telling without a run to compare with. */
export function isTrouble({ kind, value }: Fact): boolean {
  if (kind === "write") return value !== "stored" && value !== "deleted";
  if (kind === "node") return value !== "up";
  return ["garbage", "copies", "shards"].includes(kind) || value === "behind";
}
