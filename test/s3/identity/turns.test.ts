/** Changes on one node take turns, and read only the keys that they need. */
import { expect, spyOn, test } from "bun:test";
import { toPromise } from "../../../src/engine/host/task.ts";
import { editIdentities, readDirectory } from "../../../src/engine/s3/identity/edit.ts";
import { Bench, keysOf } from "./bench.ts";

const create = (bench: Bench, name: string) =>
  bench.declare({ users: { [name]: { secret: keysOf(name).secretKey } } }, "absent");

/** Adds service accounts as another node would. */
function addElsewhere(bench: Bench, parent: string, count: number) {
  const editor = { ...bench.editor, table: { ...bench.table } };
  return toPromise(
    editIdentities(editor, "", (directory) => {
      directory.setAccount(`${parent}-0`, { parent, secret: "a-job-secret" });
      const first = directory.account(`${parent}-0`);
      for (let at = 1; at < count; at++) directory.keys.set(`${parent}-${at}`, first);
    }),
  );
}

async function besideManyKeys(): Promise<Bench> {
  const bench = new Bench();
  await create(bench, "builds");
  await addElsewhere(bench, "builds", 600);
  return bench;
}

test("changes that arrive together each commit once, and only the first reads all keys", async () => {
  const bench = await besideManyKeys();
  let [commitCount, readCount] = [0, 0];
  bench.beforeCommit = () => commitCount++;
  const { read } = bench.table.deps;
  bench.table.deps.read = (work) =>
    read((rows) => {
      const before = rows.readCount;
      const result = work(rows);
      readCount += rows.readCount - before;
      return result;
    });
  await Promise.all(Array.from({ length: 20 }, (_, at) => create(bench, `user-${at}`)));
  expect(commitCount).toBe(20);
  expect(readCount).toBeWithin(600, 2 * 600);
  expect((await toPromise(readDirectory(bench.editor))).users()).toHaveLength(21);
});

test("a change that has waited too long for its turn is refused, and later ones go on", async () => {
  const bench = await besideManyKeys();
  const clock = spyOn(bench.table.deps, "monotonicMs").mockReturnValue(0);
  bench.beforeCommit = () => clock.mockReturnValue(31_000);
  const [first, late] = await Promise.allSettled([create(bench, "ann"), create(bench, "bob")]);
  expect([first.status, late]).toMatchObject(["fulfilled", { reason: { code: "NOT_READY" } }]);
  await create(bench, "bob");
});

test("a change sees what the commands for keys have done without a new revision", async () => {
  const bench = new Bench();
  bench.standalone("app", ["docs:r"]);
  await create(bench, "ann");
  bench.standalone("bob", ["docs:r"]);
  bench.master.run({ kind: "revoke-key", accessKey: "app" });
  await expect(create(bench, "bob")).rejects.toThrow("no user's");
  await expect(bench.account("job", "app")).rejects.toThrow("there is no user");
});

test("a change that needs all keys gets them, also for a limit that another node has neared", async () => {
  const bench = new Bench();
  await bench.declare({ groups: { staff: {} }, users: { ann: { groups: ["staff"] } } });
  await expect(bench.declare({ groups: { staff: null } })).rejects.toThrow("ann is still in");
  await addElsewhere(bench, "ann", 997);
  for (const name of ["job-a", "job-b", "job-c"]) await bench.account(name, "ann");
  await expect(bench.account("job-d", "ann")).rejects.toThrow("at most 1000");
});
