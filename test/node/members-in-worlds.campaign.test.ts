/** Each change of the members ends in the same way in the world of a capture and on the real cluster. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { worldOf } from "../capture/world.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { add, layoutAt, must } from "../cluster/members.ts";
import { NodeClients } from "../cluster/service-load.ts";

class Merging extends Cluster {
  override runsMerge = true;
}

/** Each command, and the code of its refusal. */
const STEPS: readonly (readonly [string, string | null])[] = [
  ["node remove a", "MERGE_PRIMARY_STAYS"],
  ["node add c", "NODE_EXISTS"],
  ["node remove z", "UNKNOWN_NODE"],
  ["node role z add storage", "UNKNOWN_NODE"],
  ["node role a remove secondary", "MERGE_PRIMARY_STAYS"],
  ["node role c remove secondary", null],
  ["node role b remove secondary", "MERGE_QUORUM_IMPOSSIBLE"],
  ["node role b remove secondary --lower-quorums", null],
  ["node role b add secondary", null],
  ["node role d add storage", null],
  ["node role c remove storage", null],
  ["node remove b --cancel", null],
  ["node remove b", null],
];

/** The sentences of an output that do not speak of directories and processes. */
const gistOf = (output: string): string[] =>
  output.match(
    /error\[\w+\].*|\w+ has the roles .*|lowered .*|moving the mirror .*|copying .*|\w+ stays a member.*|\w+ is no longer a member/g,
  ) ?? [];

test("a world and real nodes agree on additions, roles, removals and their refusals", async () => {
  await using cluster = new Merging();
  await cluster.open();
  await cluster.stopUp();
  await cluster.start("a", "b", "c");
  using clients = new NodeClients(cluster, "b");
  await clients.s3("PUT", "/docs");
  await clients.s3("PUT", "/docs/x", Buffer.alloc(20_000, "x"));
  await clients.log("POST", "/add", "an entry");
  await must(cluster, "volume", "create", "disk", "--size", "1M", "--on", "b");
  await add(cluster, "d");
  const capture = join(cluster.bench.folder, "members.capture");
  await eventually(
    () => cluster.run("status"),
    ({ status }) => status === 0,
  );
  await must(cluster, "debug", "capture", "--to", capture);
  const type = worldOf(capture);
  type("run 5s");

  for (const [line, code] of STEPS) {
    const { stdout, stderr } = await cluster.run(...line.split(" "), "--yes");
    const real = gistOf(`${stderr}\n${stdout}`);
    expect([line, /error\[(\w+)/.exec(stderr)?.[1] ?? null]).toEqual([line, code]);
    expect(real).not.toEqual([]);
    expect([line, ...gistOf(type(line))]).toEqual([line, ...real]);
  }

  await cluster.stop("b");
  await add(cluster, "e");
  expect(type("node add e; run 10s")).toContain("e is invited");
  const { members } = await layoutAt(cluster, "a");
  expect(members.map(({ id }) => id)).toEqual(["a", "c", "d", "e"]);
  // A role that the member has already only shows its roles, also those that it has inherited.
  for (const { id, roles } of members)
    expect(type(`node role ${id} add frontend`)).toContain(
      `${id} has the roles ${roles.join(", ")}`,
    );
  expect(type("run 10s; status")).not.toContain("problem");
  await eventually(
    () => cluster.run("status"),
    ({ status }) => status === 0,
  );
}, 180_000);
