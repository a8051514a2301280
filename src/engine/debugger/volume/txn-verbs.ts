/**
 * The verbs that show and steer single transactions, named by their id: `1.2` is the second one of
 * epoch 1. `hold`, `release` and `drop` without such an id are the general verbs for messages.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { pluralized } from "../../base/text.ts";
import type { ScenarioVolume, ScriptedVolumes, VolumeSim } from "../../sim/volume/scripted.ts";
import type { TxnSelector } from "../../sim/volume/txn-faults.ts";
import { runFor } from "../../sim/world/steer.ts";
import type { Owner } from "../../volume/owner/owner.ts";
import type { Peer } from "../../volume/owner/peer.ts";
import type { OwnerState } from "../../volume/owner/state.ts";
import type { Txn } from "../../volume/owner/window.ts";
import { flushQuorum } from "../../volume/quorums.ts";
import { rangeText } from "../../volume/runs.ts";
import { compareStamps, type Stamp, stampText } from "../../volume/stamp.ts";
import { txnStatus } from "../../volume/status.ts";
import type { VerbArgs } from "../grammar/words.ts";
import { eventsAbout } from "../inspect/why.ts";
import type { Verb } from "../verbs/area.ts";
import { mirrorAmong } from "./io-verbs.ts";

/** The time for a copy to arrive and for its ack to return. */
const ROUND_TRIP_MS = 5;

type Named = {
  readonly volume: ScenarioVolume;
  readonly stamp: Stamp;
  readonly id: string;
  /** The transaction's copies for the mirror named after `on`, or else for every mirror. */
  readonly copies: readonly TxnSelector[];
};

/** Reads all arguments of `ID [on NODE] [volume=NAME]`. Null if the first is not an id. */
function named(scenario: ScriptedVolumes, words: VerbArgs, takesMirror = true): Named | null {
  const id = words.next(/^\d{1,9}\.\d{1,9}$/);
  if (id === null) return null;
  const [epoch = 0, seq = 0] = id.split(".").map(Number);
  const stamp = { epoch, seq };
  const volume = scenario.volume(words.key("volume"));
  const map = scenario.mapOf(volume);
  const nodes =
    takesMirror && words.flag("on")
      ? [mirrorAmong(map, words.text("mirror"))]
      : map.mirrors.map(({ node }) => node as NodeId);
  words.done();
  return { volume, stamp, id, copies: nodes.map((to) => ({ volume: map.id, to, stamp })) };
}

const mirrorsOf = (copies: readonly TxnSelector[]): string => copies.map(({ to }) => to).join(" ");

/** Finds a transaction in the owner's window. Throws NOT_FOUND. */
function inWindow({ state }: Owner, stamp: Stamp): Txn {
  const { window, epoch } = state;
  if (stamp.epoch === epoch && stamp.seq > window.released && stamp.seq <= window.newest)
    return window.at(stamp.seq);
  const ids = window.all().map(({ run }) => stampText(run));
  const holds = ids.length === 0 ? "is empty" : `holds ${ids[0]} to ${ids.at(-1)}`;
  throw new EngineError("NOT_FOUND", `${stampText(stamp)} is not in the window, which ${holds}`);
}

function txnLine(scenario: ScriptedVolumes, state: OwnerState, txn: Txn): string {
  const { id, kind, client, copies, tries, answered } = txnStatus(state, txn);
  const copyText = ({ node }: Peer): string => {
    const held = scenario.cluster.gate.heldCount({
      volume: state.map.id,
      to: node,
      stamp: txn.run,
    });
    const times = tries[node] === undefined ? "" : ` (${tries[node]} tries)`;
    return `${node} ${copies[node]}${times}${held === null ? "" : ", held"}`;
  };
  return `${id} ${kind} ${rangeText(txn.run)} of client ${client}, ${answered ? "answered" : "not answered"}: ${state.peers.map(copyText).join("; ")}`;
}

/** Explains what keeps a transaction unanswered, not durable, or in the owner's window. */
function reasons(state: OwnerState, { run, isAnswered }: Txn): string[] {
  const { answer } = state.map;
  const have = (isReached: (peer: Peer) => boolean): string[] =>
    state.peers.filter((peer) => peer.counts && isReached(peer)).map(({ node }) => node);
  const needs =
    flushQuorum(state.map) === state.map.writeQuorum
      ? `the write quorum is ${state.map.writeQuorum}`
      : "two are needed while two are clean";
  const quorum = (nodes: readonly string[], what: string): string =>
    `${what} on ${nodes.join(" ") || "no mirror"}; ${needs}`;
  const lacking = state.peers.filter((peer) => peer.holds && peer.applied < run.seq);
  const waitText = (peer: Peer): string => {
    const gap = stampText({ epoch: run.epoch, seq: peer.applied + 1 });
    if (peer.isLeaving) return `Paxos to commit the map that makes ${peer.node} stale`;
    return `${peer.node} to ack ${gap}, or to be made stale`;
  };
  const unanswered = state.hasLease()
    ? `it waits for the write quorum (answer mode ${answer})`
    : "the owner has no lease";
  return [
    isAnswered ? "its client has been answered" : `its client has no answer: ${unanswered}`,
    quorum(
      have((peer) => peer.applied >= run.seq),
      "applied without a gap",
    ),
    quorum(
      have((peer) => peer.durable >= run.seq),
      "durable",
    ),
    ...lacking.map((peer) => `it stays in the window, waiting for ${waitText(peer)}`),
  ];
}

function afterRoundTrip(scenario: ScriptedVolumes): string[] {
  return scenario.shown(() => {
    runFor(scenario.cluster.world, ROUND_TRIP_MS);
    return [];
  });
}

/** Ends one hold, and delivers what it kept. */
function release({ cluster }: ScriptedVolumes, copies: TxnSelector, id: string): void {
  const { causes } = cluster.world.trace;
  const command = causes.current;
  for (const { from, message } of cluster.gate.endHold(copies))
    cluster.act(copies.to, (node) => {
      const line = `${from} → ${copies.to}  ${message.kind} runs=[${id}]  (released)`;
      causes.current = causes.add(line, command);
      node.receive(from, message);
    });
}

/** Ends the holds of all transactions and messages. Returns null if only the general verb has work. */
function releaseAll(scenario: ScriptedVolumes): string[] | null {
  const { gate, world } = scenario.cluster;
  const holds = gate.holds();
  if (holds.length === 0) return null;
  for (const copies of holds) release(scenario, copies, stampText(copies.stamp));
  const frames = world.network.release({ kind: "*", from: "*", to: "*" });
  for (const frame of frames) world.courier.launch(frame, 0);
  const released = holds.map(({ stamp, to }) => `${stampText(stamp)} on ${to}`);
  if (frames.length > 0) released.push(pluralized(frames.length, "message"));
  return [`released ${released.join(", ")}`, ...afterRoundTrip(scenario)];
}

export const txnVerbs: readonly Verb<VolumeSim>[] = [
  {
    name: "txns",
    usages: ["[VOLUME]"],
    example: "txns v",
    summary: "the transactions in the owner's window, and the state of each copy",
    isReading: true,
    run({ scenario }, words) {
      const { state } = scenario.ownerOf(scenario.volume(words.optional("volume")));
      const txns = state.window.all();
      return txns.length === 0
        ? ["the window is empty"]
        : txns.map((txn) => txnLine(scenario, state, txn));
    },
  },
  {
    name: "why",
    usages: ["ID [volume=NAME]"],
    example: "why 1.1",
    summary:
      "explain what a transaction in the window waits for, or list what happened to an earlier one",
    isReading: true,
    isExplaining: true,
    run({ scenario }, words) {
      const txn = named(scenario, words, false);
      if (txn === null) return null;
      const owner = scenario.ownerOf(txn.volume);
      const { epoch, window } = owner.state;
      const hasLeft = compareStamps(txn.stamp, { epoch, seq: window.released }) <= 0;
      const past = hasLeft ? eventsAbout(scenario.cluster.world.trace.causes, txn.id) : [];
      if (past.length > 0)
        return [`${txn.id}: it has left the window, after these events`, ...past];
      return reasons(owner.state, inWindow(owner, txn.stamp)).map((line) => `${txn.id}: ${line}`);
    },
  },
  {
    name: "hold",
    usages: ["ID [on NODE] [volume=NAME]"],
    example: "hold 1.1 on b",
    summary: "keep every copy of a transaction from reaching a mirror, or all mirrors",
    run({ scenario }, words) {
      const txn = named(scenario, words);
      if (txn === null) return null;
      for (const copies of txn.copies) scenario.cluster.gate.add("hold", copies);
      return [`holding ${txn.id} on ${mirrorsOf(txn.copies)}`];
    },
  },
  {
    name: "release",
    usages: ["ID [on NODE] [volume=NAME]"],
    example: "release 1.1 on b",
    summary:
      "end the hold of a transaction, and deliver the copies that were held; alone, end every hold",
    run({ scenario }, words) {
      const { cluster } = scenario;
      if (words.peekAll().length === 0) return releaseAll(scenario);
      const txn = named(scenario, words);
      if (txn === null) return null;
      const held = txn.copies.filter((copies) => cluster.gate.heldCount(copies) !== null);
      if (held.length === 0)
        throw new EngineError("NOT_FOUND", `${txn.id} is not held on ${mirrorsOf(txn.copies)}`);
      for (const copies of held) release(scenario, copies, txn.id);
      return [`released ${txn.id} on ${mirrorsOf(held)}`, ...afterRoundTrip(scenario)];
    },
  },
  {
    name: "drop",
    usages: ["ID [on NODE] [volume=NAME]"],
    example: "drop 1.1 on b",
    summary: "lose the held copies of a transaction and end the hold, or else lose its next copy",
    run({ scenario }, words) {
      const txn = named(scenario, words);
      if (txn === null) return null;
      const { gate } = scenario.cluster;
      return txn.copies.map((copies) => {
        if (gate.endHold(copies).length > 0) return `dropped ${txn.id} on its way to ${copies.to}`;
        gate.add("drop", copies);
        return `the next copy of transaction ${txn.id} to ${copies.to} will be lost`;
      });
    },
  },
  {
    name: "corrupt",
    usages: ["ID [on NODE] [volume=NAME]"],
    example: "corrupt 1.1 on b",
    summary: "flip a bit in the data of a transaction's next copy",
    run({ scenario }, words) {
      const txn = named(scenario, words);
      if (txn === null) return null;
      for (const copies of txn.copies) scenario.cluster.gate.add("corrupt", copies);
      return [`the next copy of ${txn.id} to ${mirrorsOf(txn.copies)} will have a flipped bit`];
    },
  },
  {
    name: "resend",
    usages: ["ID [on NODE] [volume=NAME]"],
    example: "resend 1.1 on b",
    summary: "make the owner send a transaction again now; this copy is not held",
    run({ scenario }, words) {
      const txn = named(scenario, words);
      if (txn === null) return null;
      const { cluster } = scenario;
      const owner = scenario.ownerOf(txn.volume);
      const { state } = owner;
      const { seq } = inWindow(owner, txn.stamp).run;
      const attached = txn.copies.filter(({ to }) => state.peerOf(to)?.isStreaming === true);
      if (attached.length === 0)
        throw new EngineError(
          "UNAVAILABLE",
          `the owner sends nothing to ${mirrorsOf(txn.copies)} now`,
        );
      cluster.act(state.host.self, () => {
        for (const copies of attached) {
          const peer = state.peerOf(copies.to);
          if (peer?.isStreaming !== true || seq <= state.window.released) continue;
          if (cluster.gate.heldCount(copies) !== null) cluster.gate.add("pass", copies);
          owner.replicator.resend(peer, [seq]);
        }
      });
      return afterRoundTrip(scenario);
    },
  },
];
