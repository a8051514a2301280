import { expect, setDefaultTimeout, test } from "bun:test";
import { eventually } from "../cluster/eventually.ts";

import { CERTIFICATES, DemoBench, WHOLE_MS } from "./demo-bench.ts";

setDefaultTimeout(WHOLE_MS + 30_000);

test("demo: on a terminal the picture is drawn in place, and the REPL opens at the end", async () => {
  await using bench = await DemoBench.open();
  let raw = "";
  const child = bench.terminal((text) => {
    raw += text;
  }, CERTIFICATES);
  await eventually(
    () => raw,
    (text) => Bun.stripANSI(text).includes("cairn> "),
    WHOLE_MS,
  );
  expect(await bench.leftovers()).toEqual([]); // the cluster is gone before the REPL begins
  child.terminal?.write("status\r");
  await eventually(
    () => raw,
    (text) => /cairn> status\n.*signed 0/s.test(Bun.stripANSI(text).replaceAll("\r", "")),
  );
  child.terminal?.write("\u0004");
  expect(await child.exited).toBe(0);
  const text = Bun.stripANSI(raw).replaceAll("\r", "");
  expect(raw).toContain("A\r\u001b[J"); // taken back to be drawn again
  expect(text).toMatch(/a current {2}█+│ 8 {2}serves 8\n/);
  expect(text).toContain("verified  3 frontends, all 8 entries");
});
