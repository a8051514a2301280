/** Removed checks of access, and removed second lines of defence. Seeds rarely or never reach them. */
import type { Mutant } from "../mutant.ts";

export const guardMutants: readonly Mutant[] = [
  {
    name: "promotion.roles-of-two-epochs",
    test: ["operations/promote.test.ts", "another one has overtaken"],
    edits: [["operations/log/promote", "newestEpoch > epoch", "false"]],
  },
  {
    name: "input.comment-is-token",
    test: ["input/settings-files.test.ts", "a comment in a token file"],
    edits: [["node/config/security-config", "!isComment(line)", "true"]],
  },
  {
    name: "input.repeated-member-dropped",
    test: ["input/settings-files.test.ts", "two members of one name"],
    edits: [
      ["base/json-text", "nameCountIn(json) !== nameCountIn(JSON.stringify(parsed))", "false"],
    ],
  },
  {
    name: "s3.presigned-lasts-a-week",
    test: ["s3/rights.test.ts", "a presigned URL expires"],
    edits: [["s3/api/auth", "timeMs + «Number(expires)»", "EXPIRES_S_MAX"]],
  },
  {
    name: "s3.copy-checks-target",
    test: ["s3/rights.test.ts", "a copy needs the right"],
    edits: [["s3/api/copy", "new Permissions(call, { name, bucket })", "new Permissions(call)"]],
  },
  {
    name: "s3.parts-skip-all-conditions",
    test: ["s3/rights.test.ts", "the parts of an upload meet"],
    edits: [["s3/api/access/permissions", "isWriteUnknown && «isOfWrite(each.key)»", "true"]],
  },
  {
    name: "s3.write-once-takes-etag",
    test: ["s3/rights.test.ts", "a write-once policy holds"],
    edits: [["s3/api/access/context", '=== "*" ? "*" : «undefined»', 'ofWrite("if-none-match")']],
  },
  {
    name: "s3.condition-key-in-older-format",
    test: ["s3/rights.test.ts", "the newest condition keys"],
    edits: [["s3/api/access/policy-operations", "«latest !== undefined»", "false"]],
  },
  {
    name: "s3.grants-cached",
    test: ["s3/rights.test.ts", "new grants and a revocation"],
    edits: [["s3/api/keys", "[accessKey, «row.grants», row.sealed", "accessKey"]],
  },
  {
    name: "s3.copy-takes-later-tags",
    test: ["s3/rights.test.ts", "a copy by a caller who may not read tags"],
    edits: [["s3/api/copy", "return «mayKeep»;", "true"]],
  },
  {
    name: "s3.policy-on-own-clock",
    test: ["s3/rights.test.ts", "a condition on time"],
    edits: [["s3/api/access/context", "return «timeOf(call)»;", "call.nowMs"]],
  },
  {
    name: "s3.upload-forgets-condition",
    test: ["s3/rights.test.ts", "an upload's condition holds"],
    edits: [["s3/metadata/uploads", "if («conditions !== null»)", "false"]],
  },
  {
    name: "s3.old-cluster-gets-newest-format",
    test: ["s3/commands.test.ts", "only a finalized cluster"],
    edits: [["s3/chunks/upgrade", "ports.read(allowedFormatOf)", "S3_FORMAT"]],
  },
  {
    name: "s3.newest-format-beside-older-member",
    test: ["s3/commands.test.ts", "only a finalized cluster"],
    edits: [["s3/chunks/upgrade", "Math.min(«common»,", "S3_FORMAT"]],
  },
  {
    name: "finalize.without-readers",
    test: ["paxos/finalized.test.ts", "needs every member"],
    edits: [["paxos/services/cluster", "=> «!readers.includes(id)»", "false"]],
  },
  {
    name: "finalize.format-falls",
    test: ["paxos/finalized.test.ts", "stops an earlier release"],
    edits: [["paxos/services/cluster", "Math.max(format, clusterFormatOf(view))", "format"]],
  },
  {
    name: "s3.revoked-key-cached",
    test: ["s3/rights.test.ts", "new grants and a revocation"],
    edits: [["s3/api/keys", "if («row.isRevoked»)", "$& && this.opened.size === 0"]],
  },
  {
    name: "table.secret-set-over-another",
    test: ["s3/secret.test.ts", "a secret is set only"],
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
    test: ["s3/secret.test.ts", "resealing shuts"],
    edits: [["s3/metadata/sealed", "equalBytes(found.sealed, was)", "true"]],
  },
  {
    name: "admin.read-token-writes",
    test: ["admin/admin.test.ts", "each token reaches"],
    edits: [
      [
        "admin/admin",
        "admitCaller(request, «spec.who», view)",
        'specOf(resource?.routes.get("GET")).who',
      ],
    ],
  },
  {
    name: "table.if-match-ignored",
    test: ["s3/rights.test.ts", "a write with If-Match"],
    edits: [["s3/metadata/objects", "matches(ifMatch, current)", "true"]],
  },
  {
    name: "table.recreated-bucket-written",
    test: ["s3/rights.test.ts", "admitted to a deleted bucket"],
    edits: [["s3/metadata/service", "bucket?.id !== command.bucketId", "bucket === null"]],
  },
  {
    name: "volume.second-owner-of-epoch",
    test: ["sim/volume-fencing.test.ts", "refuses a second owner"],
    edits: [["volume/mirror/mirror", "session !== position.session", "false"]],
  },
  {
    name: "volume.state-before-sync",
    area: "volume",
    edits: [
      [
        "volume/mirror/checkpoint",
        "«yield* until((done) => journal.sync(done));» const change",
        ";",
      ],
    ],
  },
  {
    name: "volume.source-before-flush",
    test: ["scenarios.long.test.ts", "volume/rolled-back-source.txt"],
    edits: [["volume/owner/takeover", "compareStamps(report.prefix, map.flushed) >= 0", "true"]],
  },
  {
    name: "volume.no-clock-margin",
    test: ["sim/volume-fencing.test.ts", "a slow clock"],
    edits: [["volume/owner/state", "1 - 2 * CLOCK_MARGIN", "1"]],
  },
  {
    name: "promotion.fork-unchecked",
    test: ["log/merge/fork.test.ts", "does not ask to be promoted"],
    edits: [["log/merge/promotion/promote", "fork !== null", "false"]],
  },
  {
    name: "promotion.other-root-kept",
    test: ["log/merge/fork.test.ts", "drops its unsigned entries"],
    edits: [
      [
        "log/merge/promotion/follow",
        "equalBytes(new LogReader(snap, log).rootAt(size), root)",
        "true",
      ],
    ],
  },
  {
    name: "volume.stall-unnoticed",
    test: ["sim/volume-clients.test.ts", "an old pong"],
    edits: [["volume/attach/uplink", "«this.noteStall();» // a message", ";"]],
  },
  {
    name: "paxos.own-link-deposes",
    test: ["sync/own-link.test.ts", "keeps its holds"],
    edits: [["paxos/paxos", "its holds. if («peer === state.config.self»)", "false"]],
  },
];
