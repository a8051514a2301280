/** Each deliberate bug that names a test makes that test fail. */
import { expect, test } from "bun:test";
import { areas } from "../../src/engine/sim/areas.ts";
import { HANG_MS, onlyComputes } from "../only-computes.ts";
import { mutants } from "./all.ts";
import { ROOT } from "./mutant.ts";
import { STALE_EDIT, switchedAreas } from "./seeds.ts";

onlyComputes();

for (const { name, test: catcher } of mutants) {
  if (catcher === undefined) continue;
  const [file, title] = catcher;
  test(`${name} fails "${title}"`, async () => {
    const options = ["--preload=./test/mutants/preload.ts", `--timeout=${HANG_MS}`, "--bail"];
    const child = Bun.spawn(
      [process.execPath, "test", ...options, `./test/${file}`, "-t", RegExp.escape(title)],
      { cwd: ROOT, env: { ...process.env, MUTANT: name }, stdout: "ignore", stderr: "pipe" },
    );
    const output = Bun.stripANSI(await child.stderr.text());
    expect(output).toMatch(new RegExp(`^\\(fail\\) .*${RegExp.escape(title)}`, "m"));
    expect(output).not.toMatch(STALE_EDIT);
    expect(output).not.toContain("timed out after");
    expect(await child.exited).toBe(1);
  });
}

test("with every switch off, the code that seeds run behaves as the source does", async () => {
  const traces = (all: typeof areas): unknown[] =>
    all.map((area) => area.runSeed?.(1, { eventsMax: 2_000 }).traceHash);
  expect(traces(await switchedAreas())).toEqual(traces(areas));
});
