/** Removed checks of access, and removed second lines of defence. Seeds rarely or never reach them. */
import type { Mutant } from "../mutant.ts";

export const guardMutants: readonly Mutant[] = [
  {
    name: "erasure.setting-back-before-review",
    test: ["s3/status", "back before any review"],
    edits: [["isStandardCoded !== coding.isStandardCoded", "false"]],
  },
  {
    name: "s3.reader-sees-stuck-key",
    test: ["s3/rights", "a status for readers"],
    edits: [["s3/metadata/feed/failure", "key: «null»,", "lag.key"]],
  },
  {
    name: "s3.reader-sees-reason-of-copy",
    test: ["s3/rights", "a status for readers"],
    edits: [['«type === "webhook"» || failure === null', "true"]],
  },
  {
    name: "s3.conditional-delete-of-nothing",
    test: ["s3/rights", "only the first succeeds"],
    edits: [["isMissing && item.ifMatch !== null", "false"]],
  },
  {
    name: "s3.shared-key-outlives-bucket",
    test: ["s3/rights", "ends with its bucket"],
    edits: [["endSharesOf(rows, command.bucket);", ""]],
  },
  {
    name: "log.own-checkpoint-resumes",
    test: ["backup/held-checkpoint", "with the mark is refused"],
    edits: [["decodeText(note).includes(HELD_LOG_MARK.trim())", "false"]],
  },
  {
    name: "rekor.digest-signature-unchecked",
    test: ["log/rekor/route", "bad input"],
    edits: [["!verifyDigest(verifier, digest, content)", "false"]],
  },
  {
    name: "rekor.envelope-signature-unchecked",
    test: ["log/rekor/entry", "matches none of the verifiers"],
    edits: [["verified.size < sorted.size", "false"]],
  },
  {
    name: "rekor.pledge-with-entries",
    test: ["log/rekor/kind", "keeps the log plain, and the others"],
    edits: [["wantsRekor && «!hasEntries()»", "true"]],
  },
  {
    name: "rekor.pledge-of-other-members",
    test: ["log/rekor/kind", "before a change of members"],
    edits: [["pledge.mapVersion === map.version", "true"]],
  },
  {
    name: "rekor.pledge-forgotten",
    test: ["log/rekor/kind", "until its pledge is withdrawn"],
    edits: [["!isWilling && «pledged === null»", "true"]],
  },
  {
    name: "rekor.bucket-audited",
    test: ["log/rekor/kind", "exclude each other"],
    edits: [["s3/metadata/service", "rows.isLogRekor()", "false"]],
  },
  {
    name: "promotion.roles-of-two-epochs",
    test: ["operations/promote", "another one has overtaken"],
    edits: [["newestEpoch > epoch", "false"]],
  },
  {
    name: "input.comment-is-token",
    test: ["input/settings-files", "a comment in a token file"],
    edits: [["config/security-config", "!isComment(line)", "true"]],
  },
  {
    name: "input.repeated-member-dropped",
    test: ["input/settings-files", "two members of one name"],
    edits: [["nameCountIn(json) !== nameCountIn(JSON.stringify(parsed))", "false"]],
  },
  {
    name: "s3.presigned-lasts-a-week",
    test: ["s3/rights", "a presigned URL expires"],
    edits: [["timeMs + «Number(expires)»", "EXPIRES_S_MAX"]],
  },
  {
    name: "s3.copy-checks-target",
    test: ["s3/rights", "a copy needs the right"],
    edits: [
      ["s3/api/objects/copy", "new Permissions(call, { name, bucket })", "new Permissions(call)"],
    ],
  },
  {
    name: "s3.parts-skip-all-conditions",
    test: ["s3/rights", "the parts of an upload meet"],
    edits: [["isWriteUnknown && «isWriteCondition(each.key)»", "true"]],
  },
  {
    name: "s3.write-once-takes-etag",
    test: ["s3/rights", "a write-once policy holds"],
    edits: [['=== "*" ? "*" : «undefined»', 'ofWrite("if-none-match")']],
  },
  {
    name: "s3.grants-cached",
    test: ["s3/rights", "new grants and a revocation"],
    edits: [["[accessKey, «row.grants», row.sealed", "accessKey"]],
  },
  {
    name: "s3.copy-takes-later-tags",
    test: ["s3/rights", "a copy by a caller who may not read tags"],
    edits: [["return «mayKeep»;", "true"]],
  },
  {
    name: "s3.policy-on-own-clock",
    test: ["s3/rights", "a condition on time"],
    edits: [["return «timeOf(call)»;", "call.nowMs"]],
  },
  {
    name: "s3.upload-forgets-condition",
    test: ["s3/rights", "an upload's condition holds"],
    edits: [["if («conditions !== null»)", "false"]],
  },
  {
    name: "s3.old-cluster-gets-newest-format",
    test: ["s3/commands", "the floor's format"],
    edits: [
      ["s3/chunks/upgrade", "const assured = «deps.read(assuredS3Format)»", "FLOOR_S3_FORMAT + 1"],
    ],
  },
  {
    name: "finalize.without-readers",
    test: ["paxos/finalized", "needs every member"],
    edits: [["paxos/services/cluster", "=> «!readers.includes(id)»", "false"]],
  },
  {
    name: "finalize.format-falls",
    test: ["paxos/finalized", "stops an earlier release"],
    edits: [["Math.max(format, clusterFormatOf(view))", "format"]],
  },
  {
    name: "log-format.before-the-store",
    test: ["operations/log-format", "the format waits"],
    edits: [["log/merge/log-format", ">= «BUNDLES_FORMAT»", "4"]],
  },
  {
    name: "log-format.any-damage-raises",
    test: ["operations/log-format", "a failed read"],
    edits: [["log/merge/log-format", ".length > «0»", "-1"]],
  },
  {
    name: "log-format.repair-lowers",
    test: ["operations/log-format", "a damaged row"],
    edits: [["log/merge/repair/in-place", "[PUT_BUNDLE_FORMAT]", "drop"]],
  },
  {
    name: "log-format.rebuild-lowers",
    test: ["operations/log-format", "a rebuild keeps"],
    edits: [["run.read(isLogUpgradeDue)", "false"]],
  },
  {
    name: "log-format.spare-not-captured",
    test: ["log/merge/formats", "without its sender"],
    edits: [["capture/stand-in-log", 'keyTagOf(key) === "w"', "false"]],
  },
  {
    name: "s3.revoked-key-cached",
    test: ["s3/rights", "new grants and a revocation"],
    edits: [["s3/policy/keys", "if («row.isRevoked» ||", "$& && this.opened.size === 0"]],
  },
  {
    name: "table.secret-set-over-another",
    test: ["s3/secret", "a secret is set only"],
    edits: [
      [
        "s3/metadata/sealed",
        "?? null) !== «replaces»",
        "(rows.get(rowKeys.secret(), secretRow)?.id ?? null)",
      ],
    ],
  },
  {
    name: "table.replaced-object-resealed",
    test: ["s3/secret", "resealing shuts"],
    edits: [["equalBytes(found.sealed, was)", "true"]],
  },
  {
    name: "admin.read-token-writes",
    test: ["admin/admin", "each token reaches"],
    edits: [
      [": admitCaller(request, «spec.who», view)", 'specOf(resource?.routes.get("GET")).who'],
    ],
  },
  {
    name: "table.if-match-ignored",
    test: ["s3/rights", "a write with If-Match"],
    edits: [["matches(ifMatch, current)", "true"]],
  },
  {
    name: "table.recreated-bucket-written",
    test: ["s3/rights", "admitted to a deleted bucket"],
    edits: [["bucket?.id !== command.bucketId", "bucket === null"]],
  },
  {
    name: "volume.second-owner-of-epoch",
    test: ["sim/volume-fencing", "refuses a second owner"],
    edits: [["session !== position.session", "false"]],
  },
  {
    name: "volume.state-before-sync",
    area: "volume",
    edits: [["«yield* until((done) => journal.sync(done));» const change", ";"]],
  },
  {
    name: "volume.source-before-flush",
    test: ["scenarios", "volume/rolled-back-source.txt"],
    edits: [
      ["compareStamps(report.prefix, map.flushed) >= 0", "true"],
      ["isForced || hasFlushed", "true"],
    ],
  },
  {
    name: "volume.no-clock-margin",
    test: ["sim/volume-fencing", "a slow clock"],
    edits: [["1 - 2 * CLOCK_MARGIN", "1"]],
  },
  {
    name: "promotion.fork-unchecked",
    test: ["log/merge/fork", "does not ask to be promoted"],
    edits: [["log/merge/promotion/promote", "fork !== null", "false"]],
  },
  {
    name: "promotion.other-root-kept",
    test: ["log/merge/fork", "drops its unsigned entries"],
    edits: [["equalBytes(new LogReader(snap, log).rootAt(size), root)", "true"]],
  },
  {
    name: "volume.stall-unnoticed",
    test: ["sim/volume-clients", "an old pong"],
    edits: [["«this.detectStall();» // a message", ";"]],
  },
  {
    name: "paxos.own-link-deposes",
    test: ["sync/own-link", "keeps its holds"],
    edits: [["if («peer === state.config.self») return;", "false"]],
  },
];
