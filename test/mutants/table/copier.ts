/** Bugs that let the copier miss a change, delete too much, or write outside its target. */
import type { Edit, Mutant } from "../mutant.ts";

const bug = (name: string, title: string, edit: Edit): Mutant => ({
  name: `copier.${name}`,
  test: ["client/copier", title],
  edits: [edit],
});

const checkBug = (name: string, title: string, edit: Edit): Mutant => ({
  name: `copier.${name}`,
  test: ["client/checked-copies", title],
  edits: [edit],
});

const storeBug = (name: string, title: string, edit: Edit): Mutant => ({
  name: `copier.${name}`,
  test: ["client/other-store", title],
  edits: [edit],
});

const importBug = (name: string, edit: Edit): Mutant => ({
  name: `copier.import-${name}`,
  test: ["s3/import/cairn", "an import loses, locks and exposes nothing"],
  edits: [edit],
});

const destroying = (name: string, title: string, edit: Edit): Mutant => ({
  name: `copier.import-${name}`,
  test: ["s3/import/destroying", title],
  edits: [edit],
});
const MODEL = "an import destroys only";

export const copierMutants: readonly Mutant[] = [
  bug("size-decides", "a change of equal size", ['if («keeps === "same-size"»)', "true"]),
  bug("deletes-after-failure", "after a failed copy", ["this.tally.failed === 0", "true"]),
  bug("empty-source-deletes", "a source without files", ["&& «!hasFiles» &&", "false"]),
  bug("missing-disk-deletes", "while its disk is away", ["if («bare != null»)", "false"]),
  bug("other-mount-deletes", "finds another mount", ["return «replaced === undefined» ?", "true"]),
  bug("forgets-missing-disk", "while its disk is away", [
    "deletesExtra && allowsNewSource",
    "true",
  ]),
  bug("passes-max-delete", "each option lifts one guard", [
    "absent.length > deletionsMax",
    "false",
  ]),
  bug("copies-before-refusal", "a long listing", ["if («!mayCopy»)", "false"]),
  bug("include-widens", "decide on", ["includes ? includedForms : excludedForms", "excludedForms"]),
  bug("any-order", "out of order", ["compareNames(last, value.name) <= 0", "true"]),
  bug("deletes-in-gap", "a skipped link", ["!isInGap(name, this.gaps)", "true"]),
  bug("moves-changed-file", "a move keeps", ["stampOf(fs.statSync(path)) !== stamp", "false"]),
  bug("copies-torn-file", "while it is read", ["«mustBeUnchanged();» size +=", ""]),
  bug("copies-truncated-file", "while it is read", ["size < to - from", "false"]),
  {
    name: "copier.loses-skipped-keys",
    test: ["client/listing", "between two pages of versions"],
    edits: [["listing.hasVersions && !first.isLast", "false"]],
  },
  checkBug("completes-unchecked", "always gives", ["matchesEtag(received, source.etag)", "true"]),
  checkBug("trusts-second-reading", "always gives", ["ownSizes !== null", "false"]),
  checkBug("trusts-own-hash", "always gives", ["source.mustMatch([md5]);", ""]),
  checkBug("keeps-damaged-part", "repeats only that part", ["md5In(sent.etag) === md5", "true"]),
  checkBug("sends-no-digest", "one damaged write", [
    "if («md5 === null») return (await client",
    "true",
  ]),
  checkBug("repeats-version", "is not repeated", ['"if-match" in target.conditions', "false"]),
  checkBug("ignores-stored-etag", "ignores Content-MD5", ["(md5In(etag) ?? md5) !== md5", "false"]),
  checkBug("downloads-unchecked", "fails before the end", ["await check.finish();", ""]),
  checkBug("download-trusts-second-reading", "fails before the end", [
    "if («sizes !== null») this.mustMatch",
    "false",
  ]),
  checkBug("ignores-crc", "fails before the end", [
    "hasher.digest().toBase64() !== stored",
    "false",
  ]),
  checkBug("trusts-one-reading", "fails before the end", ["again.join() !== md5s.join()", "false"]),
  checkBug("resumes-other-object", "not with another object", [
    "versionId !== undefined || !etag",
    "true",
  ]),
  storeBug("denial-means-other-bucket", "two buckets differ", [
    "error.answer.status === 403 ? null : false",
    "false",
  ]),
  storeBug("mixes-profile-and-key", "adds nothing to a key", [
    "«ownKey === undefined» ? readProfile",
    "true",
  ]),
  bug("dots-lead-out", "no name leads out", ['if («root !== ""» && (steps', "false"]),
  bug("link-leads-out", "no name leads out", ["«!found.isDirectory()») throw refuse", "false"]),
  bug("writes-through-link", "no name leads out", [
    "«found?.isFile() === false») throw refuse",
    "false",
  ]),
  {
    name: "copier.deletes-replaced-object",
    test: ["s3/commands", "spares an object that was replaced"],
    edits: [["stamp || undefined", "undefined"]],
  },
  {
    name: "copier.import-replaces-foreign",
    test: ["s3/import/history", "what no import wrote is never removed"],
    edits: [["return «plan.foreign.length > 0» ?", "false"]],
  },
  {
    name: "copier.import-drops-denial",
    test: ["s3/import/identities", "no step makes a key stronger"],
    edits: [['"enabled" || «lacksDenial»', "false"]],
  },
  {
    name: "copier.import-revives-disabled-group",
    test: ["s3/import/identities", "no step makes a key stronger"],
    edits: [["lacksDenial || «closed !== undefined»", "false"]],
  },
  {
    name: "copier.import-keeps-lost-key",
    test: ["s3/import/identities", "no step makes a key stronger"],
    edits: [["!this.unchanged.has(subject)", "false"]],
  },
  destroying("follows-rebuilt-source", MODEL, [
    "existsSinceMs < (mark.readMs ?? copy.modifiedMs)",
    "true",
  ]),
  destroying("adopts-unasked", MODEL, ["if («this.job.adopts»)", "true"]),
  destroying("trusts-listing", MODEL, ["if («!isUnlisted» ||", "true"]),
  destroying("takes-marker-for-absence", MODEL, ["refusal.isDeleteMarker !== true", "true"]),
  destroying("deletes-unconfirmed", MODEL, [
    "if («plan.removals.length > 0») await this.sides.source.confirm",
    "false",
  ]),
  destroying("replaces-unconfirmed", MODEL, ["if («replaces») await this.sides", "false"]),
  destroying("follows-refilled-minio", "nothing is deleted for", [
    "hasFixedDate: «isMinio»",
    "false",
  ]),
  destroying("follows-other-account", "nothing is deleted for", [
    "hashOf(url, «account», key)",
    '""',
  ]),
  destroying("follows-restore", "a restore has", ["isRolledBack(each, mark)", "false"]),
  destroying("keeps-unread-allows", "a denied setting", ["denialsOf(kept)", "kept"]),
  destroying("ignores-unread-block", "a denied setting", [
    'this.denied.has("publicAccessBlock")',
    "false",
  ]),
  importBug("misses-delete-marker", [
    'isDeleteMarker: «headers["x-amz-delete-marker"] === "true"»',
    "false",
  ]),
  importBug("stores-in-clear", ["...(«head[ENCRYPTION] !== undefined» && {", "false"]),
  importBug("locks-by-default", ["this.sides.hasDefaultRetention", "false"]),
  importBug("lifts-denials", ["denialsOf(present[name])", "undefined"]),
  importBug("keeps-old-allows", ["denialsOf(present[name])", "present[name]"]),
  importBug("exposes-old-version", ['name === "policy" && obstacle !== null', "false"]),
  importBug("exposes-foreign", ['found.foreignKey !== "" && changed.length > 0', "false"]),
  importBug("follows-empty-source", ["found.keys === 0 && found.removals > 0", "false"]),
  {
    name: "copier.import-grants-named-key",
    test: ["s3/import/history", "grants a named key nothing"],
    edits: [["«!isMinio» || settings.policy", "true"]],
  },
];
