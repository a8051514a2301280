import { expect, test } from "bun:test";
import { EngineError } from "../../../src/engine/base/errors.ts";
import { nextBelow, nextChance, pickRandom, prng } from "../../../src/engine/base/prng.ts";
import { spawn } from "../../../src/engine/host/task.ts";
import { parseWitnessedTree } from "../../../src/engine/log/witness/decide.ts";
import { witnessHash } from "../../../src/engine/log/witness/directory.ts";
import type { LogWitness } from "../../../src/engine/log/witness/witness.ts";
import { History, ORIGIN } from "./histories.ts";
import { Machine } from "./machine.ts";

const SEED_COUNT = Number(process.env["WITNESS_SEEDS"] ?? 2);
const ROUND_COUNT = 6;
const SHARED_COUNT = 1;
const HISTORIES = [new History("a", SHARED_COUNT), new History("b", SHARED_COUNT)];
const FAULTS = ["kill", "power cut", "failed sync", "full disk"] as const;

const sizeOf = (witness: LogWitness): number =>
  parseWitnessedTree(witness.checkpointOf(witnessHash(ORIGIN))).size;

/**
 * Offers both histories at once in every round. The fault strikes before the storage step `faultAt`,
 * and the power also fails after every later round.
 */
function play(seed: number, fault: (typeof FAULTS)[number], faultAt: number) {
  const [rng, machine] = [prng(seed), new Machine()];
  const cosigned: { note: string; size: number }[] = [];
  const vkeys = new Set<string>();
  let isStruck = false;

  /** Returns false if the process died. */
  const settle = (): boolean => {
    while (machine.steps.length > 0 && machine.halted === null) {
      if (machine.stepCount === faultAt && !isStruck) {
        isStruck = true;
        if (fault === "failed sync") machine.files.failsNextSync = true;
        if (fault === "full disk") machine.files.leaveFree(0);
        if (fault === "power cut") machine.files.cutPower("random", rng);
        if (fault === "kill" || fault === "power cut") return false;
      }
      machine.step();
    }
    machine.files.leaveFree(null);
    return machine.halted === null;
  };
  const start = (): LogWitness => {
    const opening = machine.start();
    if (!settle()) return start();
    try {
      vkeys.add(opening.result().vkey);
    } catch (error) {
      if (error instanceof EngineError && error.code === "STORE_FULL") return start();
      throw error;
    }
    expect(sizeOf(opening.result())).toBeGreaterThanOrEqual(cosigned.at(-1)?.size ?? 0);
    return opening.result();
  };

  let witness = start();
  let offers: { history: History; size: number }[] = [];
  for (let round = 0, isRetry = false; round < ROUND_COUNT; round++) {
    const old = sizeOf(witness);
    const order = nextChance(rng, 0.5) ? HISTORIES : HISTORIES.toReversed();
    if (!isRetry)
      offers = order.map((history) => ({ history, size: old + pickRandom(rng, [0, 1, 1, 3]) }));
    if (!isRetry) machine.timeMs += 1_000 * nextBelow(rng, 2);
    const replies = offers.map(({ history, size }) => {
      const reply = spawn(witness.add(history.request(old, size)));
      return { reply, note: history.note(size), size };
    });
    isRetry = !settle();
    for (const { reply, note, size } of replies)
      try {
        if (reply.isDone && reply.result().status === 200) cosigned.push({ note, size });
      } catch (error) {
        expect(error).toMatchObject({ code: "STORE_FULL" });
      }
    if (isStruck && !isRetry) machine.files.cutPower("random", rng);
    if (isStruck) witness = start();
    for (const [, folder] of machine.notes.join("\n").matchAll(/see w\/(.*)/g))
      for (const file of ["cosigned.checkpoint", "refused.checkpoint", "request"])
        expect(machine.read(`${folder}/${file}`)).toContain(`\n— ${ORIGIN} `);
  }
  const isAllOf = (history: History): boolean =>
    cosigned.every(({ note, size }) => history.note(size) === note);
  const sizes = cosigned.map(({ size }) => size);
  expect([HISTORIES.some(isAllOf), vkeys.size]).toEqual([true, 1]);
  expect(sizes).toEqual(sizes.toSorted((a, b) => a - b));
  return { isStruck, size: sizes.at(-1) ?? 0, cases: machine.files.list("evidence").length };
}

test("with a fault at any storage step, a witness cosigns one history and keeps its evidence", () => {
  const seen = { runs: 0, pastFork: 0, withEvidence: 0 };
  for (let seed = 1; seed <= SEED_COUNT; seed++)
    for (const fault of FAULTS)
      for (let faultAt = 0, isStruck = true; isStruck; faultAt++)
        try {
          const run = play(seed, fault, faultAt);
          isStruck = run.isStruck;
          seen.runs++;
          seen.pastFork += Number(run.size > SHARED_COUNT);
          seen.withEvidence += Number(run.cases > 0);
        } catch (cause) {
          throw new Error(`seed ${seed}, ${fault} at step ${faultAt}: ${cause}`, { cause });
        }
  expect(seen.pastFork).toBeGreaterThan(seen.runs / 2);
  expect(seen.withEvidence).toBeGreaterThan(seen.runs / 2);
}, 600_000);
