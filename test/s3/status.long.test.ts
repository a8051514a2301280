/** `s3 status` counts the chunks that lack files, and says why. The REPL and the command share that decision. */
import { expect, test } from "bun:test";
import { type ChunkStatus, chunkShortageOf } from "../../src/engine/s3/admin/shortage.ts";
import { onlyComputes } from "../only-computes.ts";
import { InMemory } from "../repl/in-memory.ts";

onlyComputes();

const CODED = "world erasure; put x 8000; run 1s";
const COPIED = "world table; put x 2500; run 1s";
const THREE_LOST = "damage x b lose; damage x c lose; damage x d lose";
const LOST = "at least 1 chunk is lost: `cairn s3 scrub` names the objects";

/** The count of chunks with too few files, and the causes. */
function shortageAfter(story: string): [number, ...string[]] {
  const [, counts = "", ...rest] = new InMemory(story).say("s3 status");
  const causes = rest.filter((line) => !line.startsWith("coding is"));
  return [Number(/(\d+) chunks? with too few/.exec(counts)?.[1]), ...causes];
}

test.each<[string, [number, ...string[]]]>([
  [CODED, [0]],
  [`${CODED}; ${THREE_LOST}; scrub`, [1, LOST]],
  [`${CODED}; ${THREE_LOST}; get x; run 5s`, [1, LOST]],
  [`${CODED}; ${THREE_LOST}; scrub; rm x; run 5s`, [0]],
  [`${COPIED}; damage x a; damage x b; damage x c; scrub`, [1, LOST]],
  [
    `${CODED}; damage x b lose; get x`,
    [1, "readers have found damaged or missing files on b, whose repair is still to come"],
  ],
  [`${CODED}; damage x b lose; get x; run 5s`, [0]],
  [`${CODED}; damage x b lose; space b full; scrub b`, [1]],
  // A node that has refused a write for lack of space still serves what it has.
  [`${CODED}; space f full; put y 8000 at=a; rm y`, [0]],
  [`${CODED}; crash e f`, [1, "1 chunk has files on e, f, which do not answer"]],
  [`${CODED}; pause f`, [1, "1 chunk has files on f, which does not answer"]],
  [`${CODED}; partition f; run 40s`, [1, "1 chunk has files on f, which does not answer"]],
  [
    `${CODED}; crash d e f`,
    [1, "1 chunk has files on d, e, f, which do not answer; 1 cannot be read meanwhile"],
  ],
  [`${CODED}; crash f; run 20s; start f; run 5s`, [0]],
  [`${COPIED}; crash c; put y 2500`, [2, "1 chunk has files on c, which does not answer"]],
  // The others have made up for f with a second code.
  ["world erasure gone-after=5s; put x 8000; crash f; run 40s", [0]],
  // The node that is down has no copy.
  ["world table nodes=4; put x 2500; crash c", [0]],
])("after `%s`", (story, expected) => {
  expect(shortageAfter(story)).toEqual(expected);
});

test("nothing is said to be converted before the leader has marked the chunks", () => {
  const session = new InMemory("world erasure; coding off; put x 8000; run 5s");
  const codingAfter = (line: string) => session.say(`${line}; s3 status`).at(-1);
  expect(codingAfter("coding on")).toBe(
    "coding is on for the standard class; the leader is looking for chunks to convert",
  );
  expect(codingAfter("convert a")).toEndWith("; 1 to convert");
  expect(codingAfter("convert")).toEndWith("; 1 chunk in 4+2; 0 to convert");
});

test("the counts of a node that reports no spreads are taken as they are", () => {
  const old: ChunkStatus = { id: "a", isMaster: true, version: 3, underReplicated: 2 };
  expect(chunkShortageOf([old], ["c"])).toEqual({ chunkCount: 2, causes: [] });
  expect(chunkShortageOf([], ["a"])).toEqual({ chunkCount: 0, causes: [] });
});

test("a node that still looks for its lost files is named, since nobody has counted them", () => {
  const status: ChunkStatus = { id: "a", isMaster: true, isRefilling: true };
  expect(chunkShortageOf([status], []).causes).toEqual([
    "a is still looking for lost files, so more chunks may lack one than are counted",
  ]);
});

test.each([
  ["coding off; put x 8000; coding on"],
  ["coding off; run 5s; coding on; put x 8000; coding off"],
])("a chunk is converted although the setting is back before any review: `%s`", (story) => {
  const session = new InMemory(`world erasure; ${story}`);
  expect(session.scenario.open!.condition("CONVERTED")()).toBe(false);
  session.say("run 1m until=CONVERTED show=none");
  expect(session.scenario.open!.condition("CONVERTED")()).toBe(true);
});
