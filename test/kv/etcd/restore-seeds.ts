/**
 * Imports and rollbacks of a prefix in a simulated cluster whose nodes crash, pause, are cut off and copy each other's
 * stores. Clients of the restores die too, and others write meanwhile. Each restore has keys of its own
 * generation, so a mix shows on any node at any moment.
 */
import { fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import { nextBelow, nextChance, pickRandom, prng } from "../../../src/engine/base/prng.ts";
import { type KvCommand, type KvResult, kvRequestOf } from "../../../src/engine/kv/commands.ts";
import { findRange, WorkBudget, withValues } from "../../../src/engine/kv/range.ts";
import { restoredRow, rowKeys } from "../../../src/engine/kv/schema.ts";
import { prefixSpan } from "../../../src/engine/kv/spans.ts";
import { STAGED_ROWS } from "../../../src/engine/kv/staged.ts";
import type { KvView } from "../../../src/engine/kv/stored.ts";
import { unlimitedRange } from "../../../src/engine/kv/txn.ts";
import { FINALIZE_OPS } from "../../../src/engine/paxos/cluster/finalized.ts";
import { type PaxosCall, PaxosCluster } from "../../../src/engine/sim/paxos/world.ts";
import { profileNamed } from "../../../src/engine/sim/sync/profiles.ts";
import { runFor } from "../../../src/engine/sim/world/steer.ts";
import { runToCompletion } from "../../../src/engine/store/steps.ts";
import { put, resultOf, upgradeTo } from "./bench.ts";
import { beginRestore, savedEntry, stageEntries } from "./saving.ts";

const STEPS = 250;
const STEP_MS = 100;
/** More keys than one step moves. */
const KEY_COUNT = 1_200;
const BATCH_COUNT = 400;

/** Neighbouring generations share half of their keys. */
const nameOf = (generation: number, at: number): string =>
  `r/${`${2 * at + (at % 2) * (generation % 2)}`.padStart(4, "0")}`;

/** An empty store gets an import, and any other a rollback, as its keys compare with the generation's. */
function commandsOf(generation: number, source: KvView): KvCommand[] {
  const id = BigInt(generation);
  const range = unlimitedRange(prefixSpan(utf8("r/")));
  const live = runToCompletion(findRange(range, source, new WorkBudget(Infinity, Infinity))).heads;
  const names = new Set(Array.from({ length: KEY_COUNT }, (_, at) => nameOf(generation, at)));
  const entries = [
    ...names.values().map((name) => savedEntry(name, `${generation}`)),
    ...live
      .filter(({ key }) => !names.has(fromUtf8(key)))
      .map(({ key }) => ({ ...savedEntry(fromUtf8(key), ""), version: 0 })),
  ];
  const comparedAt = live.length === 0 ? null : source.state.revision;
  return [
    { ...beginRestore(id, "r/"), comparedAt },
    ...Iterator.from(entries)
      .chunks(BATCH_COUNT)
      .map((batch) => stageEntries(id, batch)),
    { kind: "restore-switch", id, keyCount: entries.length },
  ];
}

function lastSwitchIn({ view }: KvView): number {
  const row = view.get(rowKeys.rolledBack) ?? view.get(rowKeys.restored);
  return row === null ? 0 : restoredRow.decode(row.value).revision;
}

/** Returns the generation that a node shows, or 0 before the first. Throws if it shows a mix. */
function generationIn(source: KvView, must: (holds: boolean, what: string) => void): number {
  const range = unlimitedRange(prefixSpan(utf8("r/")));
  const found = runToCompletion(findRange(range, source, new WorkBudget(Infinity, Infinity)));
  const { entries } = withValues(source, found);
  const restored = entries.filter(({ value }) => !fromUtf8(value).startsWith("w"));
  if (restored.length === 0) return 0;
  const generation = Number(fromUtf8(restored[0]!.value));
  must(entries.length === KEY_COUNT, `a node shows ${entries.length} keys`);
  for (const [at, { key, value, modRevision }] of entries.entries()) {
    const isLater = modRevision > lastSwitchIn(source);
    must(fromUtf8(key) === nameOf(generation, at), "a node shows the keys of two restores");
    must(
      isLater || fromUtf8(value) === `${generation}`,
      "a node shows a value from before the switch",
    );
  }
  return generation;
}

type Counts = Record<"restores" | "killed" | "faultsInMove" | "syncs" | "writes", number>;

function runSeed(seed: number, counts: Counts): void {
  const random = prng(seed);
  const cluster = new PaxosCluster({
    seed,
    nodeCount: 3,
    recording: false,
    keepCount: 8,
    lagCount: 4,
    timing: { trimWaitMs: 500 },
    sync: profileNamed("default", 100, seed % 2 === 0 ? "full" : "delta"),
  });
  const { world, nodeIds } = cluster;
  const must = (holds: boolean, what: string): void => {
    if (!holds) throw new Error(`seed ${seed}: ${what}`);
  };
  cluster.foundingOps.push(...FINALIZE_OPS);
  cluster.startNodes();
  runFor(world, 3_000);
  cluster.request(nodeIds[0]!, upgradeTo(3, nodeIds));
  runFor(world, 1_000);

  const ask = (command: KvCommand): PaxosCall | null => {
    const node = pickRandom(random, nodeIds);
    return cluster.isUp(node) ? cluster.request(node, kvRequestOf(command)) : null;
  };
  const resultIn = (call: PaxosCall | null): KvResult | null =>
    call?.body?.kind === "kv.done" ? resultOf(call.body) : null;
  let [generation, acknowledged, switchedAt] = [0, 0, 0];
  let commands: KvCommand[] = [];
  let open: PaxosCall | null = null;
  let openSteps = 0;
  const writes: { readonly key: string; readonly call: PaxosCall | null }[] = [];
  const checkedAt = new Map<string, unknown>();
  const copying = new Set<string>();
  const isMoving = (): boolean =>
    nodeIds.some((id) => cluster.revisionsOf(id)?.state.restore?.switched != null);

  function advanceClient(): void {
    // It gives up on a slow node, so its command may still arrive after later ones.
    if (open?.state === "waiting" && ++openSteps < 8) return;
    const result = resultIn(open);
    if (result?.kind === "failed") commands = [];
    else if (
      result?.kind === "done" &&
      !result.more &&
      commands.shift()?.kind === "restore-switch"
    ) {
      must(result.revision > switchedAt, "a switch has not raised the revision");
      [acknowledged, switchedAt] = [generation, result.revision];
      counts.restores++;
    }
    if (commands.length > 0 && nextChance(random, 0.03)) {
      commands = [];
      counts.killed++;
    }
    const source = cluster.revisionsOf(pickRandom(random, nodeIds));
    if (commands.length === 0 && !isMoving() && source !== null)
      commands = commandsOf(++generation, source);
    [open, openSteps] = [commands[0] === undefined ? null : ask(commands[0]), 0];
  }

  for (let step = 0; step < STEPS; step++) {
    const node = (nextChance(random, 0.5) && cluster.leader()) || pickRandom(random, nodeIds);
    const isWhole = nodeIds.every((id) => cluster.isUp(id));
    const fault = nextBelow(random, 100);
    if (fault < 2 && isWhole) world.crashNode(node);
    else if (fault === 2 && cluster.isUp(node)) world.pauseNode(node);
    else if (fault === 3) for (const other of nodeIds) world.network.cut(node, other);
    else if (fault === 4 && isWhole) world.request(node, { kind: "sync.force" });
    else if (fault < 10) {
      world.network.heal();
      cluster.reviveNodes();
    }
    counts.faultsInMove += Number(fault < 5 && isMoving());
    advanceClient();
    // The leader's upkeep is slow, so that faults and writes meet the move.
    if (nextChance(random, 0.2)) ask({ kind: "restore-step" });
    const key = nameOf(0, 2 * nextBelow(random, KEY_COUNT / 2));
    if (seed % 2 === 0 || acknowledged > 0) writes.push({ key, call: ask(put(key, `w${step}`)) });
    runFor(world, STEP_MS);
    for (const id of nodeIds) {
      if (cluster.isUp(id) && cluster.isCopying(id)) copying.add(id);
      const source = cluster.revisionsOf(id);
      if (source === null) continue;
      counts.syncs += Number(copying.delete(id));
      const { removal, restore } = source.state;
      const phase = `${removal?.partCount} ${restore?.keyCount} ${restore?.switched?.from}`;
      if (checkedAt.get(id) === phase && step % 10 > 0) continue;
      checkedAt.set(id, phase);
      const shown = generationIn(source, must);
      must(source.state.revision < switchedAt || shown >= acknowledged, `${id} lacks a restore`);
    }
  }

  world.network.heal();
  cluster.reviveNodes();
  runFor(world, 15_000);
  ask({ kind: "restore-drop", id: BigInt(generation) });
  for (let step = 0; step < 20; step++) {
    ask({ kind: "restore-step" });
    runFor(world, 500);
  }
  must(world.violations.length === 0, JSON.stringify(world.violations));
  for (const id of nodeIds) {
    const source = cluster.revisionsOf(id)!;
    const [left] = source.view.range(STAGED_ROWS.from, STAGED_ROWS.end);
    must(left === undefined && source.state.restore === null, `${id} still has staged rows`);
    must(generationIn(source, must) >= acknowledged, `${id} has lost a restore`);
    for (const { key, call } of writes) {
      const result = resultIn(call);
      if (result?.kind !== "put" || result.revision < lastSwitchIn(source)) continue;
      const range = unlimitedRange({ key: utf8(key), end: utf8("") });
      const [head] = runToCompletion(findRange(range, source, new WorkBudget(9, 1e6))).heads;
      must((head?.modRevision ?? 0) >= result.revision, `${id} has lost a write after the switch`);
      counts.writes++;
    }
  }
}

export function runRestoreSeeds(last: number, first = 1): { isOk: boolean; says: string[] } {
  const counts = { restores: 0, killed: 0, faultsInMove: 0, syncs: 0, writes: 0 };
  for (let seed = first; seed <= last; seed++) runSeed(seed, counts);
  const { restores, killed, faultsInMove, syncs } = counts;
  const says = [
    `${last - first + 1} seeds: ${restores} restores, ${killed} killed clients, ${faultsInMove} faults during a move and ${syncs} store syncs, no violation`,
  ];
  return { isOk: Object.values(counts).every((count) => count > 0), says };
}
