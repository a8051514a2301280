/** Deliberate bugs in S3: its metadata, its chunks and its gateway. */
import type { Mutant } from "../mutant.ts";

export const s3Mutants: readonly Mutant[] = [
  {
    name: "table.ack-before-fsync",
    area: "table",
    edits: [
      [
        "s3/chunks/lane",
        "yield* (staging?.file ?? this.chunks.stage(id)).seal(index, block);",
        "(staging?.file ?? this.chunks.stage(id)).seal(index, block);",
      ],
    ],
  },
  {
    name: "table.answer-before-apply",
    area: "table",
    edits: [["paxos/clients", "outcome, onVersion: «version» }); } /** * The receiver", "0"]],
  },
  {
    name: "table.batch-not-seen",
    area: "table",
    edits: [
      [
        "paxos/services/services",
        "rows !== null && «service.seesBatch !== true»",
        '$& && service.name !== "table"',
      ],
      ["paxos/services/services", "«service.seesBatch» ? batchView", "false"],
    ],
  },
  {
    name: "table.chunk-data-not-synced",
    test: ["s3/power-cut.long.test.ts", "after a power cut at any step"],
    edits: [["s3/chunks/chunks", "!(yield* this.chunks.ports.files.syncData(this.path))", "false"]],
  },
  {
    name: "table.chunk-name-not-synced",
    test: ["s3/power-cut.long.test.ts", "after a power cut at any step"],
    edits: [["s3/chunks/seal-groups", "yield* seal.rename(); «yield* seal.syncName();»", ";"]],
  },
  {
    name: "table.chunk-renamed-before-sync",
    test: ["s3/power-cut.long.test.ts", "after a power cut at any step"],
    edits: [
      [
        "s3/chunks/seal-groups",
        "Task { «yield* seal.syncContent();»",
        "spawn(seal.syncContent());",
      ],
    ],
  },
  {
    name: "table.group-renamed-before-sync",
    test: ["s3/seal-groups.test.ts", "share two syncs"],
    edits: [["s3/chunks/seal-groups", "!(yield* contents)", "false"]],
  },
  {
    name: "table.group-names-synced-before-renames",
    test: ["s3/seal-groups.test.ts", "share two syncs"],
    edits: [["s3/chunks/seal-groups", "yield* lastOf(renames);", ";"]],
  },
  {
    name: "table.group-names-not-awaited",
    test: ["s3/seal-groups.test.ts", "share two syncs"],
    edits: [["s3/chunks/seal-groups", "!(yield* names)", "false"]],
  },
  {
    name: "table.group-content-not-synced-instead",
    test: ["s3/seal-groups.test.ts", "cannot sync at once"],
    edits: [["s3/chunks/seal-groups", "if (!(yield* contents)) «yield* seal.syncContent();»", ";"]],
  },
  {
    name: "table.group-name-not-synced-instead",
    test: ["s3/seal-groups.test.ts", "cannot sync at once"],
    edits: [["s3/chunks/seal-groups", "if (!(yield* names)) «yield* seal.syncName();»", ";"]],
  },
  {
    name: "table.group-ignores-failed-rename",
    test: ["s3/seal-groups.test.ts", "fails alone"],
    edits: [["s3/chunks/seal-groups", "yield* renamed;", ";"]],
  },
  {
    name: "table.chunk-not-synced-while-growing",
    test: ["s3/power-cut.long.test.ts", "is synced as it grows"],
    edits: [["s3/chunks/chunks", "!(yield* files.syncData(path))", "false"]],
  },
  {
    name: "table.chunk-found-not-synced",
    test: ["s3/power-cut.long.test.ts", "a killed process left behind"],
    edits: [["s3/chunks/repair", "yield* this.store.adopt(chunk);", ";"]],
  },
  {
    name: "table.damage-forgotten",
    test: ["s3/background.test.ts", "a lost chunk"],
    edits: [["s3/chunks/node", "spawn(repairer.recall())", "spawn((function* () {})())"]],
  },
  {
    name: "table.damage-mark-not-synced",
    test: ["s3/background.test.ts", "a lost chunk"],
    edits: [["s3/chunks/chunks", "yield* this.unlessLost(files.sync(path));", ";"]],
  },
  {
    name: "table.rebalance-unlimited",
    test: ["s3/background.test.ts", "its rate"],
    edits: [["s3/chunks/rebalance", "Math.ceil(1_000 * seconds)", "0"]],
  },
  {
    name: "table.chunk-row-not-awaited",
    test: ["s3/power-cut.long.test.ts", "whose disk hangs"],
    edits: [["s3/chunks/small", "!(yield* this.rows.commit([put]))", "!this.rows.commit([put])"]],
  },
  {
    name: "table.chunk-sealed-after-failure",
    test: ["s3/chunk-files.test.ts", "never sealed after a sync"],
    edits: [["s3/chunks/chunks", "if (this.failure !== null) throw this.failure;", ";"]],
  },
  {
    name: "table.chunk-sealed-with-hole",
    test: ["s3/chunk-files.test.ts", "not sealed with a hole"],
    edits: [["s3/chunks/chunks", "this.hasData && files.size(path) === 0", "false"]],
  },
  {
    name: "table.commit-before-ack",
    area: "table",
    edits: [["s3/chunks/writer", "this.send(true); «yield* this.drainTo(0);»", ";"]],
  },
  {
    name: "table.conditions-at-slave",
    area: "table",
    edits: [
      [
        "s3/chunks/ports",
        "encodeDated(«command», dating)",
        'command.kind === "put" && ports.read((rows) => !rows.has(require("../metadata/schema.ts").rowKeys.current(command.bucketId, command.key))) ? { ...command, ifNoneMatch: null } : command',
      ],
    ],
  },
  {
    name: "table.error-ends-body",
    area: "table",
    edits: [
      [
        "s3/chunks/reader",
        "return first === undefined ? null : yield* first;",
        "try { $& } catch { return null; }",
      ],
    ],
  },
  {
    name: "table.floor-ignored",
    area: "table",
    edits: [["s3/chunks/collector", '«isAboveFloor(rows, id)» ? "pending"', "false"]],
  },
  {
    name: "table.floor-not-checked",
    area: "table",
    edits: [["s3/metadata/change", "!isAboveFloor(this.rows, chunk.id)", "false"]],
  },
  {
    name: "table.floor-not-raised",
    area: "table",
    edits: [["s3/chunks/sessions", "if («floor === boot.floor») return", "true"]],
  },
  {
    name: "table.inline-data-kept",
    area: "table",
    edits: [["s3/metadata/objects", "if («isInline(found.version)») change.rows.delete", "false"]],
  },
  {
    name: "table.inline-data-not-copied",
    area: "table",
    edits: [["s3/metadata/objects", "inlineOf(change.rows, shared)", "null"]],
  },
  {
    name: "table.old-chunk-kept",
    area: "table",
    edits: [["s3/metadata/objects", "change.dropChunk(found.version.chunk);", ";"]],
  },
  {
    name: "table.one-ack",
    area: "table",
    edits: [["s3/chunks/placement", "Math.min(«ACK_COUNT»,", "1"]],
  },
  {
    name: "table.parts-not-checked",
    area: "table",
    edits: [["s3/metadata/uploads", "keptCount < kept.length", "false"]],
  },
  {
    name: "table.placed-not-fenced",
    area: "table",
    edits: [["s3/metadata/service", "!isAboveFloor(change.rows, guard)", "false"]],
  },
  {
    name: "table.placed-without-copy",
    area: "table",
    edits: [
      [
        "s3/chunks/repair",
        "if («yield* this.store.isWhole(chunk, { reads: true })») yield* this.store.adopt",
        "($&) || true",
      ],
    ],
  },
  {
    name: "table.read-not-verified",
    area: "table",
    edits: [
      ["s3/chunks/reader", "isBlockOf(chunk, index, block, ports.settings.blockBytes)", "true"],
    ],
  },
  {
    name: "table.read-skips-master",
    area: "table",
    edits: [
      [
        "s3/chunks/ports",
        'yield* ports.ask({ kind: "table.read", local, minVersion })',
        '{ kind: "table.version" }',
      ],
    ],
  },
  {
    name: "table.refusal-counts-as-ack",
    area: "table",
    edits: [["s3/chunks/writer", 'answer.kind === "refused"', "false"]],
  },
  {
    name: "table.scrub-does-not-read",
    area: "table",
    edits: [["s3/chunks/lane", "if («!reads») return true", "true"]],
  },
  {
    name: "table.seal-with-gaps",
    area: "table",
    edits: [["s3/chunks/lane", "count !== index", "false"]],
  },
  {
    name: "table.surplus-under-placed",
    area: "table",
    edits: [
      [
        "s3/chunks/collector",
        'if («!this.repairer.mayStillPlace(rows)») return "surplus"',
        "$& || true",
      ],
    ],
  },
  {
    name: "table.unknown-boot-is-over",
    area: "table",
    edits: [["s3/chunks/collector", "rows.version < versionOf(bootOf(id))", "false"]],
  },
];
