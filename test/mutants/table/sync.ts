/** Deliberate bugs in store synchronisation. `test/sync/mutants.test.ts` also has a story for each. */
import type { Mutant } from "../mutant.ts";

export const syncMutants: readonly Mutant[] = [
  {
    name: "sync.flag-after-clear",
    area: "sync",
    edits: [
      ["sync/requester", '«enterRequester(state, "clearing");» const keeps', "$& clear(turn);"],
      ["sync/requester", "local: «cleared»", "[]"],
    ],
  },
  {
    name: "sync.ack-before-commit",
    area: "sync",
    edits: [
      [
        "sync/copy",
        '«requester.cursor = row;» write(turn, "copy"',
        "$& for (const ack of acks.splice(0)) answer(turn, ack.id, chunkAck(turn, ack.row));",
      ],
    ],
  },
  {
    name: "sync.promise-cleared",
    area: "sync",
    edits: [
      [
        "sync/requester",
        '«enterRequester(state, "clearing");» const keeps',
        '$& turn.out.push({ kind: "write", ticket: 0, db: "accepts", batch: [{ op: "delRange", key: Buffer.from("paxos/"), end: Buffer.from("paxos0") }] });',
      ],
    ],
  },
  {
    name: "sync.floor-ignored",
    area: "sync",
    edits: [
      ["sync/choose", "reply.last < floor", "false"],
      ["sync/finish", "cursor.version >= state.requester.floor", "true"],
      ["sync/finish", "cursor.position < requester.floor", "false"],
      ["sync/finish", "if («last < requester.floor»)", "false"],
      ["sync/provider", "historyIn(snap).last < body.floor", "false"],
    ],
  },
  {
    name: "sync.no-hold",
    area: "sync",
    edits: [["sync/hold", "for (const hold of «holds.values()») if (lowest === null", "[]"]],
  },
  {
    name: "sync.hold-never-ends",
    area: "sync",
    edits: [["sync/hold", 'if («hold === undefined») return; enterHold(hold, "expired")', "true"]],
  },
  {
    name: "sync.grant-without-lease",
    area: "sync",
    edits: [["sync/hold", 'if («!facts.hasLeases») return "no-leases"', "false"]],
  },
  {
    name: "sync.first-compared-early",
    area: "sync",
    edits: [["sync/provider", "own.last < ack.last", "false"]],
  },
  {
    name: "sync.new-leader-trims",
    area: "sync",
    edits: [
      ["sync/hold", "if (leading !== null && «upMs < leading.waitUntilMs») return 0", "false"],
      ["paxos/trim", "leading === null || «isFirstReign(leading)» ? 0", "true"],
    ],
  },
  {
    name: "sync.live-iterator",
    area: "sync",
    edits: [
      [
        "sync/stream",
        "pack(«turn.ports.views.read(view)»,",
        "turn.ports.views.read((transfer.live = turn.ports.views.open()))",
      ],
      ["sync/stream", "transfer.at = hi;", "$& turn.ports.views.close(transfer.live);"],
    ],
  },
  {
    name: "sync.cover-gap",
    area: "sync",
    edits: [
      [
        "sync/packer",
        "return { batch: block.encode(), hi, keyCount: block.count };",
        "if (hi !== null) { block.used = block.lastAt; block.count--; } $&",
      ],
      ["store/row-block", "this.used = end;", "this.lastAt = this.rowAt; $&"],
    ],
  },
  {
    name: "sync.forgotten-erase",
    area: "sync",
    edits: [
      [
        "sync/finish",
        "applyOps(position + 1, raw, decoded)",
        '$&.filter(({ op }) => op === "put")',
      ],
    ],
  },
  {
    name: "sync.resume-from-newest",
    area: "sync",
    edits: [
      [
        "sync/finish",
        '«enterRequester(state, "replaying");» replayNext',
        '$& if (cursor.position < cursor.version) state.requester.cursor = { ...cursor, position: cursor.version, positionHash: require("../store/versions.ts").hashAt(require("../store/versions.ts").replicatedOf(turn.snap), cursor.version) ?? cursor.positionHash };',
      ],
    ],
  },
  {
    name: "sync.old-chunk-applied",
    area: "sync",
    edits: [
      [
        "sync/copy",
        'if («!isOurs(turn, from, body.transfer)») { mark(turn, "sync.foreign-chunk"',
        '$& && requester.phase !== "copying"',
      ],
      ["sync/copy", "!equalBytes(digest, body.digest)", "false"],
    ],
  },
  {
    name: "sync.flag-off-unverified",
    area: "sync",
    edits: [
      ["sync/finish", "!equalBytes(digest, verify.root)", "false"],
      ["sync/finish", "if («last < requester.floor»)", "false"],
    ],
  },
  {
    name: "sync.serve-flagged",
    area: "sync",
    edits: [
      ["sync/requester", "abstains = ({ flag }: Requester): boolean => «flag !== null»", "false"],
    ],
  },
  {
    name: "sync.provide-flagged",
    area: "sync",
    edits: [
      ["sync/provider", 'if («requester.flag !== null») return "provider-syncing"', "false"],
      ["sync/requester", 'closeTransfers(turn, "provider-syncing");', ";"],
    ],
  },
  {
    name: "sync.delta-keeps-stale",
    area: "sync",
    edits: [["sync/walk", "batch.stale = later; return «ops»", "[]"]],
  },
];
