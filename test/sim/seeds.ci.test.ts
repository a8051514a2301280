/**
 * A sample of every area's seeds: no invariant breaks, and they are the same runs however many run
 * at once. The campaigns run thousands. Prints its rate; time decides nothing.
 */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { rowsOf } from "../cmd/words-runner.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const MAIN = join(import.meta.dir, "../../src/cmd/main.ts");
/** By area. One of the store has five times the events of one of the merge. */
const SEEDS = {
  merge: 100,
  promotion: 50,
  witness: 20,
  sync: 50,
  table: 30,
  volume: 250,
  snapshot: 30,
  audit: 12,
  node: 40,
};

async function seeds(
  area: string,
  range: string,
): Promise<{ row: Record<string, unknown>; status: number }> {
  const child = Bun.spawn(
    [process.execPath, MAIN, "sim", "run", "--area", area, "--seeds", range, "--json"],
    {
      stdin: "ignore",
      stdout: "pipe",
      stderr: "ignore",
    },
  );
  const [stdout, status] = await Promise.all([child.stdout.text(), child.exited]);
  return { row: rowsOf(stdout)[0] ?? {}, status };
}

for (const [area, count] of Object.entries(SEEDS))
  test(`no invariant breaks in ${count} seeds of ${area}`, async () => {
    const startedMs = performance.now();
    const { row, status } = await seeds(area, String(count));
    const seconds = (performance.now() - startedMs) / 1_000;
    process.stderr.write(
      `${count} seeds of ${area}, ${row["events"]} events in ${seconds.toFixed(0)} s: ${(count / seconds).toFixed(1)} seeds/s, trace ${row["traceHash"]}\n`,
    );
    expect(row["violations"]).toEqual([]);
    expect(row["seeds"]).toBe(count);
    expect(status).toBe(0);
  });

for (const area of Object.keys(SEEDS))
  test(`seeds of ${area} are the same runs every time`, async () => {
    const [one, two] = [await seeds(area, "51..56"), await seeds(area, "51..56")];
    expect(one.row["traceHash"]).toBe(two.row["traceHash"] as string);
    expect(one.row["events"]).toBe(two.row["events"] as number);
  });
