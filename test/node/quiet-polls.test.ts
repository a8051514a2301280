/** Which of the merge loop's polls are skipped, so that idle steps can exit. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import type { LoopStep } from "../../src/engine/node/log/loop.ts";
import { skipQuietPolls } from "../../src/engine/node/log/quiet-polls.ts";

const BACKUP: LoopStep = { key: "backup.b", name: { step: "backup", secondary: nodeId("b") } };
const QUEUE: LoopStep = { key: "queue", name: { step: "queue" } };

/** A backup whose run brings the peer to `full`. `polls` says which of its polls ran the step. */
function bench() {
  const world = { peer: "full" as string | null, ending: {}, runs: 0 };
  const run = skipQuietPolls(
    async () => {
      world.runs++;
      world.peer &&= "full";
      return { step: "backup", log: "", changed: false, counts: {}, notes: [], ...world.ending };
    },
    async () => world.peer,
    new AbortController().signal,
  );
  const polls = async (count: number): Promise<boolean[]> => {
    const ran = [];
    while (ran.length < count) {
      const before = world.runs;
      await run(BACKUP, true);
      ran.push(world.runs > before);
    }
    return ran;
  };
  return { world, run, polls };
}

test("polls of an unchanged peer are skipped until some step is asked to run", async () => {
  const { run, polls } = bench();
  expect(await polls(3)).toEqual([true, false, false]);
  for (const step of [BACKUP, QUEUE]) {
    await run(step);
    expect(await polls(2)).toEqual([true, false]);
  }
});

test("a peer that loses its copy twice in a row is noticed both times", async () => {
  const { world, polls } = bench();
  await polls(1);
  for (const _ of [1, 2]) {
    world.peer = "empty";
    expect(await polls(1)).toEqual([true]);
  }
});

test("no poll is skipped while the peer is silent, or runs fail or find work", async () => {
  for (const change of [
    { peer: null },
    { ending: { changed: true } },
    { ending: { error: { code: "STORE_FULL", detail: "" } } },
  ]) {
    const { world, polls } = bench();
    Object.assign(world, change);
    expect(await polls(2)).toEqual([true, true]);
  }
});
