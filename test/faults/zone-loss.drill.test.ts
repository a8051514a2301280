/** Five real nodes in three zones lose the zone of the log's primary, with its disks, under load on all four services. */
import { expect, test } from "bun:test";
import { eventually } from "../cluster/eventually.ts";
import { SettingsCluster } from "../cluster/from-settings.ts";
import { ServiceLoad } from "../cluster/service-load.ts";
import { isSafe, overviewOnce } from "./zone-overview.ts";

const ZONES = { a: "x", b: "x", c: "y", d: "y", e: "z" };
const NAMES = Object.keys(ZONES);

test("all four services survive the loss of a zone, with everything that they acknowledged", async () => {
  await using live = await new SettingsCluster().reserve(NAMES);
  for (const [name, zone] of Object.entries(ZONES)) live.begin(name, NAMES, { zone });
  await live.formed(NAMES);
  await overviewOnce(live, "c", ({ log }) => log?.signing === "ok");
  const load = await ServiceLoad.prepare(live);
  await eventually(
    async () => {
      // On a busy machine the role may have failed over. It has to be in the zone that is lost.
      const { log } = await overviewOnce(live, "c", isSafe);
      if (log?.primary !== "a") return (await live.run("log", "promote", "a", "--yes")).stderr;
      return Bun.file(live.path("a", "merge", "elsewhere"))
        .text()
        .catch(String);
    },
    (awaited) => awaited.includes(JSON.stringify(["c", "d", "e"])),
    120_000,
  );

  await load.start("c");
  await Promise.all([live.loseDisk("a"), live.loseDisk("b")]);
  await load.advance();
  await load.stop();
  // A request that was on its way to a lost leader has an unknown outcome.
  expect(load.errors.filter((error) => !/^(kv|s3) through .*: 50[34] /.test(error))).toEqual([]);
  expect(await load.lost("c")).toEqual([]);
}, 300_000);
