/**
 * The commands of the table end with the same exit status in a simulated world as on three real nodes:
 * while all is well, and with a node down.
 */
import { expect, test } from "bun:test";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { registry } from "../../src/cmd/registry.ts";
import { errorTable } from "../../src/engine/base/errors.ts";
import { COMMANDS } from "../../src/engine/debugger/grammar/command-table.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { areas } from "../../src/repl/areas.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";

const live = liveCluster(90_000);
const world = new Scenario(areas);

/** The commands that only look or check, with their arguments. */
const CHECKS: Readonly<Record<string, string>> = {
  "kv get": "k",
  "kv list": "",
  "kv status": "",
  "node list": "",
  "log status": "",
  "log checkpoint": "",
  "log tail": "",
  "log verify": "",
  "log scrub": "",
  "merge explain": "",
  scrub: "",
  "s3 head": "docs/x",
  "s3 du": "docs",
  "s3 list": "docs",
  "s3 bucket list": "",
  "s3 status": "",
  "s3 scrub": "",
  "volume list": "",
  "volume status": "v",
  "volume snapshot list": "v",
  "volume verify": "v",
  "volume diff": "v a c",
};

function simulatedStatus(line: string): number {
  world.answer(parseCalls(line));
  const [failure] = world.failures;
  return failure === undefined ? 0 : errorTable[failure.code].exit;
}

async function expectSameStatuses(): Promise<void> {
  const rows = [...new Set(COMMANDS.map(({ name }) => name))].filter((name) => name in CHECKS);
  expect(rows.toSorted()).toEqual(Object.keys(CHECKS).toSorted());
  const inShell = (name: string): string =>
    registry.some((spec) => spec.name === name) ? name : `debug ${name}`;
  const lines = ["status", ...rows.map((name) => `${inShell(name)} ${CHECKS[name]}`.trim())];
  const real = [];
  for (const line of lines) real.push(`${line}: ${(await live.run(...line.split(" "))).status}`);
  expect(lines.map((line) => `${line}: ${simulatedStatus(line)}`)).toEqual(real);
}

const becomes = (line: string, status: number) =>
  eventually(
    async () => (await live.run(...line.split(" "))).status,
    (found) => found === status,
    60_000,
  );

test("in a healthy cluster", async () => {
  const file = join(live.bench.folder, "x");
  await writeFile(file, "x".repeat(100_000));
  for (const line of ["kv put k v", "volume create v --size 4M", "s3 bucket create docs"])
    expect((await live.run(...line.split(" "))).status).toBe(0);
  expect((await live.run("s3", "put", file, "docs/x")).status).toBe(0);
  await becomes("volume verify v", 0);
  expect(simulatedStatus("world node; kv put k v; write v; s3 put 2500 docs/x")).toBe(0);
  await expectSameStatuses();
}, 240_000);

test("with a node down", async () => {
  await live.stopUp();
  await live.start("a", "b");
  await becomes("volume verify v", 8);
  expect(simulatedStatus("stop all; start a b; run 30s")).toBe(0);
  await expectSameStatuses();
}, 240_000);
