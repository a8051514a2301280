/** Dist and its witnesses: what each answer leads to, what a later run takes over, and the register's flag. */
import { describe, expect, test } from "bun:test";
import { fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import { publicKeyOf } from "../../../src/engine/base/ed25519.ts";
import { REGISTER } from "../../../src/engine/base/ids.ts";
import { growTreeOps, putLeafHashOps } from "../../../src/engine/log/format/append.ts";
import { signCheckpoint } from "../../../src/engine/log/format/checkpoint.ts";
import { cosign } from "../../../src/engine/log/format/cosignature.ts";
import { EMPTY_EDGE, merkleRoot } from "../../../src/engine/log/format/merkle.ts";
import { vkeyOf } from "../../../src/engine/log/format/note.ts";
import { parsePolicy } from "../../../src/engine/log/format/policy.ts";
import type { StepResult, TreeHead } from "../../../src/engine/log/merge/config.ts";
import { stepDist } from "../../../src/engine/log/merge/publish/dist.ts";
import { type DistState, initialDist } from "../../../src/engine/log/merge/publish/state.ts";
import {
  putWitnessFile,
  readWitnessFile,
} from "../../../src/engine/log/merge/publish/witness-file.ts";
import {
  needsWitnesses,
  withWitnessFlag,
  witnessPolicyOf,
} from "../../../src/engine/log/merge/publish/witness-policy.ts";
import { mergeRows, putEdge } from "../../../src/engine/log/merge/records.ts";
import { applyFlush, DiskSnapshot } from "../../../src/engine/sim/world/disk.ts";
import type { Answer, WireRequest } from "../../../src/engine/wire/messages.ts";
import { CoreBench, type Disk, newDisk } from "./core-bench.ts";
import { A, configOf, hashesOf, P, range } from "./fixture.ts";

type Bench = CoreBench<DistState, never, Answer, WireRequest, StepResult>;
const SIZE = 5;
const MONTH_S = 30 * 86_400;
const seedOf = (n: number): Uint8Array => new Uint8Array(32).fill(n);
const base = configOf(P, { frontends: [A], boot: "now", logSeed: seedOf(9) });

function headOf(size: number, isFlagged = false): TreeHead {
  const root = merkleRoot(hashesOf(...range(0, size)));
  const note = signCheckpoint({ origin: base.origin, size, root }, seedOf(9));
  return { epoch: 1, size, root, note: withWitnessFlag(note, isFlagged), timeMs: 1 };
}
const lineOf = (n: number, size = SIZE, timeSeconds = 7): string =>
  cosign({ name: `w${n}`, seed: seedOf(n), note: fromUtf8(headOf(size).note), timeSeconds });

function logDisk(): Disk {
  const { log } = base;
  const { image } = newDisk();
  const [snap, hashes] = [new DiskSnapshot(image, "bench"), hashesOf(...range(0, SIZE))];
  const { ops, edge } = growTreeOps(snap, log, EMPTY_EDGE, hashes);
  const gate = mergeRows.putGate(log, { boot: "now", floor: 0 });
  const batch = [...putLeafHashOps(snap, log, 0, hashes), ...ops, putEdge(log, edge), gate];
  return { image: applyFlush(image, { change: "commit", db: "log", batch }) };
}

/** A run with the witnesses w1 and w2, which has read the register. */
function run(rule: string, { disk = logDisk(), timeMs = 1_000_000, isFlagged = true } = {}): Bench {
  const lines = [1, 2].map(
    (n) => `witness w${n} ${vkeyOf(`w${n}`, 4, publicKeyOf(seedOf(n)))} http://w${n}\n`,
  );
  const policy = parsePolicy(`${lines.join("")}group g ${rule} w1 w2\nquorum g\n`);
  const config = { ...base, witnessPolicy: witnessPolicyOf(policy, base) };
  const bench: Bench = new CoreBench(stepDist, initialDist(config), disk);
  bench.timeMs = timeMs;
  bench.start();
  fromRegister(bench, "register.is", headOf(SIZE, isFlagged));
  return bench;
}

function fromRegister(
  bench: Bench,
  kind: "register.is" | "register.swapped",
  head: TreeHead,
): void {
  const requestId = bench.takeSent().at(-1)?.requestId ?? 0;
  bench.message(REGISTER, requestId, { kind, head, epoch: 1, primary: P });
  bench.storeAll();
}

const askedOf = (bench: Bench, n: number) =>
  bench.sent.flatMap(({ body, ...sent }) =>
    body.kind === "witness.add" && body.url === `http://w${n}` ? [{ ...sent, ...body }] : [],
  );

/** Answers the last request to that witness; with `size`, as if it were an earlier one. */
function answer(
  bench: Bench,
  n: number,
  status: number,
  text: string,
  size = SIZE,
  retryAfterMs: number | null = null,
): void {
  const { to = P, requestId = 0, oldSize = 0 } = askedOf(bench, n).at(-1) ?? {};
  bench.message(to, requestId, {
    kind: "witness.answered",
    oldSize,
    size,
    status,
    body: utf8(text),
    retryAfterMs,
  });
  bench.storeAll();
}

/** Lets the frontend take the checkpoint. Returns it, or null if the frontend was not asked. */
function published(bench: Bench): string | null {
  const asked = bench.sent.find(({ to }) => to === A);
  if (asked === undefined) return null;
  const { root } = headOf(SIZE);
  const sizes = { orderSize: SIZE, storedSize: SIZE, verifiedSize: SIZE, publishedSize: SIZE };
  const at = { ...sizes, verifiedRoot: root, headSize: SIZE, headRoot: root, epoch: 1, pairs: [] };
  bench.message(A, asked.requestId, { kind: "copy.at", ...at });
  const { body, requestId = 0 } = bench.sent.at(-1) ?? {};
  bench.message(A, requestId, { kind: "dist.published", size: SIZE });
  bench.storeAll();
  return body?.kind === "dist.publish" ? fromUtf8(body.checkpoint) : null;
}

const signed = fromUtf8(headOf(SIZE).note);
const errorsIn = (bench: Bench): (string | null)[] =>
  readWitnessFile(bench.snap, base).witnesses.map(({ error }) => error);

test.each([SIZE, SIZE - 1])(
  "a witness is not asked again before its Retry-After, even if the quorum needs it (size %d)",
  (size) => {
    const first = run("all");
    answer(first, 2, 200, lineOf(2));
    answer(first, 1, 429, "slow down", size, 60_000);
    expect([askedOf(first, 1).length, published(first)]).toEqual([1, null]);
    const after = (ms: number): Bench => run("all", { disk: first.disk, timeMs: 1_000_000 + ms });
    for (const ms of [100, 30_000, 59_999]) expect(askedOf(after(ms), 1)).toEqual([]);
    const last = after(60_000);
    answer(last, 1, 200, lineOf(1));
    expect(published(last)).toBe(signed + lineOf(1) + lineOf(2));
  },
);

describe("one run", () => {
  test("the quorum publishes at once, with the witness's own line only", () => {
    const bench = run("any");
    expect(published(bench)).toBeNull();
    answer(bench, 2, 200, `${lineOf(3)}not a line\n${lineOf(2)}${lineOf(2, SIZE, 8)}${lineOf(1)}`);
    expect(published(bench)).toBe(signed + lineOf(2));
    expect(bench.done?.counts).toMatchObject({ witnessed: 1, witnesses: 2 });
  });

  test.each([
    [200, "", "its answer has no valid cosignature by the policy's key"],
    [200, lineOf(1, SIZE - 1), "its answer has no valid cosignature by the policy's key"],
    [200, lineOf(2), "its answer has no valid cosignature by the policy's key"],
    [200, lineOf(1, SIZE, 0), "its answer has no valid cosignature by the policy's key"],
    [409, "6\n", "it has cosigned size 6, more than this log has"],
    [409, "0\n", "it has cosigned another history of size 0"],
    [409, "-1\n", "HTTP 409 -1"],
    [409, `${"9".repeat(20)}\n`, `HTTP 409 ${"9".repeat(20)}`],
    [422, "", "it has cosigned another history of size 0"],
    [429, "slow \u001b[2Jdown\nplease", "HTTP 429 slow ?[2Jdown"],
    [500, "x".repeat(5_000), `HTTP 500 ${"x".repeat(160)}`],
    [307, "http://w9/", "HTTP 307: redirects are not followed; this one is to http://w9/"],
    [0, "Unable to connect", "Unable to connect"],
  ])(
    "a wrong answer is no cosignature, and is not retried in this run (%#)",
    (status, text, why) => {
      const bench = run("all");
      answer(bench, 2, 200, lineOf(2));
      answer(bench, 1, status, text);
      expect(published(bench)).toBeNull();
      expect(askedOf(bench, 1)).toHaveLength(1);
      expect(bench.done?.error?.detail).toBe("too few witnesses have cosigned; missing: w1");
      expect(errorsIn(bench)).toEqual([why, null]);
    },
  );

  test("a 409 is followed by a proof from that size, a bounded number of times", () => {
    const bench = run("all");
    for (const size of [4, 2, 3, 1]) answer(bench, 1, 409, `${size}\n`);
    const bodies = askedOf(bench, 1).map(({ body }) => fromUtf8(body));
    expect(bodies.map((body) => body.split("\n")[0])).toEqual(["old 0", "old 4", "old 2"]);
    expect(bodies[1]).toBe(`old 4\n${hashesOf(4).toBase64()}\n\n${signed}`);
    bench.fire("witnesses");
    bench.storeAll();
    expect(errorsIn(bench)).toEqual([
      "the size that it reports keeps changing",
      "no answer in time",
    ]);
  });

  test("the answer to an earlier run gives the witness's size, but does not count", () => {
    const bench = run("any");
    answer(bench, 1, 200, lineOf(1, 3), 3);
    expect(published(bench)).toBeNull();
    expect(askedOf(bench, 1).map(({ oldSize }) => oldSize)).toEqual([0, 3]);
  });

  test.each([
    [7, "its clock is 30 days behind the primary's"],
    [2 * MONTH_S, "its clock is 30 days ahead of the primary's"],
    [MONTH_S + 600, "its clock is 10 minutes ahead of the primary's"],
  ])("a witness with a wrong clock is named, and the others are awaited (%#)", (seconds, why) => {
    const bench = run("any", { timeMs: MONTH_S * 1_000 });
    answer(bench, 1, 200, lineOf(1, SIZE, seconds));
    expect(published(bench)).toBeNull();
    answer(bench, 2, 500, "");
    expect(published(bench)).toBe(signed + lineOf(1, SIZE, seconds));
    expect(errorsIn(bench)).toEqual([why, "HTTP 500"]);
  });

  test("a full disk does not keep the run from ending", () => {
    const bench = run("any");
    bench.fire("witnesses");
    bench.refuseNext();
    expect(bench.done?.error?.code).toBe("UNAVAILABLE");
  });
});

describe("later runs", () => {
  /** w1 has cosigned, and w2 has failed. */
  function first(): Disk {
    const bench = run("any");
    answer(bench, 2, 500, "");
    answer(bench, 1, 200, lineOf(1));
    published(bench);
    return bench.disk;
  }
  const counts = (bench: Bench): number[] => [1, 2].map((n) => askedOf(bench, n).length);

  test("a witness that failed gets a rest, unless the quorum needs it", () => {
    expect(counts(run("any", { disk: first() }))).toEqual([0, 0]);
    expect(counts(run("all", { disk: first() }))).toEqual([0, 1]);
    expect(counts(run("any", { disk: first(), timeMs: 1_002_000 }))).toEqual([0, 1]);
    expect(counts(run("any", { disk: first(), timeMs: 990_000 }))).toEqual([0, 1]);
  });

  test("an idle log's cosignatures are renewed, and the old ones are served meanwhile", () => {
    const disk = first();
    const bench = run("any", { disk, timeMs: 1_600_000 });
    answer(bench, 1, 200, lineOf(1, SIZE, 600));
    expect(published(bench)).toBe(signed + lineOf(1));
    expect(published(run("any", { disk, timeMs: 1_600_001 }))).toBe(signed + lineOf(1, SIZE, 600));
  });

  test("after a long stop, the first checkpoint that is published has new cosignatures", () => {
    const bench = run("any", { disk: first(), timeMs: MONTH_S * 1_000 });
    expect(published(bench)).toBeNull();
    answer(bench, 1, 200, lineOf(1, SIZE, MONTH_S));
    expect(published(bench)).toBe(signed + lineOf(1, SIZE, MONTH_S));
  });

  test("an idle log keeps its checkpoint while the witnesses are down, and renews it when one returns", () => {
    const disk = first();
    const runAt = (seconds: number, status: number): string | null => {
      const bench = run("any", { disk, timeMs: seconds * 1_000 });
      answer(bench, 2, 0, "Unable to connect");
      answer(bench, 1, status, lineOf(1, SIZE, seconds));
      return published(bench);
    };
    expect(runAt(MONTH_S, 500)).toBe(signed + lineOf(1));
    runAt(MONTH_S + 2, 200);
    expect(runAt(MONTH_S + 4, 200)).toBe(signed + lineOf(1, SIZE, MONTH_S + 2));
  });

  test("a cosignature in the file is verified again", () => {
    const disk = first();
    const file = readWitnessFile(new DiskSnapshot(disk.image, "bench"), base);
    disk.image = applyFlush(
      disk.image,
      putWitnessFile(base, { ...file, note: signed + lineOf(1, 4) }),
    );
    expect(published(run("any", { disk }))).toBeNull();
  });
});

describe("the register's flag", () => {
  test("an idle log's head is swapped once more to set it", () => {
    const bench = run("any", { isFlagged: false });
    const { body } = bench.sent[0] ?? {};
    expect(body?.kind === "register.swap" && needsWitnesses(body.next)).toBe(true);
    fromRegister(bench, "register.swapped", headOf(SIZE, true));
    answer(bench, 1, 200, lineOf(1));
    expect(published(bench)).toBe(signed + lineOf(1));
  });

  test("a head that differs in the flag alone casts no doubt on the signer", () => {
    const bench = run("any", { isFlagged: false });
    bench.fire("swap");
    fromRegister(bench, "register.is", headOf(SIZE, false));
    expect(bench.marks).not.toContain("sign.latched");
    expect(askedOf(bench, 1)).toHaveLength(1);
  });
});
