/** Deliberate bugs in `s3 sync --watch`. */
import type { Edit, Mutant } from "../mutant.ts";

const caughtBy =
  (file: string) =>
  (name: string, title: string, ...edits: Edit[]): Mutant => ({
    name: `watch.${name}`,
    test: [`s3/watch/${file}`, title],
    edits,
  });
const bug = caughtBy("guards");
const siteBug = caughtBy("second-site");
const deletionBug = caughtBy("deletions");
const loss = (name: string, ...edits: Edit[]): Mutant =>
  caughtBy("disasters")(name, "no acknowledged object vanishes", ...edits);

export const watchMutants: readonly Mutant[] = [
  bug("cursor-passes-failure", "a refused key", [
    'name = "" } = «this.backlog.oldest()» ?? {};',
    "null",
  ]),
  bug("start-is-no-gap", "a first comparison", [
    "(«event === START_EVENT» && key === subscriber.name)",
    "false",
  ]),
  bug("absence-unconfirmed", "nothing is deleted", [
    "«(await firstKeyOf(source, name)) === source.prefix + name»",
    "false",
  ]),
  bug("empty-source-deletes", "nothing is deleted", ["return «facts.isSourceEmpty» &&", "false"]),
  bug("echo-followed", "a late echo", ["«this.pair.marks.isEcho(name, change.via)»", "false"]),
  bug("echo-compared", "a comparison spares", ["«each.key === key» && !each.via", "false"]),
  bug("unsent-deleted", "a comparison spares", [
    'if («isUnsent(facts, target)») return "wait"',
    "false",
  ]),
  bug("earlier-write-wins", "two concurrent writes", ["«!facts.isSourceLater»", "false"]),
  bug("no-condition", "during a copy", ["if («identity === null») return {};", "true"]),
  loss("rebuilt-source-wipes", ['«facts.isAccepted ? "displace" : "hold"»;', '"follow"']),
  loss("restored-object-keeps-mark", ["«headers.has(PEER_HEADER)» ? parseMark", "true"]),
  siteBug("watched-bucket-emptied", "a forced delete", ['«target === ""» && call.read', "false"]),
  loss("rebuilt-target-unnoticed", ["«mustBeUnchanged(tie.target)»", "Promise.resolve()"]),
  loss("restore-rolls-back", ['«seal[0] === this.sealOf(name, has)[0]» ? "source"', "true"]),
  loss("returning-site-overwrites", [
    'return «rivalMs !== undefined && writtenMs <= rivalMs ? "displace" : "stay"»;',
    '"follow"',
  ]),
  loss("comparison-reverts-failover", [
    "return «rivalMs !== undefined && writtenMs <= rivalMs» ?",
    'reason === "gap" || (rivalMs !== undefined && writtenMs <= rivalMs)',
  ]),
  caughtBy("verdict")("equal-etag-is-same-write", "keeps its rules", [
    "«target.writtenMs <= last.timeMs»",
    "true",
  ]),
  loss("first-comparison-destroys", [
    'if (reason === "first") return «unlessAccepted»;',
    '"follow"',
  ]),
  loss("rebuilt-target-has-deleted", ["(«await mustBeUnchanged(target)»).history", "target"]),
  loss("refilled-source-stays-new", ["«this.note.adopt(has)»;", "null"]),
  loss("lost-objects-unnoticed", ["«this.checkPeriodically()».catch", "Promise.resolve()"]),
  loss("loser-not-kept", ['«await this.kept.object(name, to, has?.etag ?? "")»', "name"]),
  loss(
    "damage-accepted",
    ["if («md5 === null») return (await client.headersOf(request))", "true"],
    ["(«isWhole» && checksumOf(head))", "false"],
  ),
  loss("second-conflict-not-kept", ["const isTaken = «plain !== null» &&", "false"]),
  siteBug("restart-ends-first-comparison", "have replaced all", ["«unfinished» ??", "null"]),
  siteBug("note-covers-strays", "only in part", ['if («origin === "other"») return;', "false"]),
  siteBug("note-covers-later", "the note covers", [
    "«storedMsOf(has) <= storedMsOf(note)»",
    "true",
  ]),
  caughtBy("verdict")("check-revives", "keeps its rules", ['|| «reason === "check"» ||', "false"]),
  deletionBug("restore-revives", "gets the deletions", ["hasHad = «wasReceived» ||", "false"]),
  deletionBug("unsent-counts-as-deleted", "never arrived is sent", [
    "«stamp < this.stored»",
    "true",
  ]),
  deletionBug("replay-revives", "gets the deletions", [
    "«await this.watermark.isReplay(change.stamp)»",
    "false",
  ]),
  deletionBug("new-change-is-replay", "all put back", [
    "«versionOf(stamp) < Number(this.tie.source.history)»",
    "true",
  ]),
  deletionBug("watermark-falls", "is interrupted", [
    "«versionOf(next.stamp) < rows.history()»",
    "false",
  ]),
  deletionBug("watermark-ignores-options", "other options", ["«terms»}`;", "0"]),
  deletionBug("relayed-deletion-undone", "no comparison undoes", [
    '«head[BEHIND_HEADER] === "true"»',
    "false",
  ]),
  deletionBug("refill-revives", "a refill does not", ["«source?.isRecentEcho !== true»", "true"]),
  deletionBug("successor-deletion-undone", "what a successor deletes", [
    "«facts.removed.length > 0»",
    "false",
  ]),
  deletionBug("trial-deletion-sent", "what a successor deletes", [
    "subscriber.copy === null || «!isOfTrial(change)»",
    "true",
  ]),
  deletionBug("trial-deletion-stays", "what a successor deletes", [
    "&& «!isOfTrial(each)»",
    "true",
  ]),
  deletionBug("unseen-write-deleted", "its own lost write", [
    "«facts.removed.includes(source.etag)»",
    "true",
  ]),
  deletionBug("late-deletion-missed", "behind many changes", ["hasMore: «next < count»", "false"]),
  deletionBug("saved-deletion-counts", "waits in the backup", [
    "«versionOf(each.stamp) >= history»",
    "true",
  ]),
  deletionBug("moved-site-is-new", "at another address", [
    "«await findMoved(source, target)»",
    "null",
  ]),
  siteBug("refill-meets-deletion", "has deleted nothing", [
    '«reason === "change"» && last',
    "true",
  ]),
  siteBug("empty-source-called-current", "still empty", ['«verdict !== "hold"» ?', "true"]),
  caughtBy("verdict")("ring-trusts-clocks", "keeps its rules", [
    "«alike.some(({ writtenMs }) => writtenMs === target.writtenMs)»",
    "false",
  ]),
  {
    name: "watch.stopped-copy-looks-current",
    test: ["s3/feed/feed", "counts as stopped"],
    edits: [["«isUnrenewed(each, COPY_SILENCE_MS_MAX)»", "false"]],
  },
  siteBug("late-history-ignored", "at the start", ["if («isNewlyKnown» ||", "false"]),
  siteBug("unknown-history-forgets", "at the start", [
    '«before.slice(0, before.indexOf("_") + 1)» + id',
    '""',
  ]),
  siteBug("sent-object-stays", "a deletion reaches", ["«isSent === true») return", "false"]),
  siteBug("ring-returns-stale", "in a ring", ['«head[ELSEWHERE_HEADER] === "true"»', "false"]),
  siteBug("other-mark-ignored", "later write waits too", [
    'if («origin === "other"») return unlessAccepted;',
    "false",
  ]),
  siteBug("deletes-for-any-bucket", "in the middle of a comparison", [
    "if («mayDelete») await",
    "false",
  ]),
  siteBug("copies-from-any-bucket", "in the middle of a comparison", [
    "«!isSamePlace(place, { identity, history })»",
    "false",
  ]),
  siteBug("restored-target-unnoticed", "a restored target", [
    "|| «isReaderOfOther(reader, target.history)»",
    "false",
  ]),
  siteBug("restored-site-rolls-back-both", "copied both ways", [
    'if («isReaderOfOther(copy?.reader ?? "", peer.history)»)',
    "false",
  ]),
  siteBug("seal-covers-no-name", "has renamed", [
    '«[history, name, head["content-length"]]»',
    "[history]",
  ]),
  siteBug("older-source-destroys", "put back", ["|| «source.writtenMs >= writtenMs»", "true"]),
  siteBug("unfinished-comparison-skipped", "a comparison's refused keys", [
    "return «isRefused» ? left.length",
    "true",
  ]),
  siteBug("dropped-name-forgotten", "more refused keys", [
    "reduce(olderOf, «this.dropped»)",
    "null",
  ]),
];
