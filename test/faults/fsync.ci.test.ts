/**
 * One flush of a member of the replicated store fails, on the binary: strace makes the n-th call of
 * its process that flushes fail, and later ones would do. The node ends, names what failed,
 * acknowledged nothing from it, and reads every row before it serves again; the others go on.
 */
import { expect, setDefaultTimeout, test } from "bun:test";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { liveCluster } from "../cluster/cluster.ts";
import { COMPILED, healthOf, statusOf } from "../node/up-bench.ts";
import { straceInject } from "./strace.ts";

setDefaultTimeout(180_000);
const live = liveCluster(120_000);

const FLUSHES = "fdatasync,fsync";
/** These two count only calls on the journal. A start writes and flushes its last record once more. */
const JOURNAL_WRITE = "pwrite64";
const JOURNAL_FLUSH = "fdatasync";
/** The n-th of a thread: its own files, the journal and the store take turns among flushes. */
const CALLS = [
  [FLUSHES, 1],
  [FLUSHES, 4],
  [JOURNAL_FLUSH, 2],
  [FLUSHES, 6],
  [JOURNAL_FLUSH, 9],
  [JOURNAL_FLUSH, 30],
  [JOURNAL_WRITE, 5],
  [JOURNAL_WRITE, 1],
] as const;
const WRITES_MS = 20_000;
const WRITES_FAST = 100;
/** Behind such a pause the store is written: while versions follow each other that is once in two seconds, by any of its threads. */
const PAUSE_MS = 100;

test("a leader's or a follower's n-th flush fails once: it ends, nothing acknowledged is lost, and it rechecks before it serves", async () => {
  const acknowledged = new Map<string, string>();
  const undone: string[] = [];
  let rechecked = 0;
  for (const [round, [calls, nth]] of CALLS.entries()) {
    const at = round % 2 === 0 ? 0 : 2;
    const { dir } = live.node(at);
    await live.kill(at);
    const journal =
      calls !== FLUSHES
        ? ["accepts.0", "accepts.1"].flatMap((file) => ["-P", join(dir, file)])
        : [];
    const words = [
      ...straceInject(calls, `error=EIO:when=${nth}`),
      ...journal,
      ...COMPILED,
      "node",
      "run",
      "--dir",
      dir,
      "--no-merge",
      "--stdin",
    ];
    const node = Bun.spawn(words, { stdin: "pipe", stdout: "ignore", stderr: "pipe" });
    const errors = node.stderr.text();
    // a member that is back needs a second to lead again, and flushes little before
    for (
      let write = 0, untilMs = performance.now() + WRITES_MS;
      node.exitCode === null && performance.now() < untilMs;
      write++
    ) {
      const [key, value] = [`flush-${round}-${write}`, `${nth} of ${live.node(at).id}`];
      const answer = await fetch(`${live.node(1).admin}/kv/${key}`, {
        method: "PUT",
        body: value,
      }).catch(() => null);
      if (answer?.status === 200) acknowledged.set(key, value);
      const own = await fetch(`${live.node(at).admin}/kv/own-${key}`, {
        method: "PUT",
        body: value,
      }).catch(() => null);
      if (own?.status === 503 && (await own.text()).includes('"NOT_READY"'))
        undone.push(`own-${key}`);
      if (write > WRITES_FAST) await Bun.sleep(PAUSE_MS);
    }
    if (node.exitCode === null) node.stdin.end(); // its flush did not come: said below. A signal would end strace alone
    expect([calls, nth, await node.exited, await errors]).toEqual([
      calls,
      nth,
      1,
      expect.stringMatching(
        /error\[STORE_SYNC_FAILED\]: \S+\/(store|accepts(\.[01])?|running\.json): /,
      ),
    ]);
    const isMarked = existsSync(join(dir, "recheck"));
    const again = live.bench.spawn("node", "run", "--dir", dir, "--no-merge", "--stdin");
    const notes = again.stderr.getReader();
    if (isMarked) {
      rechecked++;
      const { value } = await notes.read();
      expect(new TextDecoder().decode(value)).toMatch(
        /checked \d+ rows after a failed write or a damaged row: every checksum is right/,
      );
    }
    await live.serves(at);
    expect(existsSync(join(dir, "recheck"))).toBe(false);
  }
  expect(rechecked).toBeGreaterThan(2);
  expect(acknowledged.size).toBeGreaterThan(CALLS.length);
  for (const [key, value] of acknowledged)
    expect(await (await fetch(`${live.node(1).admin}/kv/${key}`)).text()).toBe(value);
  // who is told that it was not ready may ask another node
  for (const key of undone)
    expect([key, (await fetch(`${live.node(1).admin}/kv/${key}`)).status]).toEqual([key, 404]);
  expect(await healthOf(live.node(1))).toBe(200);
  expect((await statusOf(live.node(0)))?.paxos.leader).not.toBe(null);
  await live.settled();
  expect(await live.bench.differences(live.ready.nodes)).toEqual([]);
});
