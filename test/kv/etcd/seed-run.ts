/**
 * Transactions and leases in a simulated cluster whose nodes crash, pause and are cut off. Revisions order the writes,
 * so the history is checked against the events that every node ends up with.
 */
import { fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import { nextBelow, nextChance, pickRandom, prng } from "../../../src/engine/base/prng.ts";
import { type KvCommand, type KvResult, kvRequestOf } from "../../../src/engine/kv/commands.ts";
import { changesAt, currentKeyState, entryAt } from "../../../src/engine/kv/stored.ts";
import { unlimitedRange } from "../../../src/engine/kv/txn.ts";
import { FINALIZE_OPS } from "../../../src/engine/paxos/cluster/finalized.ts";
import { type PaxosCall, PaxosCluster } from "../../../src/engine/sim/paxos/world.ts";
import { runFor } from "../../../src/engine/sim/world/steer.ts";
import { put, remove, resultOf, span, txn, upgradeTo } from "./bench.ts";

const STEPS = 150;
const TTL_MS = 2_000;
/** Answers are collected this often. */
const STEP_MS = 80;

/** These keys are put and deleted together. They are too many to delete in one version. */
const WIDE_COUNT = 1_008;
const WIDE_STEPS = 50;
const wideKey = (at: number): string => `w${`${at}`.padStart(4, "0")}`;
const PUT_WIDE = txn(
  ...Array.from({ length: 9 }, (_, group) =>
    txn(...Array.from({ length: WIDE_COUNT / 9 }, (_, at) => put(wideKey(9 * at + group)))),
  ),
);

type Asked = {
  readonly call: PaxosCall;
  readonly command: KvCommand;
  readonly sentMs: number;
  /** The newest revision that had been answered when it was sent. */
  readonly floor: number;
};

/** Throws if a promise is broken. Returns how many swaps succeeded, how many leases expired, and how many deletes were wide. */
function runSeed(seed: number): readonly [number, number, number] {
  const random = prng(seed);
  const cluster = new PaxosCluster({ seed, nodeCount: 3, recording: false });
  const { world, nodeIds } = cluster;
  const must = (holds: boolean, what: string): void => {
    if (!holds) throw new Error(`seed ${seed}: ${what}`);
  };
  // With these rows, a new leader stamps the leases that it does not hear of.
  if (seed % 4 !== 0) cluster.foundingOps.push(...FINALIZE_OPS);
  cluster.startNodes();
  runFor(world, 3_000);
  // A third of the seeds each: format 2, format 3, and the step between them amid the faults.
  cluster.request(nodeIds[0]!, upgradeTo(seed % 3 === 0 ? 3 : 2, nodeIds));
  runFor(world, 1_000);
  // On slow disks, keep-alives pass the versions in flight.
  if (seed % 2 === 0) for (const id of nodeIds) world.diskFaults(id).flushMs = 150;

  let open: Asked[] = [];
  let [floor, seenMod, lease, expired] = [0, 0, 1n, 0];
  const promisedUntilMs = new Map<bigint, number>();
  const swaps = new Map<number, string>();
  const ask = (command: KvCommand): void => {
    const node = pickRandom(random, nodeIds);
    if (!cluster.isUp(node)) return;
    open.push({
      call: cluster.request(node, kvRequestOf(command)),
      command,
      sentMs: world.nowMs,
      floor,
    });
  };
  function hear({ command, sentMs, ...asked }: Asked, result: KvResult): void {
    if (result.kind === "failed" || command.kind === "expire" || command === PUT_WIDE) return;
    if (command.kind === "finish") return;
    const wrote = result.kind === "txn" && result.succeeded;
    must(result.revision >= asked.floor + Number(wrote), `${command.kind} went back in time`);
    floor = Math.max(floor, result.revision);
    if (result.kind === "txn" && command.kind === "txn") {
      const [first] = result.results;
      seenMod = first?.kind === "range" ? (first.entries[0]?.modRevision ?? 0) : result.revision;
      must(!wrote || !swaps.has(result.revision), `two swaps have revision ${result.revision}`);
      const [written] = command.success;
      if (wrote && written?.kind === "put") swaps.set(result.revision, fromUtf8(written.value));
    } else if (result.kind === "renewed" && command.kind === "renew") {
      for (const id of command.ids.filter((_, at) => result.ttlsSeconds[at] !== 0))
        promisedUntilMs.set(id, Math.max(promisedUntilMs.get(id) ?? 0, sentMs + TTL_MS));
    } else if (result.kind === "lease" && "id" in command) {
      const untilMs = promisedUntilMs.get(command.id) ?? 0;
      if (command.kind !== "time-to-live" && result.ttlSeconds > 0)
        promisedUntilMs.set(command.id, Math.max(untilMs, sentMs + TTL_MS));
      if (command.kind === "time-to-live" && result.ttlSeconds === 0 && command.id === lease) {
        must(world.nowMs >= untilMs, `lease ${lease} ended ${untilMs - world.nowMs} ms early`);
        [lease, expired] = [lease + 1n, expired + 1];
      }
    }
  }

  for (let step = 0; step < STEPS; step++) {
    const node = nextChance(random, 0.6)
      ? (cluster.leader() ?? nodeIds[0]!)
      : pickRandom(random, nodeIds);
    const fault = nextBelow(random, 100);
    if (fault === 0 && cluster.isUp(node)) world.crashNode(node);
    else if (fault === 1 && cluster.isUp(node)) world.pauseNode(node);
    else if (fault === 2) for (const other of nodeIds) world.network.cut(node, other);
    else if (fault < 9) {
      world.network.heal();
      cluster.reviveNodes();
    }
    if (seed % 3 === 1 && step >= STEPS / 3 && step % 10 === 0 && cluster.isUp(node))
      cluster.request(node, upgradeTo(3, nodeIds));
    // Each value names the revision that it replaces.
    for (const client of ["x", "y"]) {
      const compare = {
        ...span("k"),
        target: "modRevision",
        relation: "=",
        value: utf8(""),
      } as const;
      const read = { ...unlimitedRange(span("k")), kind: "range" } as const;
      ask({
        kind: "txn",
        compares: [{ ...compare, number: BigInt(seenMod) }],
        success: [put("k", `${seenMod} ${client}${step}`)],
        failure: [read],
      });
    }
    ask({ kind: "expire" });
    if (step % WIDE_STEPS === 0) ask(PUT_WIDE);
    if (step % WIDE_STEPS === 5 || step % WIDE_STEPS === 25) ask(remove("w", "x"));
    for (const source of nodeIds.map((id) => cluster.revisionsOf(id))) {
      if (source === null) continue;
      const ends = [0, WIDE_COUNT - 1].map((at) => currentKeyState(source, utf8(wideKey(at))));
      must(ends[0]?.modRevision === ends[1]?.modRevision, "a node shows half of a wide delete");
      // It is slow, so that faults meet it.
      const { removal } = source.state;
      if (removal !== null && nextChance(random, 0.05))
        ask({ kind: "finish", revision: removal.revision });
    }
    if (!promisedUntilMs.has(lease)) ask({ kind: "grant", id: lease, ttlSeconds: TTL_MS / 1_000 });
    if (nextChance(random, 0.05)) ask({ kind: "renew", ids: [lease] });
    else if (promisedUntilMs.has(lease)) ask({ kind: "time-to-live", id: lease, wantsKeys: false });
    runFor(world, STEP_MS);
    for (const asked of open)
      if (asked.call.body?.kind === "kv.done") hear(asked, resultOf(asked.call.body));
    open = open.filter(({ call }) => call.state === "waiting");
  }

  world.network.heal();
  cluster.reviveNodes();
  runFor(world, 12_000);
  // This write waits for a removal, and takes it to its end.
  ask(put("w"));
  runFor(world, 3_000);
  must(world.violations.length === 0, JSON.stringify(world.violations));
  let wideCount = 0;
  for (const node of nodeIds) {
    const source = cluster.revisionsOf(node)!;
    must(source.state.revision >= floor, `${node} lacks revision ${floor}`);
    for (let revision = 2; revision <= source.state.revision; revision++) {
      const changes = changesAt(source, revision);
      if (fromUtf8(changes[0]!.key).startsWith("w")) {
        must(
          changes.length === WIDE_COUNT || revision === source.state.revision,
          `${revision} is not whole`,
        );
        wideCount += Number(changes[0]!.after === null && node === nodeIds[0]);
        continue;
      }
      for (const { key, before, after } of changes) {
        const value = fromUtf8(entryAt(source, key, after!).value);
        must(
          value.startsWith(`${before?.modRevision ?? 0} `),
          `${revision} replaced another value`,
        );
        must((swaps.get(revision) ?? value) === value, `${node} has another write at ${revision}`);
      }
    }
  }
  return [swaps.size, expired, wideCount];
}

export function runRevisionSeeds(last: number, first = 1) {
  const count = last - first + 1;
  let [swaps, expired, wide] = [0, 0, 0];
  for (let seed = first; seed <= last; seed++) {
    const done = runSeed(seed);
    [swaps, expired, wide] = [swaps + done[0], expired + done[1], wide + done[2]];
  }
  const says = [
    `${count} seeds: ${swaps} swaps, ${expired} expired leases and ${wide} wide deletes, no violation`,
  ];
  return { isOk: swaps > count && expired > 0 && wide > 0, says };
}
