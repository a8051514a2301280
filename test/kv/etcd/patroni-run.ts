/**
 * The experiment `etcd-patroni`: Patroni keeps its lock on three nodes, for a PostgreSQL primary and a replica. The primary
 * must outlast the death of Cairn's leader. Then it is killed with its Patroni, and the replica must take over.
 * After a switchover, the new primary must outlast a rollback of Patroni's prefix.
 * `patroni` and PostgreSQL's programs must be on the path. Root runs them as `postgres`.
 */
import { deepStrictEqual } from "node:assert";
import { chmodSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { findFreePorts } from "../../../src/engine/node/directory/cluster-folder.ts";
import { backup, create, quickRepository } from "../../backup/backups.ts";
import { emptyFolder } from "../../cli/run-cairn.ts";
import { Cluster, killProcesses } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { statusOf } from "../../node/up-bench.ts";

/** The shortest that Patroni allows. */
const TTL_SECONDS = 20;
const WITHIN_MS = 90_000;
const AS_USER =
  process.getuid?.() === 0
    ? ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
    : [];

async function startMember(folder: string, name: string, hosts: readonly string[]) {
  const [api, port] = await findFreePorts(2, []);
  const at = (own?: number) => ({
    listen: `127.0.0.1:${own}`,
    connect_address: `127.0.0.1:${own}`,
  });
  const [path, data] = [join(folder, `${name}.yml`), join(folder, name)];
  const config = {
    scope: "shop",
    name,
    restapi: at(api),
    etcd3: { hosts },
    bootstrap: { dcs: { ttl: TTL_SECONDS, loop_wait: 2, retry_timeout: 9 }, initdb: ["no-sync"] },
    postgresql: {
      ...at(port),
      data_dir: data,
      pgpass: `${data}.pgpass`,
      authentication: { superuser: { username: "postgres" }, replication: { username: "copy" } },
      pg_hba: ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
      parameters: { unix_socket_directories: folder },
    },
  };
  await Bun.write(path, JSON.stringify(config));
  const child = Bun.spawn([...AS_USER, "patroni", path], {
    cwd: folder,
    env: { PATH: process.env["PATH"] },
    stdout: "ignore",
    stderr: Bun.file(`${data}.log`),
  });
  const sql = async (query: string): Promise<string> =>
    (
      await Bun.$`psql -XAtq -h 127.0.0.1 -p ${port} -U postgres -c ${query}`.nothrow().text()
    ).trim();
  return {
    sql,
    ask: (method: string, route: string, body: object) =>
      fetch(`http://127.0.0.1:${api}${route}`, {
        method,
        body: JSON.stringify(body),
        proxy: false,
      }),
    answers: (query: string, wanted: string) =>
      eventually(
        () => sql(query),
        (found) => found === wanted,
        WITHIN_MS,
        () => `${name} does not answer ${query}\n${readFileSync(`${data}.log`, "utf8")}`,
      ),
    log: () => readFileSync(`${data}.log`, "utf8"),
    kill: () =>
      killProcesses(
        child.pid,
        Number.parseInt(readFileSync(join(data, "postmaster.pid"), "utf8"), 10),
      ),
    async [Symbol.asyncDispose]() {
      child.kill("SIGTERM");
      await child.exited;
    },
  };
}

export async function runPatroni(): Promise<string[]> {
  await using live = await new Cluster().open(["--local-users", "postgres"]);
  await live.stopUp();
  await live.startAll();
  await using folder = await emptyFolder();
  chmodSync(folder.path, 0o777);
  const hosts = live.ready.nodes.map(({ etcd }) => new URL(etcd).host);
  const holder = async () => (await live.run("kv", "get", "/service/shop/leader")).stdout;
  const [PRIMARY, ROWS] = ["select not pg_is_in_recovery()", "select count(*) from orders"];

  await using first = await startMember(folder.path, "first", hosts);
  await first.answers(PRIMARY, "t");
  await using second = await startMember(folder.path, "second", hosts);
  await first.sql("create table orders as select generate_series(1, 100) as id");
  await second.answers(ROWS, "100");

  const leader = (await statusOf(live.node(0)))?.paxos.leader ?? "a";
  await live.kill(leader);
  await Bun.sleep(1_500 * TTL_SECONDS);
  deepStrictEqual(
    [await holder(), await first.sql(PRIMARY), await second.sql(PRIMARY)],
    ["first", "t", "f"],
  );
  deepStrictEqual(first.log().match(/demot.*/i), null);

  const killedMs = performance.now();
  await first.kill();
  await second.answers(PRIMARY, "t");
  const seconds = ((performance.now() - killedMs) / 1_000).toFixed(1);
  await second.sql("insert into orders values (101)");
  deepStrictEqual([await holder(), await second.sql(ROWS)], ["second", "101"]);
  await using again = await startMember(folder.path, "third", hosts);
  await again.answers(ROWS, "101");

  const repository = await quickRepository(join(folder.path, "backups"));
  await create(live, repository);
  await eventually(
    () => second.ask("POST", "/switchover", { leader: "second", candidate: "third" }),
    ({ ok }) => ok,
    WITHIN_MS,
  );
  await again.answers(PRIMARY, "t");
  await second.answers(PRIMARY, "f");
  await again.ask("PATCH", "/config", { loop_wait: 1 });
  const loopWait = async () =>
    JSON.parse((await live.run("kv", "get", "/service/shop/config")).stdout).loop_wait;
  const mistake = await loopWait();
  const only = ["--only", "kv:/service/shop/", "--yes", "--cluster", live.bench.data];
  const rolled = await backup(["restore", repository, ...only]);
  deepStrictEqual(rolled.status, 0, rolled.stderr);
  await Bun.sleep(1_000 * TTL_SECONDS);
  deepStrictEqual(
    [
      mistake,
      await loopWait(),
      await holder(),
      await again.sql(PRIMARY),
      await second.sql(PRIMARY),
    ],
    [1, 2, "third", "t", "f"],
  );
  deepStrictEqual(again.log().match(/demot.*/i), null);
  return [
    `the primary kept its lock for ${1.5 * TTL_SECONDS} s after Cairn's leader ${leader} was killed`,
    `the replica took writes ${seconds} s after the primary was killed, with a ttl of ${TTL_SECONDS} s, and a new replica follows it`,
    "after a switchover, a rollback took a setting back, and the primary kept its lock",
  ];
}
