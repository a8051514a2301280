/** Deliberate bugs in erasure coding. */
import type { Edit, Mutant } from "../mutant.ts";

const seeded = (name: string, ...edits: Edit[]): Mutant => ({
  name: `erasure.${name}`,
  area: "erasure",
  edits,
});
const lived = (name: string, ...edits: Edit[]): Mutant => ({
  ...seeded(name, ...edits),
  area: "healing",
});
const tested = (name: string, title: string, ...edits: Edit[]): Mutant => ({
  name: `erasure.${name}`,
  test: ["s3/erasure/data-path", title],
  edits,
});

const healed = (name: string, title: string, ...edits: Edit[]): Mutant => ({
  ...tested(name, title, ...edits),
  test: ["s3/erasure/healing", title],
});

export const s3ErasureMutants: readonly Mutant[] = [
  healed("relief-leaves-a-zone", "a full member keeps a copy", [
    "[...staying, node]) >= «zoneCount(rules.places, holders)»",
    "0",
  ]),
  healed("missing-file-counts-as-further", "a further file that does not fit", [
    "isListed: «this.isOwn(file)»",
    "false",
  ]),
  seeded("answer-at-k-shards", [
    "vitalZones(plan.coded?.places ?? [], chunk).length === 0",
    "true",
  ]),
  seeded("two-shards-on-one-node", [
    "added.push({ ...gap, node });",
    "added.push({ ...gap, node: gap.position === 1 ? (added[0]?.node ?? node) : node });",
  ]),
  seeded("too-many-in-one-zone", ["countInZone(places, taken, node) < code.parityCount", "true"]),
  seeded("swapped-positions", [
    "factorsOf(place.dataCount, place.position)",
    "factorsOf(place.dataCount, place.position).toReversed()",
  ]),
  seeded("stale-padding", [
    "memory.fill(0, end, Math.ceil(end / VECTOR_BYTES) * VECTOR_BYTES);",
    ";",
  ]),
  seeded("dropped-one-command-early", [
    "isComplete(sure, wanted, Math.max(1, copyCountAmong(rules.staying)))",
    "nodesOfForm(sure, wanted).length >= (wanted === null ? 2 : shardCountOf(wanted) - 1)",
  ]),
  seeded("late-placed", ["!isCommittable(rows, command.guard)", "false"]),
  seeded("collector-ignores-positions", [
    "s3/chunks/garbage/collector",
    "«isFileListed(row, id, this.deps.self)») return",
    "[...row.holders, ...row.shards.map(({ node }) => node)].includes(this.deps.self)",
  ]),
  tested("reader-keeps-old-row", "follows its chunk", [
    "listingOf(newer) === listingOf(sources)",
    "true",
  ]),
  tested("copy-shares-weaker-chunk", "lets no standard object share", [
    "source.isReduced && !isReduced && this.chunks.rules.coding !== null",
    "false",
  ]),
  tested("shared-chunk-weakened", "weakens no shared chunk", [
    "!isReduced || !isShared(chunk.id)",
    "true",
  ]),
  tested("promise-ignores-zones", "would not survive a zone", ["plan.coded?.places ?? []", "[]"]),
  tested("decoded-block-unchecked", "never served", ["«areRight» ?", "true"]),
  tested("parity-never-recomputed", "never served", [
    "stored !== null && equalBytes(stored, computed)",
    "true",
  ]),
  tested("freed-shards-not-sought", "of a deleted object", ["«wasAnyCoded» ?", "false"]),
  tested("move-makes-zone-vital", "empty position", [
    "vitalZones(places, after).length > vitalZones(places, chunk).length",
    "false",
  ]),
  tested("listed-position-first", "empty position", [
    "countAt(shardsIn(chunk, code), a) - countAt(shardsIn(chunk, code), b)",
    "0",
  ]),
  lived("margin-counts-former-members", [
    "sparesOf(spread, (node) => serving.has(node))",
    "sparesOf(spread, (node) => serving.has(node) || !nodes.members.includes(node))",
  ]),
  lived("zone-counts-as-one-node", ["serves(node) && «!lost.includes(node)»", "node !== lost[0]"]),
  lived("deleted-chunk-keeps-its-spread", ["recountSpread(rows, id, before, null);", ";"]),
  lived("dead-member-never-made-up-for", ["survived >= promisedLosses(chunk)", "true"]),
  lived("marked-chunks-never-move", [
    "chunk.isUnconverted && !placement.isAnyCrowded",
    "chunk.isUnconverted",
  ]),
  lived("conversion-never-undone", ["withOnlyForms(this.rules, chunk, kept)", "chunk"]),
  lived("moves-beside-a-dead-member", ["«!this.hasProbed» &&", "false"]),
  healed("tidy-trusts-the-row", "returns with an empty disk", [
    "!(yield* areFilesThere(deps, each))",
    "false",
  ]),
  healed("late-tidy-weakens", "keeps only forms", ["«isAsSafe» ?", "true"]),
  healed("recovery-fills-the-disks", "a recovery", ["if («awaitsMembers»)", "false"]),
];
