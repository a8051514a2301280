/** Deliberate bugs in store synchronisation. `test/sync/mutants` also has a scenario for each. */
import type { Mutant } from "../mutant.ts";

export const syncMutants: readonly Mutant[] = [
  {
    name: "sync.flag-after-clear",
    area: "sync",
    edits: [
      ['«enterRequester(state, "clearing");» const keeps', "$& clear(ctx);"],
      ["local: «cleared»", "[]"],
    ],
  },
  {
    name: "sync.ack-before-commit",
    area: "sync",
    edits: [
      [
        "sync/copy",
        '«requester.cursor = row;» write(ctx, "copy"',
        "$& for (const ack of acks.splice(0)) emitAnswer(ctx, ack.id, chunkAck(ctx, ack.row));",
      ],
    ],
  },
  {
    name: "sync.promise-cleared",
    area: "sync",
    edits: [
      [
        '«enterRequester(state, "clearing");» const keeps',
        '$& ctx.out.push({ kind: "write", ticket: 0, db: "accepts", batch: [{ op: "delRange", key: Buffer.from("paxos/"), end: Buffer.from("paxos0") }] });',
      ],
    ],
  },
  {
    name: "sync.floor-ignored",
    area: "sync",
    edits: [
      ["reply.last < floor", "false"],
      ["cursor.version >= state.requester.floor", "true"],
      ["cursor.position < requester.floor", "false"],
      ["if («last < requester.floor»)", "false"],
      ["versionsIn(snap).last < body.floor", "false"],
    ],
  },
  {
    name: "sync.no-hold",
    area: "sync",
    edits: [["for (const hold of «holds.values()») if (lowest === null", "[]"]],
  },
  {
    name: "sync.hold-never-ends",
    area: "sync",
    edits: [['if («hold === undefined») return; enterHold(hold, "expired")', "true"]],
  },
  {
    name: "sync.grant-without-lease",
    area: "sync",
    edits: [['if («!facts.hasLeases») return "no-leases"', "false"]],
  },
  {
    name: "sync.first-compared-early",
    area: "sync",
    edits: [["own.last < ack.last", "false"]],
  },
  {
    name: "sync.new-leader-trims",
    area: "sync",
    edits: [
      ["if (leading !== null && «monotonicMs < leading.waitUntilMs») return 0", "false"],
      ["leading === null || «isFirstTerm(leading)» ? 0", "true"],
    ],
  },
  {
    name: "sync.live-iterator",
    area: "sync",
    edits: [
      [
        "packChunk(«ctx.deps.views.read(view)»,",
        "ctx.deps.views.read((transfer.live = ctx.deps.views.open()))",
      ],
      ["transfer.at = hi;", "$& ctx.deps.views.close(transfer.live);"],
    ],
  },
  {
    name: "sync.cover-gap",
    area: "sync",
    edits: [
      [
        "return { batch: block.encode(), hi, keyCount: block.count };",
        "if (hi !== null) { block.used = block.lastAt; block.count--; } $&",
      ],
      ["this.used = end;", "this.lastAt = this.rowAt; $&"],
    ],
  },
  {
    name: "sync.forgotten-erase",
    area: "sync",
    edits: [["replayOps(position + 1, raw, decoded)", '$&.filter(({ op }) => op === "put")']],
  },
  {
    name: "sync.resume-from-newest",
    area: "sync",
    edits: [
      [
        '«enterRequester(state, "replaying");» replayNext',
        '$& if (cursor.position < cursor.version) state.requester.cursor = { ...cursor, position: cursor.version, positionHash: require("../store/versions.ts").chainHashAt(require("../store/versions.ts").replicatedOf(ctx.snap), cursor.version) ?? cursor.positionHash };',
      ],
    ],
  },
  {
    name: "sync.old-chunk-applied",
    area: "sync",
    edits: [
      [
        'if («!isCurrentTransfer(ctx, from, body.transfer)») { mark(ctx, "sync.foreign-chunk"',
        '$& && requester.phase !== "copying"',
      ],
      ["!equalBytes(digest, body.digest)", "false"],
    ],
  },
  {
    name: "sync.flag-off-unverified",
    area: "sync",
    edits: [
      ["!equalBytes(digest, verify.root)", "false"],
      ["if («last < requester.floor»)", "false"],
    ],
  },
  {
    name: "sync.serve-flagged",
    area: "sync",
    edits: [["abstains = ({ flag }: Requester): boolean => «flag !== null»", "false"]],
  },
  {
    name: "sync.provide-flagged",
    area: "sync",
    edits: [
      ['if («requester.flag !== null») return "provider-syncing"', "false"],
      ['closeTransfers(ctx, "provider-syncing");', ";"],
    ],
  },
  {
    name: "sync.delta-keeps-stale",
    area: "sync",
    edits: [["batch.stale = later; return «ops»", "[]"]],
  },
];
