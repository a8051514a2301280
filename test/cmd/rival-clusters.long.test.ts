/** With a login and a running `up`, a line that may write must name its cluster. */
import { expect, test } from "bun:test";
import { errorTable } from "../../src/engine/base/errors.ts";
import { cairn, emptyFolder, shell } from "../cli/run-cairn.ts";
import { Cluster } from "../cluster/cluster.ts";

test("a write that could mean either cluster is refused, and a read says which it uses", async () => {
  await using real = await new Cluster().open(["--nodes", "1"]);
  await using home = await emptyFolder();
  const options = { folder: home.path };
  const login = ["login", real.admin("a"), "--name", "prod"];
  expect(await cairn(login, { ...options, env: { CAIRN_TOKEN: "t".repeat(32) } })).toMatchObject({
    status: 0,
  });
  const script = `unset CAIRN_CLUSTER; exec 2>&1
    for line in 'kv put k v' 'backup create b --init' 's3 bucket cors docs --delete' 'kv get k' \\
      's3 bucket cors docs' 'kv put k v --cluster prod'; do cairn $line; echo "status $?"; done`;
  const up = ["up", "--data", "trial", "--nodes", "1", "--no-merge", "--run", script];
  const { stdout } = await cairn(up, options);
  expect(stdout.match(/(?<=^status )\d+/gm)).toEqual(["2", "2", "2", "3", "3", "0"]);
  expect(stdout).toContain("  cairn kv put k v --cluster prod\n");
  expect(stdout.match(/trial, and not on prod$/gm)).toHaveLength(2);
  expect(await (await fetch(`${real.admin("a")}/kv/k`)).text()).toBe("v");
}, 60_000);

test("no command reaches the login's cluster while `up` starts", async () => {
  await using real = await new Cluster().open(["--nodes", "1"]);
  await using home = await emptyFolder();
  const script = `CAIRN_TOKEN=${"t".repeat(32)} cairn login ${real.admin("a")} --name prod
    cairn up --data trial --nodes 1 --no-merge & up=$!
    until test -e trial/cluster.json || ! kill -0 $up; do :; done; kill -STOP $up
    cairn kv put k v; echo "status $?"; cairn status; echo "status $?"
    kill -TERM $up; kill -CONT $up; wait`;
  const { stdout, stderr } = await shell(script, { folder: home.path });
  expect(stdout.match(/(?<=^status )\d+/gm)).toEqual(["2", String(errorTable.NOT_READY.exit)]);
  expect(stderr).toContain("trial is still starting");
  expect((await fetch(`${real.admin("a")}/kv/k`)).status).toBe(404);
}, 60_000);
