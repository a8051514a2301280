/**
 * The campaign `volume-postgres`: PostgreSQL on ext4 on a volume, through nbdfuse and a loop device,
 * commits rows while the owner is stopped, killed and paused. It needs root and the user `postgres`.
 */

import { chmod, mkdir, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { SQL } from "bun";
import { eventually } from "../cluster/eventually.ts";
import { exportAsFile, mount } from "./ext4-run.ts";
import { MIB } from "./raw-nbd.ts";
import { tool, VolumeCluster } from "./volume-cluster.ts";

const SIGNALS = ["SIGTERM", "SIGKILL", "SIGSTOP"] as const;
const [CLIENTS, ROWS_BETWEEN] = [4, 200];

/** Throws if a commit fails, a committed row is gone, or a checksum or the file system is damaged. */
export async function runPostgres(rounds: number): Promise<string[]> {
  await using cluster = await VolumeCluster.open();
  await using cleanUp = new AsyncDisposableStack();
  const dir = await mkdtemp(join(tmpdir(), "cairn-postgres-"));
  cleanUp.defer(() => rm(dir, { recursive: true }));
  await chmod(dir, 0o777);
  const [bin, data] = [(await tool("pg_config", "--bindir")).trim(), join(dir, "mnt/data")];
  const postgres = (program: string, ...words: string[]): Promise<string> =>
    tool("runuser", "-u", "postgres", "--", join(bin, program), ...words);
  /** It ends as in a crash, so the next start replays the write-ahead log from the volume. */
  const start = async (undo: AsyncDisposableStack): Promise<SQL> => {
    const options = `-c listen_addresses='' -k ${dir} -c checkpoint_timeout=30s`;
    await postgres("pg_ctl", "start", "-w", "-D", data, "-l", join(dir, "log"), "-o", options);
    undo.defer(async () => void (await postgres("pg_ctl", "stop", "-m", "immediate", "-D", data)));
    const sql = new SQL({ path: join(dir, ".s.PGSQL.5432"), username: "postgres", max: CLIENTS });
    undo.defer(() => sql.close());
    return sql;
  };
  await cluster.create("db", 512 * MIB, "abc");
  const committed: number[] = [];
  {
    await using undo = new AsyncDisposableStack();
    const file = await exportAsFile(undo, join(dir, "first"), cluster.uri("c", "db"));
    await tool("mkfs.ext4", "-q", "-F", file);
    await mount(undo, file, join(dir, "mnt"));
    await mkdir(data);
    await tool("chown", "postgres", data);
    await postgres("initdb", "--data-checksums", "-A", "trust", "-D", data);
    const sql = await start(undo);
    await sql`create table rows (id int primary key, body text)`;
    let [lastId, isStopped, failure]: [number, boolean, unknown] = [0, false, null];
    const writing = Array.from({ length: CLIENTS }, async () => {
      while (!isStopped) {
        const id = ++lastId;
        await sql`insert into rows values (${id}, repeat(md5(${String(id)}), 30))`;
        committed.push(id);
      }
    }).map((client) =>
      client.catch((error: unknown) => {
        failure ??= error;
      }),
    );
    const advance = async (): Promise<void> => {
      const goal = committed.length + ROWS_BETWEEN;
      await eventually(() => committed.length >= goal || failure !== null, Boolean, 120_000);
      if (failure !== null) throw failure;
    };
    try {
      for (let at = 0; at < rounds * SIGNALS.length; at++) {
        await advance();
        await cluster.signal(await cluster.moveOwnerAway("db", "c"), SIGNALS[at % SIGNALS.length]!);
        await advance();
        await cluster.startAll();
      }
    } finally {
      isStopped = true;
      await Promise.all(writing);
    }
  }
  await using undo = new AsyncDisposableStack();
  const file = await exportAsFile(undo, join(dir, "second"), cluster.uri("a", "db"));
  await tool("e2fsck", "-fn", file);
  await mount(undo, file, join(dir, "mnt"));
  const sql = await start(undo);
  const rows: { id: number }[] =
    await sql`select id from rows where body = repeat(md5(id::text), 30)`;
  const missing = new Set(committed).difference(new Set(rows.map(({ id }) => id)));
  if (missing.size > 0) throw new Error(`${missing.size} of ${committed.length} rows are gone`);
  return [
    `all ${committed.length} committed rows are there after ${rounds} stops, kills and pauses each of the owner`,
    "no commit failed, and e2fsck -fn is clean",
  ];
}
