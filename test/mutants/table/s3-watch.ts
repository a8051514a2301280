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
  bug("empty-source-deletes", "nothing is deleted", ["«found > 0» || waits", "true"]),
  bug("echo-followed", "a late echo", ["«this.pair.marks.isEcho(name, change.via)»", "false"]),
  bug("echo-compared", "a comparison spares", ["«each.key === key» && !each.via", "false"]),
  bug("unsent-deleted", "a comparison spares", [
    "if («this.isUnsent(name, has, evidence)») throw",
    "false",
  ]),
  bug("earlier-write-wins", "two concurrent writes", ["«!isLater(wants, has)»", "false"]),
  bug("no-condition", "during a copy", ["if («identity === null») return {};", "true"]),
  loss("rebuilt-source-wipes", ['return «isSourceAccepted ? "keep" : "hold"»;', '"destroy"']),
  loss("rebuilt-target-unnoticed", ["«mustBeUnchanged(tie.target)»", "Promise.resolve()"]),
  loss("restore-rolls-back", ['«seal[0] === this.sealOf(name, has)[0]» ? "source"', "true"]),
  loss("returning-site-overwrites", [
    'return «stance === "merge" && writtenMs > (rivalMs ?? last?.timeMs ?? 0) ? "stay" : "keep"»;',
    '"destroy"',
  ]),
  loss("loser-not-kept", ['«await kept.object(name, to, has.etag ?? "")»', "name"]),
  loss(
    "damage-accepted",
    ["if («md5 === null») return (await client.headersOf(request))", "true"],
    ["(«isWhole» && checksumOf(head))", "false"],
  ),
  loss("second-conflict-not-kept", ["const isTaken = «plain !== null» &&", "false"]),
  loss("no-note-left", ["«await this.note.leave();»", "{}"]),
  siteBug("note-of-other-ignored", "had before the watched copy", [
    'if («noted === "other"») return',
    "false",
  ]),
  siteBug("own-note-ignored", "a target with a note", ['«noted !== "none"»', "false"]),
  siteBug("empty-source-called-current", "still empty", ["found > 0 || «waits»", "false"]),
  siteBug("late-history-ignored", "at the start", ["if («isNewlyKnown» ||", "false"]),
  siteBug("unknown-history-forgets", "at the start", [
    '«before.slice(0, before.indexOf("_") + 1)» + id',
    '""',
  ]),
  siteBug("sent-object-stays", "a deletion reaches", ["«wasSent && last === null»", "false"]),
  siteBug("ring-returns-stale", "in a ring", ['«head[ELSEWHERE_HEADER] !== "true"»', "true"]),
  siteBug("survey-blind", "a rebuilt source changes nothing", ['«origin === "other"»))', "false"]),
  siteBug("other-mark-ignored", "later write waits too", ['|| «origin === "other"»)', "false"]),
  siteBug("deletes-for-any-bucket", "in the middle of a comparison", [
    "has given it.\n    «await mustBeUnchanged(source);»",
    "",
  ]),
  siteBug("copies-from-any-bucket", "in the middle of a comparison", [
    "«!isSamePlace(place, { identity, history })»",
    "false",
  ]),
  siteBug("sent-elsewhere-ignored", "own objects are safe", [
    '«head[ELSEWHERE_HEADER] === "true"»',
    "false",
  ]),
  siteBug("restored-target-unnoticed", "a restored target", [
    "|| «isReaderOfOther(reader, target.history)»",
    "false",
  ]),
  siteBug("restored-site-rolls-back-both", "copied both ways", [
    '«isReaderOfOther(copy?.reader ?? "", peer.history)»',
    "false",
  ]),
  siteBug("every-start-is-first", "the very first comparison", ['«origin !== "none"»', "false"]),
  siteBug("seal-covers-no-name", "has renamed", [
    '«[history, name, head["content-length"]]»',
    "[history]",
  ]),
  siteBug("older-source-destroys", "put back", ["|| «rivalMs >= writtenMs»", "true"]),
  siteBug("unfinished-comparison-skipped", "a comparison's refused keys", [
    "return «isRefused» ? left.length",
    "true",
  ]),
  siteBug("dropped-name-forgotten", "more refused keys", [
    "reduce(olderOf, «this.dropped»)",
    "null",
  ]),
];
