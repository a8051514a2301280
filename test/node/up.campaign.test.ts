/** The compiled program as a cluster: entries are signed, everything is killed, and what was promised is still there; a disk that fails. */

import { expect, setDefaultTimeout, test } from "bun:test";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { openCheckpoint } from "../../src/engine/log/format/checkpoint.ts";
import { encodeBundle } from "../../src/engine/log/format/entry.ts";
import { leafHashes } from "../../src/engine/log/format/merkle.ts";
import { parseVkey } from "../../src/engine/log/format/note.ts";
import { parseProof, verifyProofFile } from "../../src/engine/log/format/proof-file.ts";
import { eventually } from "../cluster/eventually.ts";
import { straceInject } from "../faults/strace.ts";
import { COMPILED, isAlive, type Ready, UpBench } from "./up-bench.ts";

setDefaultTimeout(60_000);

const entry = (at: number): Uint8Array => utf8(`entry ${at}`);
const post = (log: string, at: number, query = ""): Promise<Response> =>
  fetch(`${log}/add${query}`, { method: "POST", body: entry(at) });
/** As a client should, it asks again where too few nodes were quick enough to promise. */
const add = (...words: Parameters<typeof post>): Promise<Response> =>
  eventually(
    () => post(...words),
    ({ status }) => status !== 503,
  );

/** Adds an entry, waits until it is signed, and verifies its proof; gives its index. */
async function signed(ready: Ready, node: number, at: number): Promise<number> {
  const answer = await add(ready.nodes[node]?.log ?? "", at, "?wait=signed&timeoutMs=30000");
  expect(answer.status).toBe(200);
  const { index, proof } = (await answer.json()) as { index: number; proof: string };
  verifyProofFile(parseProof(proof), {
    vkey: parseVkey(ready.log.vkey),
    leaf: leafHashes(encodeBundle([entry(at)])),
  });
  return index;
}

test("what was signed or promised before everything is killed is in the same log afterwards", async () => {
  await using bench = await UpBench.open(COMPILED);
  const first = await bench.up();
  const indexes: number[] = [];
  for (let at = 0; at < 6; at++) indexes.push(await signed(first.ready, at % 3, at));
  const promised = await Promise.all(
    Array.from({ length: 20 }, (_, at) => add(first.ready.nodes[at % 3]?.log ?? "", 100 + at)),
  );
  expect(promised.map(({ status }) => status)).toEqual(Array.from(promised, () => 202));
  for (const { pid } of first.ready.nodes) process.kill(pid, "SIGKILL");
  first.child.kill("SIGKILL");
  await first.child.exited;
  await eventually(
    () => first.ready.nodes.some(({ pid }) => isAlive(pid)),
    (alive) => !alive,
  );

  const again = await bench.up();
  expect(again.ready.log).toEqual(first.ready.log);
  for (let at = 0; at < 6; at++)
    expect(await signed(again.ready, 0, at)).toBe(indexes[at] as number);
  for (let at = 0; at < 20; at++) await signed(again.ready, at % 3, 100 + at);
  const vkey = parseVkey(again.ready.log.vkey);
  const sizeAt = async ({ log }: { readonly log: string }): Promise<number> => {
    const note = new Uint8Array(await (await fetch(`${log}/checkpoint`)).arrayBuffer());
    return openCheckpoint(note, { origin: vkey.name, publicKey: vkey.publicKey }).size;
  };
  const sizes = await eventually(
    () => Promise.all(again.ready.nodes.map(sizeAt)),
    (all) => all.every((size) => size >= 26), // the last entry was waited for at one frontend
  );
  expect(sizes).toEqual([26, 26, 26]);
});

test("with one secondary dead the log goes on, and the dead one catches up when it is back", async () => {
  await using bench = await UpBench.open(COMPILED);
  const { ready } = await bench.up();
  await signed(ready, 0, 1);
  const c = ready.nodes[2];
  if (c === undefined) throw new Error("no third node");
  process.kill(c.pid, "SIGKILL");
  for (let at = 2; at < 6; at++) await signed(ready, at % 2, at);
  await eventually(
    () => isAlive(c.pid),
    (alive) => !alive,
  );
  bench.spawn("node", "run", "--dir", c.dir, "--stdin");
  const published = async (): Promise<string | undefined> =>
    (await (await fetch(`${c.log}/checkpoint`).catch(() => null))?.text())?.split("\n")[1];
  await eventually(published, (size) => size === "5", 30_000);
});

test("with one secondary dead, a restarted primary goes on signing", async () => {
  await using bench = await UpBench.open(COMPILED);
  const { ready } = await bench.up();
  await signed(ready, 0, 1);
  const [a, , c] = ready.nodes;
  if (a === undefined || c === undefined) throw new Error("no three nodes");
  for (const { pid } of [c, a]) process.kill(pid, "SIGKILL");
  await eventually(
    () => isAlive(a.pid),
    (alive) => !alive,
  );
  bench.spawn("node", "run", "--dir", a.dir, "--stdin");
  await eventually(
    () =>
      signed(ready, 1, 2).then(
        () => true,
        () => false,
      ),
    (done) => done,
    30_000,
  );
});

test("a secondary that lost its log gets it again, also where nothing new comes", async () => {
  await using bench = await UpBench.open(COMPILED);
  const { ready } = await bench.up();
  for (let at = 0; at < 3; at++) await signed(ready, at, at);
  const c = ready.nodes[2];
  if (c === undefined) throw new Error("no third node");
  const published = async (): Promise<string | undefined> =>
    (await (await fetch(`${c.log}/checkpoint`).catch(() => null))?.text())?.split("\n")[1];
  await eventually(published, (size) => size === "3", 30_000);
  await Bun.sleep(2_000); // nothing is under way any more
  process.kill(c.pid, "SIGKILL");
  await eventually(
    () => isAlive(c.pid),
    (alive) => !alive,
  );
  for (const lost of ["store", "accepts.0", "accepts.1", "log"])
    rmSync(join(c.dir, lost), { recursive: true, force: true });
  expect((await bench.run("node", "replace", "c", "--yes")).status).toBe(0);
  bench.spawn("node", "run", "--dir", c.dir, "--stdin");
  await eventually(published, (size) => size === "3", 30_000);
});

test("a failed fsync stops the node with its code, and nothing more is promised", async () => {
  await using bench = await UpBench.open(COMPILED);
  expect(
    (await bench.run("up", "--data", bench.data, "--nodes", "1", "--no-merge", "--run", "true"))
      .status,
  ).toBe(0);
  const trace = straceInject("fdatasync", "error=EIO:when=3+");
  await using traced = await UpBench.open([...trace, ...COMPILED]);
  const child = traced.spawn("node", "run", "--dir", `${bench.data}/a`, "--no-merge", "--json");
  const lines = child.stdout.pipeThrough(new TextDecoderStream()).getReader();
  const { log } = JSON.parse((await lines.read()).value ?? "") as { log: string };
  const statuses: number[] = [];
  for (let at = 0; at < 50 && statuses.at(-1) !== 0 && statuses.at(-1) !== 503; at++)
    statuses.push(
      await post(log, at).then(
        ({ status }) => status,
        () => 0,
      ),
    );
  expect([0, 503]).toContain(statuses.at(-1) as number);
  expect(await child.exited).toBe(1);
  expect((await lines.read()).value).toContain("STORE_SYNC_FAILED");
  // the primary's signer stays stopped until a person looked, also after a restart
  expect(await Bun.file(`${bench.data}/a/merge/latch`).json()).toMatchObject({
    format: 1,
    code: "STORE_SYNC_FAILED",
  });
  const refused = await bench.run("merge", "queue", "--dir", `${bench.data}/a`);
  expect([refused.status, refused.stderr]).toEqual([6, expect.stringContaining("MERGE_LATCHED")]);
  expect((await bench.run("merge", "unlatch", "--dir", `${bench.data}/a`, "--yes")).status).toBe(0);
  expect((await bench.run("merge", "queue", "--dir", `${bench.data}/a`)).stderr).not.toContain(
    "MERGE_LATCHED",
  );
});
