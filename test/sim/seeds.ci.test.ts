import { expect, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import { parseSeeds, runSeeds, seedBoundOptions } from "../../src/engine/debugger/seeds/seeds.ts";
import { cairn } from "../cli/run-cairn.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

test("seeds are the same runs when the binary splits them among processes", async () => {
  const area = areas.find(({ name }) => name === "merge")!;
  const bounds = { eventsMax: 500 };
  const { seeds, events, traceHash } = await runSeeds(
    area,
    parseSeeds("52"),
    bounds,
    async () => {},
  );
  const words = ["--area", "merge", "--seeds", "52", "--json", ...seedBoundOptions(bounds)];
  const { stdout } = await cairn(["debug", "sim", "run", ...words]);
  expect(JSON.parse(stdout)).toMatchObject({ seeds, events, traceHash });
});
