/**
 * Puts facts into words, for `outcome` and the table of `whatif`.
 */
import { escapeLine } from "../../base/text.ts";
import type { Fate } from "../../sim/world/write-fates.ts";
import type { Change, Fact, FactKind, FactValues, NodeState } from "./facts.ts";

/** A clause names at most this many subjects, and counts the others. */
const SUBJECTS_MAX = 4;

/** In these texts, `one|several` is chosen by the number of subjects. */
const NODE_TEXTS: Readonly<Record<NodeState, string>> = {
  up: "is|are up",
  paused: "is|are paused",
  down: "is|are down",
  flagged: "is|are down with its|their flag set",
  copying: "is|are still copying",
  behind: "has|have not caught up",
  outside: "is|are in no quorum",
};

const FATE_TEXTS: Readonly<Record<Fate, string>> = {
  stored: "is|are stored",
  deleted: "is|are deleted",
  lost: "was|were answered with ok and is|are LOST",
  "stored-anyway": "is|are stored anyway",
  "deleted-anyway": "is|are deleted anyway",
  absent: "is|are not stored",
  unchanged: "keeps|keep the earlier value",
  open: "still waits|wait for an answer",
  unknown: "cannot be checked now",
};

/** The words for each kind of fact. `%` stands for its subjects. */
const TEXTS: { readonly [Kind in FactKind]: (value: FactValues[Kind]) => string } = {
  node: (state) => `% ${NODE_TEXTS[state]}`,
  leader: (id) => `${id || "no node"} leads`,
  joined: (provider) => `% joins with ${provider ? `a copy from ${provider}` : "its own store"}`,
  size: (count) => `${count} %`,
  backup: (state) => `% has|have ${state === "behind" ? "not " : ""}verified every entry`,
  frontend: (state) =>
    `% serves|serve ${state === "behind" ? "an older" : "the newest"} checkpoint`,
  connection: (state) => `the client ${state === "lost" ? "loses" : "keeps"} its connection`,
  owner: (id) => (id ? `${id} owns %` : "% has|have no owner"),
  stale: (ids) => `${ids || "no mirror"} stale`,
  write: (fate) => `% ${FATE_TEXTS[fate]}`,
  garbage: (ids) => `% is|are garbage on ${ids}`,
  copies: (count) => `% has|have ${count === 1 ? "1 copy" : `${count} copies`}`,
  shards: (left) => `% has|have ${left}`,
};

type Told = Omit<Change, "without">;

function clauseOf(alike: readonly Told[]): string {
  const [{ kind, value }] = alike as [Told];
  const names = alike.slice(0, SUBJECTS_MAX).map(({ subject }) => subject);
  if (alike.length > names.length) names.push(`${alike.length - names.length} more`);
  const subjects = [names.slice(0, -1).join(", "), names.at(-1)].filter(Boolean).join(" and ");
  return (TEXTS[kind] as (value: Told["value"]) => string)(value)
    .replaceAll(/(\w+)\|(\w+)/g, alike.length === 1 ? "$1" : "$2")
    .replace("%", () => escapeLine(subjects));
}

/** One text for each service, in which the facts of one kind and value share a clause. */
export function factTexts(facts: readonly (Fact | Told)[]): string[] {
  const clauseKey = ({ kind, value, subject }: Told): string =>
    `${kind} ${value} ${kind === "size" ? subject : ""}`;
  return [...Map.groupBy(facts, ({ service }) => service).values()].map((own) =>
    [...Map.groupBy(own, clauseKey).values()].map(clauseOf).join(", "),
  );
}

/** Facts that no longer hold mostly follow from those that are new, and so are told only if alone. */
export function changeTexts(changes: readonly Change[]): string[] {
  const present = changes.filter(({ value }) => value !== null);
  if (present.length > 0) return factTexts(present);
  const gone = changes.map((change) => ({ ...change, value: change.without }));
  return factTexts(gone).map((text) => `only without the fault, ${text}`);
}
