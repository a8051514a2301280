/** Deliberate bugs in Paxos. */
import type { Mutant } from "../mutant.ts";

export const paxosMutants: readonly Mutant[] = [
  {
    name: "paxos.accept-below-promise",
    area: "sync",
    edits: [
      ["paxos/acceptor", "if («isBelowPromise(state, ballot)»)", "false"],
      [
        "paxos/acceptor",
        "acceptChosen(state, entry, own);",
        "if (!isBelowPromise(state, ballot)) $&",
      ],
      ["invariant(«isBelowOwnBallot(state, entry)»", "true"],
    ],
  },
  {
    name: "paxos.change-beside-undecided",
    area: "sync",
    edits: [["paxos/proposer", "if («isAlone && !(isDrained && isLeaderReady(state))»)", "false"]],
  },
  {
    name: "paxos.proposal-behind-change",
    area: "sync",
    edits: [["paxos/proposer", "return «leading.maps.length === 0» &&", "true"]],
  },
  {
    name: "paxos.removed-member-accepts",
    test: ["paxos/replica", "a member that learns of its removal from a BEGIN"],
    edits: [
      ["paxos/acceptor", 'if («!canVote(state)») return refuse(ctx, id, "stranger"', "false"],
    ],
  },
  {
    name: "paxos.accept-without-predecessor",
    area: "sync",
    edits: [["paxos/acceptor", "if («hasPredecessor(state, entry)»)", "true"]],
  },
  {
    name: "paxos.chosen-accepts-other-value",
    test: ["paxos/replica", "conflicting histories stop the node"],
    edits: [["paxos/acceptor", "!equalBytes(own, hash)", "false"]],
  },
  {
    name: "paxos.minority-commit",
    area: "sync",
    edits: [
      [
        "paxos/core/commit",
        "return count >= «majorityOf(map)»",
        "Math.floor(map.members.length / 2)",
      ],
    ],
  },
  {
    name: "paxos.answer-before-durable",
    area: "sync",
    edits: [
      [
        "paxos/acceptor",
        "if («!acceptEntry(state, entry)»)",
        "(reply !== null && out.push(reply), $&)",
      ],
    ],
  },
  {
    name: "paxos.keep-broken-chain",
    area: "sync",
    edits: [
      ["paxos/core/votes", "chainsTo(entry, state.lastHash)", "true"],
      ["paxos/core/collect", "chainsTo(entry, tip)", "true"],
    ],
  },
  {
    name: "paxos.lease-too-long",
    area: "sync",
    edits: [
      [
        "paxos/core/leases",
        "untilMs = sentMs + «config.timing.leaseMs * (1 - CLOCK_MARGIN)»",
        "2 * config.timing.leaseMs",
      ],
    ],
  },
  {
    name: "paxos.trim-below-min",
    area: "sync",
    edits: [["paxos/trim", "limit: last + 1 - «config.keepCount»", "Math.ceil($& / 2)"]],
  },
  {
    name: "paxos.absence-without-limit",
    test: ["sync/absence.test.ts", "a member that misses more than a quarter"],
    edits: [["paxos/proposer", "leading.trimming.proposedBytes += entry.batch.length;", ";"]],
  },
  {
    name: "paxos.absence-counts-earlier-versions",
    test: ["sync/absence.test.ts", "a member that misses many small versions"],
    edits: [["paxos/lease", "if («isNearlyCaughtUp(state, body.last)»)", "false"]],
  },
  {
    name: "paxos.absence-ignores-room",
    test: ["paxos/trim.test.ts", "what a member has missed is kept within the room"],
    edits: [["paxos/absence", "Math.min(roomBytes, ...rooms.values())", "roomBytes"]],
  },
  {
    name: "paxos.trim-uncommitted-first",
    area: "sync",
    edits: [
      [
        "paxos/core/votes",
        "«votes.accepted.set(entry.version, entry);» return true",
        '$& state.first = require("./commit.ts").firstVersionIn(entry.ops) ?? state.first;',
      ],
    ],
  },
  {
    name: "paxos.vote-before-lease-out",
    area: "sync",
    edits: [["paxos/core/leases", "quietMs = «config.timing.leaseMs * (1 + CLOCK_MARGIN)»", "0"]],
  },
  {
    name: "paxos.self-vote-in-lease",
    area: "sync",
    edits: [
      ["paxos/lease", "ELECT_TIMER, «silenceMs», state", "leaseMs / 3"],
      [
        "paxos/elector",
        "«whyAbstains(ctx) !== null» ||",
        '![null, "leased"].includes(whyAbstains(ctx))',
      ],
      ["paxos/eligibility", "Math.ceil(«leftMs») + electMs", "0"],
    ],
  },
  {
    name: "paxos.release-while-leading",
    area: "sync",
    edits: [
      ["paxos/handover", "«becomeLooking(ctx);» handover.offer = {", ""],
      ["invariant(«hasResigned»", "true"],
    ],
  },
  {
    name: "paxos.commit-other-ballot",
    area: "sync",
    edits: [["paxos/core/commit", "sameBallot(next.ballot, ballot)", "true"]],
  },
  {
    name: "paxos.read-unsettled",
    area: "sync",
    edits: [
      [
        "paxos/core/reads",
        "hasLeaseQuorum(state, monotonicMs) && «isLeaderReady(state)»",
        "($& || state.leading !== null)",
      ],
    ],
  },
  {
    name: "paxos.follower-reads-without-lease",
    test: ["paxos/cut-off-leader", "does not read the old value"],
    edits: [
      [
        "mayAnswer = «mayRead(state, monotonicMs)»",
        'require("./core/reads.ts").isLeaderReady(state)',
      ],
      ["paxos/reads", "= «versionForFollower(state, monotonicMs)»", "state.last"],
    ],
  },
  {
    name: "paxos.keep-alive-without-lease",
    test: ["paxos/cut-off-leader", "does not keep a revoked lease"],
    edits: [
      ["paxos/urgent", "«state.clients.reads».push", "state.clients.due"],
      ["paxos/reads", "= «versionForRead(state, read, monotonicMs)»", "state.last"],
    ],
  },
  {
    name: "paxos.read-joins-sent-request",
    area: "sync",
    edits: [
      [
        "paxos/reads",
        "if («state.clients.versionRequest !== null»)",
        "$& && state.clients.versionRequest.reads.push(...state.clients.reads.splice(0))",
      ],
    ],
  },
  {
    name: "paxos.ballot-by-rank",
    area: "sync",
    edits: [["paxos/ballot", "member.number", "member.rank"]],
  },
  {
    name: "paxos.two-writes-one-key",
    area: "sync",
    edits: [
      ["paxos/services/services", "claim(rows, service.keysOf(command.body))", "$& && false"],
    ],
  },
  {
    name: "paxos.vote-after-disk-loss",
    area: "sync",
    edits: [
      ["paxos/cluster/cluster-map", "return «equalBytes(member.birth, birth)»", "true"],
      ["paxos/core/voters", "!equalBytes(member.birth, sender.birth)", "false"],
    ],
  },
  {
    name: "paxos.old-birth-counted",
    area: "sync",
    edits: [["paxos/core/collect", "&& «counts(number, birth)»", "true"]],
  },
  {
    name: "paxos.birth-from-committed-only",
    area: "sync",
    edits: [["paxos/core/collect", "? «found» : state.map", "state.map"]],
  },
];
