/** A claimed volume on real nodes: its routes with a token for volumes, its commands, and its restore. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { connect } from "node:net";
import { join } from "node:path";
import { backupJson, create, quickRepository, SigningCluster } from "../backup/backups.ts";
import { must } from "../backup/contents.ts";
import { attachTo } from "./attached.ts";
import { BLOCK, RawNbd } from "./raw-nbd.ts";

setDefaultTimeout(240_000);

function dial(path: string): RawNbd {
  const socket = connect({ path });
  const client = new RawNbd({
    write: (bytes) => void socket.write(bytes),
    setReading() {},
    destroy: () => void socket.destroy(),
    endWriting: () => void socket.end(),
  });
  socket.on("data", (chunk: Buffer) => client.receive(chunk));
  socket.on("error", () => {}).on("close", () => client.end());
  return client;
}

test("only the assigned attach writes, and a restore keeps the claim but no assignment", async () => {
  await using live = new SigningCluster();
  await live.open();
  const { bench } = live;
  const token = (await must(live, "token", "create", "csi", "--grant", "volume:pvc-*:rw")).trim();
  async function post(path: string, body: object): Promise<unknown> {
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const request = { method: "POST", headers, body: JSON.stringify(body) };
    return (await fetch(`${live.admin(1)}/volumes${path}`, request)).json();
  }
  const assign = (expected: string | null, attachment: string) =>
    post("/pvc-a/assign", { expected, attachment, machine: `node-${attachment}` });
  const claim = { claim: "shop/db", claimOrigin: "csi:empty;site=one" };
  for (const name of ["pvc-a", "pvc-blank"])
    expect(await post("", { name, sizeBytes: 2 ** 20, isNew: true, ...claim })).toMatchObject(
      claim,
    );
  expect(await assign(null, "one")).toMatchObject({ isNew: true, isCommitted: true });
  expect(await assign(null, "two")).toMatchObject({ error: { code: "VOLUME_ASSIGNED" } });
  {
    await using attached = await attachTo(live, "pvc-a", "--identity", "one");
    using one = await dial(attached.socket).attach("pvc-a", false);
    await one.write(0, Buffer.alloc(BLOCK, 1));
    expect(await post("/pvc-a/formatted", { attachment: "one" })).toMatchObject({ isNew: false });
    await assign("one", "two");
    await expect(one.write(0, Buffer.alloc(BLOCK, 9))).rejects.toThrow();
  }
  {
    await using attached = await attachTo(live, "pvc-a", "--identity", "two");
    using two = await dial(attached.socket).attach("pvc-a", false);
    expect(await two.read(0, BLOCK)).toEqual(Buffer.alloc(BLOCK, 1));
    await two.write(0, Buffer.alloc(BLOCK, 2));
    await two.flush();
  }
  expect(await must(live, "volume", "list")).toMatch(/CLAIM +MACHINE\n.*shop\/db +node-two\n/s);
  expect(await must(live, "volume", "status", "pvc-a")).toContain(
    "claimed by shop/db; belongs to the Kubernetes one; assigned to two on node-two",
  );

  const from = await quickRepository(join(bench.folder, "backups"));
  await create(live, from);
  const refused = await bench.run("volume", "delete", "pvc-a", "--yes", "--cluster", bench.data);
  expect(refused.stderr).toMatch(/VOLUME_ASSIGNED.*node-two.*--expected two/s);
  for (const name of ["pvc-a", "pvc-blank"]) {
    await must(live, "volume", "delete", name, "--yes", "--expected", "two");
    const only = ["--only", `volume:${name}`, "--reuse-name", "--cluster", bench.data];
    await backupJson(["restore", "--from", from, ...only]);
  }
  await using restored = await SigningCluster.restored(["--from", from]);
  for (const cluster of [live, restored])
    for (const [name, isNew] of [
      ["pvc-a", false],
      ["pvc-blank", true],
    ] as const) {
      const status = JSON.parse(await must(cluster, "volume", "status", name, "--json"));
      const kept = { ...claim, claimOrigin: `${claim.claimOrigin};unused` };
      expect(status).toMatchObject({ ...kept, isNew, assignment: null, needsAssignment: true });
    }

  // What an operator writes by hand is not formatted later.
  const byHand = await must(live, "volume", "assign", "pvc-blank", "repair", "--json");
  expect(JSON.parse(byHand)).toMatchObject({ isNew: false, assignment: { attachment: "repair" } });
  await must(live, "volume", "assign", "pvc-blank", "none", "--expected", "repair");
  expect(await must(live, "volume", "set", "pvc-blank", "--no-claim")).toContain("no host writes");
});
