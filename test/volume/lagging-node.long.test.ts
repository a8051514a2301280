/** A real node that has missed a snapshot and has no quorum, as commands and the CSI driver meet it. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { CsiClusterAccess } from "../../src/engine/client/csi/cluster-access.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { RawNbd } from "./raw-nbd.ts";

setDefaultTimeout(240_000);

test("a lagging node calls no snapshot missing, and says that its list may be outdated", async () => {
  await using live = new Cluster();
  await live.open();
  const must = async (...words: string[]): Promise<void> =>
    expect(await live.run(...words, "--timeout", "60s")).toMatchObject({ status: 0 });
  await must("volume", "snapshot", "create", "vol0", "sunday");
  await live.settled();
  await live.stopUp();
  await live.start("b", "c");
  await must("volume", "snapshot", "create", "vol0", "monday");
  await live.stop("b", "c");
  live.launch("a");

  const listed = await eventually(
    () => live.run("volume", "list"),
    ({ stdout }) => stdout.includes("vol0"),
  );
  expect(listed.stderr).toContain("has no Paxos quorum, so this may be out of date");
  const driver = (timeoutMs: number): CsiClusterAccess =>
    new CsiClusterAccess({ cluster: live.bench.data, tokenFile: undefined, timeoutMs });
  const monday = { name: "vol0", snapshot: "monday" };
  const remove = "DELETE /volumes/:name/snapshots/:snapshot";
  const outcomes = await Promise.allSettled([
    driver(5_000).request(remove, monday),
    driver(5_000).request("GET /volumes", {}),
    driver(5_000).request("GET /volumes/:name", monday),
    driver(5_000).request("GET /volumes/:name/snapshots", monday),
  ]);
  for (const outcome of outcomes)
    expect(outcome).toMatchObject({ reason: { code: expect.stringMatching(/^PAXOS_|^TIMEOUT$/) } });
  using client = RawNbd.dial(`nbd://${live.listen("a").nbd}`);
  await expect(client.attach("vol0:monday")).rejects.toThrow("does not know the snapshot");

  await live.start("b", "c");
  const status = await driver(60_000).request("GET /volumes/:name", monday);
  expect([status.snapshotCount, status.mayBeOutdated]).toEqual([2, undefined]);
  expect(await driver(60_000).request(remove, monday)).toMatchObject({ deleted: true });
});
