/** A plan may wait at its question for any time: `cairn node replace` and `cairn node remove` touch no disk that it did not name. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { AnyContext, CommandSpec } from "../../src/cmd/cli/spec.ts";
import { nodeRemove } from "../../src/cmd/node/remove.ts";
import { nodeReplace } from "../../src/cmd/node/replace.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { statusOf } from "../admin/made-up.ts";
import { FakeNode, type Reply, routed } from "../cmd/fake-node.ts";
import { UpBench } from "../node/up-bench.ts";

setDefaultTimeout(30_000);

/** Of c: its disk in the map, null where it is no member, and whether it answers. */
type State = { readonly birth: string | null; readonly runs?: true };

/** What a command about c comes to where things change while it asks, and whether it changed anything itself. */
async function confirmedLate(
  spec: CommandSpec,
  planned: State,
  later: State,
): Promise<{ readonly error: unknown; readonly isChanged: boolean }> {
  await using bench = await UpBench.open();
  const { dir } = (await createCluster(bench.data, { nodeCount: 3, knobs: {} })).nodes[2] as {
    dir: string;
  };
  for (const lost of ["store", "accepts.0"]) rmSync(join(dir, lost), { recursive: true });
  let state = planned;
  const bodies = (id: string): Record<string, object> => {
    const isRemoved = [...a.asked, ...b.asked].some((each) => each.includes("/members/remove"));
    const births = Object.entries({ a: "aa", b: "bb", c: isRemoved ? null : state.birth }).filter(
      ([, birth]) => birth !== null,
    );
    const census = {
      name: "census",
      isDone: true,
      report: { chunks: 0, short: 0, shortBytes: 0, last: 0, lastBytes: 0 },
    };
    const members = births.map(([id, birth], at) => ({
      id,
      number: at + 1,
      rank: at + 1,
      birth,
      ...{ roles: [], votes: true, isLeaving: false, refusesEntries: false },
    }));
    const map = { version: 9, members };
    const quorums = { backupquorum: 0, storagequorum: 0 };
    return {
      "GET /status": statusOf(id, { members: members.map((each) => ({ ...each, admin: "" })) }),
      "GET /volumes": { volumes: [] },
      "GET /members": map,
      "GET /members/roles": { ...map, members: [], ...quorums, entries: null, obstacle: null },
      "POST /members/change": map,
      "POST /members/remove": map,
      "POST /s3/job": census,
    };
  };
  const said = (id: string): Reply => routed(() => bodies(id));
  using a = new FakeNode("a", said("a"));
  using b = new FakeNode("b", said("b"));
  using c = new FakeNode("c", (head) => (state.runs ? said("c")(head) : null));
  const cluster = join(bench.data, "fakes.json");
  await Bun.write(
    cluster,
    JSON.stringify({ event: "ready", nodes: [a.client, b.client, c.client] }),
  );
  const confirm = async (): Promise<boolean> => {
    state = later;
    return true;
  };
  const ctx: Partial<AnyContext> = {
    args: { node: "c" },
    options: { dir },
    cluster,
    timeoutMs: 10_000,
    confirm,
    logLine: () => {},
    answer: async () => {},
  };
  const error = await spec.run(ctx as AnyContext).catch((thrown: unknown) => thrown);
  return {
    error,
    isChanged:
      existsSync(join(dir, "store")) ||
      [...a.asked, ...b.asked].some((request) => request.startsWith("POST /members")),
  };
}

for (const spec of [nodeReplace, nodeRemove]) {
  test(`${spec.name} continues with the disk of its plan`, async () => {
    expect(await confirmedLate(spec, { birth: "01" }, { birth: "01" })).toEqual({
      error: undefined,
      isChanged: true,
    });
  });

  for (const [planned, later, message] of [
    [
      "01",
      "02",
      "c was a member with disk 01 when the plan was made, and is a member with disk 02 now",
    ],
    ["01", null, "c was a member with disk 01 when the plan was made, and is not a member now"],
    [null, "02", "c was not a member when the plan was made, and is a member with disk 02 now"],
  ] as const)
    test(`${spec.name} refuses: ${message}`, async () => {
      expect(await confirmedLate(spec, { birth: planned }, { birth: later })).toMatchObject({
        error: { code: "NODE_CHANGED", message },
        isChanged: false,
      });
    });
}

test("node replace refuses a member that was started during its prompt", async () => {
  expect(
    await confirmedLate(nodeReplace, { birth: "01" }, { birth: "01", runs: true }),
  ).toMatchObject({ error: { code: "NODE_RUNNING" }, isChanged: false });
});
