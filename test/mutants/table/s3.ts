/** Deliberate bugs in S3: its metadata, its chunks and its gateway. */
import type { Mutant } from "../mutant.ts";

export const s3Mutants: readonly Mutant[] = [
  {
    name: "s3.stale-setting-passes-gateway",
    test: ["s3/conditional-settings", "a stale edit"],
    edits: [["wanted !== settingDigestOf(document)", "false"]],
  },
  {
    name: "s3.stale-setting-passes-leader",
    test: ["s3/conditional-settings", "has overtaken"],
    edits: [["rows.guardOf(ifRow.key).digest !== ifRow.digest", "false"]],
  },
  {
    name: "s3.stale-setting-restores-grant",
    test: ["s3/identity/stale-edits", "no grant back"],
    edits: [["ifDigest !== undefined && ifDigest !== row.digest", "false"]],
  },
  {
    name: "s3.stale-key-passes-leader",
    test: ["s3/identity/stale-edits", "no grant back"],
    edits: [["ifDigest === undefined ? undefined : row", "undefined"]],
  },
  {
    name: "s3.stale-key-list-deletes-user",
    test: ["s3/identity/stale-edits", "the list of keys"],
    edits: [["(ifDigest ?? digest) !== digest", "false"]],
  },
  {
    name: "s3.stale-edit-of-identity",
    test: ["s3/identity/stale-edits", "does nothing to a user"],
    edits: [["!isOutdated || directory.writes().length === 0", "true"]],
  },
  {
    name: "s3.stale-edit-ignores-members",
    test: ["s3/identity/stale-edits", "does nothing to a group"],
    edits: [
      [
        "[row.isDisabled, row.policies, directory.members().get(name)]",
        "[row.isDisabled, row.policies]",
      ],
    ],
  },
  {
    name: "s3.whole-edit-sets-any-secret",
    test: ["s3/identity/stale-edits", "action of each part"],
    edits: [["if («secret !== undefined») requireMaySetSecret", "false"]],
  },
  {
    name: "s3.whole-edit-attaches-any-policy",
    test: ["s3/identity/stale-edits", "action of each part"],
    edits: [['differs("policies")', "false"]],
  },
  {
    name: "s3.whole-edit-joins-any-group",
    test: ["s3/identity/stale-edits", "action of each part"],
    edits: [['differs("links")', "false"]],
  },
  {
    name: "s3.whole-edit-leaves-any-group",
    test: ["s3/identity/stale-edits", "action of each part"],
    edits: [["!new Set(old.links).isSubsetOf(new Set(wanted.links))", "false"]],
  },
  {
    name: "table.reused-block-still-queued",
    test: ["s3/server", "the unsent end of a piece can be taken back"],
    edits: [
      [
        "Buffer.concat(this.outbox, this.unsentBytes - bytes)",
        "this.outbox[0].subarray(0, this.unsentBytes - bytes)",
      ],
    ],
  },
  {
    name: "table.block-reused-before-its-answers",
    test: ["s3/block-reuse", "keep their own bytes"],
    edits: [
      [
        "if (neededCount === 0) arrived?.();",
        "for (const block of blocks) this.spare.release(block); $&",
      ],
    ],
  },
  {
    name: "table.shared-buffer-freed",
    test: ["s3/body-owner", "freed only after the last of its pieces"],
    edits: [["node/s3/exchange", "isShared !== true", "true"]],
  },
  {
    name: "table.cached-block-not-verified",
    test: ["s3/block-reuse", "a damaged block in the page cache"],
    edits: [["isValidBlock(file, index, block, blockBytes)", "true"]],
  },
  {
    name: "table.dropped-block-skipped",
    test: ["s3/block-reuse", "keep their own bytes"],
    edits: [["this.givenBytes -= unusedBytes;", ";"]],
  },
  {
    name: "table.ack-before-fsync",
    area: "table",
    edits: [
      [
        "yield* (staging?.file ?? this.chunks.stage(id)).seal(index, block);",
        "(staging?.file ?? this.chunks.stage(id)).seal(index, block);",
      ],
    ],
  },
  {
    name: "table.answer-before-apply",
    area: "table",
    edits: [["outcome, onVersion: «version», isConfirmed", "0"]],
  },
  {
    name: "table.batch-not-seen",
    area: "table",
    edits: [
      ["rows !== null && «service.seesBatch !== true»", '$& && service.name !== "table"'],
      ["«service.seesBatch» ? batchView", "false"],
    ],
  },
  {
    name: "table.chunk-data-not-synced",
    test: ["s3/power-cut", "after a power cut at any step"],
    edits: [["!(yield* this.chunks.deps.files.syncData(this.path))", "false"]],
  },
  {
    name: "table.chunk-name-not-synced",
    test: ["s3/power-cut", "after a power cut at any step"],
    edits: [["yield* seal.rename(); «yield* seal.syncName();»", ";"]],
  },
  {
    name: "table.chunk-renamed-before-sync",
    test: ["s3/power-cut", "after a power cut at any step"],
    edits: [["Task { «yield* seal.syncContent();»", "spawn(seal.syncContent());"]],
  },
  {
    name: "table.group-renamed-before-sync",
    test: ["s3/seal-groups", "share two syncs"],
    edits: [["!(yield* contents)", "false"]],
  },
  {
    name: "table.group-names-synced-before-renames",
    test: ["s3/seal-groups", "share two syncs"],
    edits: [["yield* whenAll(renames);", ";"]],
  },
  {
    name: "table.group-names-not-awaited",
    test: ["s3/seal-groups", "share two syncs"],
    edits: [["!(yield* names)", "false"]],
  },
  {
    name: "table.group-content-not-synced-instead",
    test: ["s3/seal-groups", "cannot sync at once"],
    edits: [["if (!(yield* contents)) «yield* seal.syncContent();»", ";"]],
  },
  {
    name: "table.group-name-not-synced-instead",
    test: ["s3/seal-groups", "cannot sync at once"],
    edits: [["if (!(yield* names)) «yield* seal.syncName();»", ";"]],
  },
  {
    name: "table.group-ignores-failed-rename",
    test: ["s3/seal-groups", "fails alone"],
    edits: [["yield* renamed;", ";"]],
  },
  {
    name: "table.chunk-not-synced-while-growing",
    test: ["s3/power-cut", "is synced as it grows"],
    edits: [["passes(SYNC_EVERY_BLOCKS)", "false"]],
  },
  {
    name: "table.chunk-sealed-without-last-buffer",
    test: ["s3/direct-writes", "whatever their order"],
    edits: [["this.appender?.flush();", ";"]],
  },
  {
    name: "table.chunk-buffer-released-before-its-write",
    test: ["s3/direct-writes", "whatever their order"],
    edits: [["hasBegun: false }).onDone(«release»);", "(release(), () => {})"]],
  },
  {
    name: "table.chunk-block-appended-out-of-order",
    test: ["s3/direct-writes", "whatever their order"],
    edits: [["this.appender?.size === from", "this.appender !== null"]],
  },
  {
    name: "table.chunk-draft-without-file",
    test: ["s3/direct-writes", "has a file from its first block"],
    edits: [["this.start({ from: 0, to: 0, blocks: [], isDirect: false, hasBegun: false });", ";"]],
  },
  {
    name: "table.chunk-found-not-synced",
    test: ["s3/power-cut", "a killed process left behind"],
    edits: [["yield* this.store.adopt(file);", ";"]],
  },
  {
    name: "table.damage-forgotten",
    test: ["s3/background", "a lost chunk"],
    edits: [["spawn(repairer.loadFailures())", "spawn((function* () {})())"]],
  },
  {
    name: "table.damage-mark-not-synced",
    test: ["s3/background", "a lost chunk"],
    edits: [["yield* this.unlessLost(files.sync(path));", ";"]],
  },
  {
    name: "table.rebalance-unlimited",
    test: ["s3/background", "its rate"],
    edits: [["Math.ceil(1_000 * seconds)", "0"]],
  },
  {
    name: "table.chunk-row-not-awaited",
    test: ["s3/power-cut", "whose disk hangs"],
    edits: [["!(yield* this.rows.commit([put]))", "!this.rows.commit([put])"]],
  },
  {
    name: "table.chunk-sealed-after-failure",
    test: ["s3/chunk-files", "never sealed after a sync"],
    edits: [["if (this.failure !== null) throw this.failure;", ";"]],
  },
  {
    name: "table.block-joins-a-begun-write",
    test: ["s3/chunk-files", "share one write"],
    edits: [["run.hasBegun = true;", ";"]],
  },
  {
    name: "table.block-joins-a-distant-write",
    test: ["s3/chunk-files", "share one write"],
    edits: [["run?.to === from", "run !== undefined"]],
  },
  {
    name: "table.chunk-sealed-with-hole",
    test: ["s3/chunk-files", "not sealed with a hole"],
    edits: [["this.hasData && files.size(path) === 0", "false"]],
  },
  {
    name: "table.commit-before-ack",
    area: "table",
    edits: [["this.send(true); «yield* this.drainTo(0);»", ";"]],
  },
  {
    name: "table.conditions-at-slave",
    area: "table",
    edits: [
      [
        "encodeDated(«command», dating)",
        'command.kind === "put" && deps.read((rows) => !rows.has(require("../metadata/schema.ts").rowKeys.current(command.bucketId, command.key))) ? { ...command, ifNoneMatch: null } : command',
      ],
    ],
  },
  {
    name: "table.error-ends-body",
    area: "table",
    edits: [
      ["return first === undefined ? null : yield* first;", "try { $& } catch { return null; }"],
    ],
  },
  {
    name: "table.floor-ignored",
    area: "table",
    edits: [['«isCommittable(rows, id)» ? "pending"', "false"]],
  },
  {
    name: "table.floor-not-checked",
    area: "table",
    edits: [["!isCommittable(this.rows, chunk.id)", "false"]],
  },
  {
    name: "table.floor-not-raised",
    area: "table",
    edits: [["if («floor === boot.floor») return", "true"]],
  },
  {
    name: "table.inline-data-kept",
    area: "table",
    edits: [["if («isInline(found.version)») change.rows.delete", "false"]],
  },
  {
    name: "table.inline-data-not-copied",
    area: "table",
    edits: [["inlineDataOf(change.rows, shared)", "null"]],
  },
  {
    name: "table.old-chunk-kept",
    area: "table",
    edits: [["change.dropChunk(found.version.chunk);", ";"]],
  },
  {
    name: "table.one-ack",
    area: "table",
    edits: [["Math.min(«ACK_COUNT»,", "1"]],
  },
  {
    name: "table.parts-not-checked",
    area: "table",
    edits: [["keptCount < kept.length", "false"]],
  },
  {
    name: "table.placed-not-fenced",
    area: "table",
    edits: [["!isCommittable(rows, command.guard)", "false"]],
  },
  {
    name: "table.placed-without-copy",
    area: "table",
    edits: [
      [
        "if («yield* this.store.isWhole(file, { reads: true })») yield* this.store.adopt",
        "($&) || true",
      ],
    ],
  },
  {
    name: "table.read-not-verified",
    area: "table",
    edits: [["isValidBlock(chunk, index, block, deps.settings.blockBytes)", "true"]],
  },
  {
    name: "table.read-skips-master",
    area: "table",
    edits: [
      ['yield* deps.ask({ kind: "table.read", local, minVersion })', '{ kind: "table.version" }'],
    ],
  },
  {
    name: "table.refusal-counts-as-ack",
    area: "table",
    edits: [["s3/chunks/transfer/writer", 'if («answer.kind === "refused"»)', "false"]],
  },
  {
    name: "table.scrub-does-not-read",
    area: "table",
    edits: [["if («!reads») return true", "true"]],
  },
  {
    name: "table.seal-with-gaps",
    area: "table",
    edits: [["count !== index", "false"]],
  },
  {
    name: "table.surplus-under-placed",
    area: "table",
    edits: [['«this.repairer.mayStillPlace(rows)» ? "unfenced"', "false"]],
  },
  {
    name: "table.unknown-boot-is-over",
    area: "table",
    edits: [["rows.version < versionOf(bootOf(id))", "false"]],
  },
  {
    name: "s3.part-copy-weakens",
    test: ["s3/storage-class", "a part from a standard object"],
    edits: [["(upload.isReducedAsked || «source.isReduced»)", "true"]],
  },
  {
    name: "s3.standard-upload-keeps-reduced-parts",
    test: ["s3/storage-class", "a part from a standard object"],
    edits: [["s3/metadata/uploads", "chunk?.isReduced === true", "false"]],
  },
  {
    name: "s3.clear-part-in-encrypted-upload",
    test: ["s3/commands", "written in the clear"],
    edits: [["!command.isEncrypted && encryptsUploadsLate(rows)", "false"]],
  },
  {
    name: "s3.upload-encrypted-after-parts",
    test: ["s3/commands", "written in the clear"],
    edits: [["rows.first(rowKeys.partsOf(command.upload)) !== null", "false"]],
  },
];
