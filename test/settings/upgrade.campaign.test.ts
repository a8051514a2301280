/** Three nodes of the last release, whose files disagree, are upgraded one at a time. */
import { expect, test } from "bun:test";
import { buildLastRelease } from "../../scripts/built-release.ts";
import { eventually } from "../cluster/eventually.ts";
import { SettingsCluster } from "../cluster/from-settings.ts";
import { must } from "../cluster/members.ts";
import { COMPILED } from "../node/up-bench.ts";

const NAMES = ["a", "b", "c"];
const OPTIONS: Record<string, Record<string, string>> = {
  a: { "s3-public-url": "https://a.test", proxies: "10.0.0.5" },
  b: { "s3-public-url": "https://b.test", proxies: "10.0.0.5" },
  c: { proxies: "10.0.0.5" },
};

test("no node changes its behaviour, until a command chooses one value", async () => {
  const last = [await buildLastRelease()];
  await using cluster = await new SettingsCluster().reserve(NAMES);
  const start = (name: string, program: readonly string[]) =>
    cluster.begin(name, NAMES, OPTIONS[name], program);
  const addresses = () =>
    Promise.all(
      NAMES.map(
        async (name) => JSON.parse((await cluster.probe(name, "/s3/access")).text).publicUrl,
      ),
    );
  const OWN = ["https://a.test", "https://b.test", undefined];
  const restartAll = async (program: readonly string[]) => {
    for (const name of NAMES) {
      await cluster.signal(name, "SIGTERM");
      start(name, program);
      await cluster.formed(NAMES);
      expect(await addresses()).toEqual(OWN);
    }
  };
  for (const name of NAMES) start(name, last);
  await cluster.formed(NAMES);
  for (const program of [COMPILED, last, COMPILED]) await restartAll(program);
  expect((await cluster.run("config", "set", "s3.reads=local")).stderr).toContain("node finalize");

  await must(cluster, "node", "finalize", "--yes");
  await eventually(
    () => must(cluster, "config", "get", "listen.proxies"),
    (text) => text.includes("from the files of a, b, c"),
  );
  await restartAll(COMPILED);
  expect((await cluster.run("doctor")).stdout).toContain("disagree on s3.publicUrl");

  await must(cluster, "config", "set", "s3.publicUrl=https://all.test");
  expect(await addresses()).toEqual(NAMES.map(() => "https://all.test"));
  expect((await cluster.run("doctor")).stdout).not.toContain("disagree");
}, 600_000);
