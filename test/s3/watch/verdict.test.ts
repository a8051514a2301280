/** Every combination of the facts about one name, against the rules that a watched copy's table must keep. */
import { expect, test } from "bun:test";
import { REASONS } from "../../../src/engine/client/watch/evidence.ts";
import { type Facts, type Verdict, verdictOf } from "../../../src/engine/client/watch/verdict.ts";

const BOTH = [false, true];
/** The target's object is written at 20, and the source's side is before, at or after that. */
const TIMES = [10, 20, 30];

function combinations(choices: Record<string, readonly unknown[]>): object[] {
  return Object.entries(choices).reduce(
    (all, [name, values]) =>
      all.flatMap((each) => values.map((value) => ({ ...each, [name]: value }))),
    [{}],
  );
}

const SOURCES = [
  null,
  ...combinations({ etag: ["s"], writtenMs: TIMES, isEcho: BOTH, isRecentEcho: [false] }),
  { etag: "s", writtenMs: 20, isEcho: true, isRecentEcho: true },
];
const TARGETS = [
  null,
  ...combinations({
    ...{ etag: ["t"], writtenMs: [20], origin: ["source", "earlier", "other", "none"] },
    ...{ isSent: [null, false, true], cannotBeMarked: [false] },
  }),
  { etag: "t", writtenMs: 20, origin: "none", isSent: null, cannotBeMarked: true },
];
const REPLACED = [
  ...[null, "", "another", "t"].map((etag) => [{ etag, writtenMs: null }]),
  ...[5, 20].map((writtenMs) => [{ etag: "t", writtenMs }]),
];
const EVIDENCE = [
  ...combinations({
    ...{ reason: REASONS.filter((each) => each !== "change"), isSourceEmpty: BOTH },
    ...{ replaced: [[]], last: [null] },
  }),
  ...combinations({
    ...{ reason: REASONS.filter((each) => each !== "check"), isSourceEmpty: [false] },
    replaced: REPLACED,
    last: [10, 30].map((timeMs) => ({ timeMs, etag: "s", via: [] })),
  }),
];
const OPTIONS = [
  ...combinations({ deletesExtra: [true], overwrites: [true], isAccepted: BOTH }),
  { deletesExtra: false, overwrites: false, isAccepted: true },
];

function* allFacts(): Generator<Facts> {
  for (const sides of combinations({ source: SOURCES, target: TARGETS })) {
    const { source, target } = sides as Facts;
    const hasBoth = source !== null && target !== null;
    const found = combinations({
      difference: hasBoth ? ["none", "attributes", "headers", "data"] : ["data"],
      isSourceLater: hasBoth && source.writtenMs === 20 ? BOTH : [hasBoth && source.writtenMs > 20],
      outbox: [null, "empty", "waiting", "behind", "elsewhere"],
      wasReceived: target === null ? BOTH : [false],
      removed: target === null ? [[], ["s"], ["older"]] : [[]],
    });
    for (const each of found)
      for (const options of OPTIONS)
        for (const evidence of EVIDENCE)
          yield Object.assign({ source, target }, each, options, evidence) as Facts;
  }
}

const WRITES: readonly Verdict[] = ["amend", "follow", "displace", "revive"];
const isOwn = ({ target }: Facts): boolean => ["source", "earlier"].includes(target.origin);
const isNamed = ({ replaced }: Facts): boolean => replaced.some(({ etag }) => etag === "t");
const isRefillOfRemoved = ({ reason, last, removed }: Facts): boolean =>
  reason === "refill" && last === null && removed.length > 0;

/** Whether the source has had this very write, or has made a change after it. */
const isOlder = ({ source, target, last, replaced, isSourceLater }: Facts): boolean =>
  target.isSent === true ||
  replaced.some(({ etag, writtenMs }) => etag === "t" && writtenMs === 20) ||
  isSourceLater ||
  source?.writtenMs >= 20 ||
  last?.timeMs >= 20;

const RULES: Record<string, (facts: Facts, verdict: Verdict) => boolean> = {
  "an object loses its name only if it is the copy's own, is older, or the operator has said so": (
    facts,
    verdict,
  ) =>
    facts.target === null ||
    !["follow", "displace"].includes(verdict) ||
    isOwn(facts) ||
    isOlder(facts) ||
    (facts.target.cannotBeMarked && isNamed(facts)) ||
    facts.isAccepted,
  "data is destroyed only if it came from this source, or a change there has replaced it": (
    facts,
    verdict,
  ) =>
    facts.target === null ||
    verdict !== "follow" ||
    facts.difference === "headers" ||
    facts.target.origin === "source" ||
    (isNamed(facts) && (isOwn(facts) || isOlder(facts) || facts.target.cannotBeMarked)),
  "the very write that a change has replaced is no conflict, whatever the clocks say": (
    { replaced },
    verdict,
  ) =>
    !replaced.some(({ writtenMs }) => writtenMs === 20) ||
    !["hold", "displace", "stay"].includes(verdict),
  "a first comparison moves nothing of the target's own by itself": (facts, verdict) =>
    facts.reason !== "first" || verdict !== "displace" || isOwn(facts) || facts.isAccepted,
  "a later write of the target's users stays, even for an accepted source": (facts, verdict) =>
    facts.target?.origin !== "none" ||
    facts.target.cannotBeMarked ||
    facts.reason === "first" ||
    isOlder(facts) ||
    !["follow", "displace"].includes(verdict),
  "nothing is deleted that the target has yet to send, or for an empty source": (facts, verdict) =>
    facts.source !== null ||
    !WRITES.includes(verdict) ||
    (!facts.isSourceEmpty && (facts.target.isSent !== false || isOwn(facts))),
  "without --delete and with --no-overwrite, no object changes": (facts, verdict) =>
    facts.overwrites || facts.target === null || !WRITES.includes(verdict),
  "a check only fills in, and undoes no change that waits": (facts, verdict) =>
    facts.reason !== "check" ||
    !["follow", "displace", "revive"].includes(verdict) ||
    (facts.source !== null &&
      (facts.target === null
        ? !["waiting", null].includes(facts.outbox)
        : facts.target.origin === "source")),
  "only a change, or a refill that knows of one, can meet a deletion in the target": (
    facts,
    verdict,
  ) =>
    verdict !== "revive" ||
    ((facts.reason === "change" || isRefillOfRemoved(facts)) && facts.target === null),
  "a refill brings back nothing that the restored target has had and removed": (facts, verdict) =>
    !isRefillOfRemoved(facts) ||
    !(facts.removed.includes("s") || facts.source?.isEcho) ||
    verdict === "none",
  "the table asks once, and never on the common path": ({ outbox, source, reason }, verdict) =>
    verdict !== "ask" || (outbox === null && (source.isEcho || ["check", "gap"].includes(reason))),
  "a comparison brings back nothing that the target has had, while a deletion may be on its way": (
    { target, last, reason, outbox, wasReceived },
    verdict,
  ) =>
    target !== null ||
    last !== null ||
    outbox === "empty" ||
    !(reason === "check" || (reason === "gap" && wasReceived)) ||
    !WRITES.includes(verdict),
  "a comparison brings what the target has never had": (facts, verdict) =>
    facts.source?.isEcho !== false ||
    facts.target !== null ||
    facts.wasReceived ||
    (isRefillOfRemoved(facts) && facts.removed.includes("s")) ||
    facts.reason === "check" ||
    ["ask", "follow", "revive"].includes(verdict),
  "the source's later object always reaches its own earlier copy": (facts, verdict) =>
    facts.target?.origin !== "source" ||
    !(facts.source?.writtenMs > 20 && facts.difference === "data" && facts.overwrites) ||
    verdict === "follow",
};

test("the table keeps its rules for all facts, and gives every verdict", () => {
  const rules = Object.entries(RULES);
  const [broken, given] = [new Map<string, object>(), new Set<Verdict>()];
  for (const facts of allFacts()) {
    const verdict = verdictOf(facts);
    given.add(verdict);
    for (const [rule, holds] of rules)
      if (!holds(facts, verdict)) broken.set(rule, { verdict, facts });
  }
  expect(Object.fromEntries(broken)).toEqual({});
  expect(given.size).toBe(10);
}, 60_000);
