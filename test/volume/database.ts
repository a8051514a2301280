/**
 * PostgreSQL on ext4 on an NBD export, through nbdfuse and a loop device, with clients that commit rows
 * all the time. It needs root and the user `postgres`.
 */
import { chmodSync, mkdtempSync } from "node:fs";
import { mkdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { SQL } from "bun";
import { eventually } from "../cluster/eventually.ts";
import { exportAsFile, mount } from "./ext4-run.ts";
import { tool } from "./volume-cluster.ts";

const [CLIENTS, ROWS_BETWEEN] = [4, 200];

async function postgres(program: string, ...words: string[]): Promise<void> {
  const bin = (await tool("pg_config", "--bindir")).trim();
  await tool("runuser", "-u", "postgres", "--", join(bin, program), ...words);
}

export class Database {
  readonly committed: number[] = [];
  longestCommitMs = 0;
  private readonly dir = mkdtempSync(join(tmpdir(), "cairn-postgres-"));
  private readonly data = join(this.dir, "mnt/data");
  private readonly running = new AsyncDisposableStack();
  private failure: unknown = null;

  /** Formats the export, and starts the clients. Each waits for `pauseMs` after a commit. */
  async create(uri: string, pauseMs = 0): Promise<void> {
    const { dir, data, running } = this;
    chmodSync(dir, 0o777);
    const file = await exportAsFile(running, join(dir, "first"), uri);
    await tool("mkfs.ext4", "-q", "-F", file);
    await mount(running, file, join(dir, "mnt"));
    await mkdir(data);
    await tool("chown", "postgres", data);
    await postgres("initdb", "--data-checksums", "-A", "trust", "-D", data);
    const sql = await this.start(running);
    await sql`create table rows (id int primary key, body text)`;
    let lastId = 0;
    const writing = Array.from({ length: CLIENTS }, async () => {
      while (!running.disposed) {
        const [id, startMs] = [++lastId, performance.now()];
        await sql`insert into rows values (${id}, repeat(md5(${String(id)}), 30))`;
        this.committed.push(id);
        this.longestCommitMs = Math.max(this.longestCommitMs, performance.now() - startMs);
        await Bun.sleep(pauseMs);
      }
    }).map((client) =>
      client.catch((error: unknown) => {
        this.failure ??= error;
      }),
    );
    running.defer(async () => void (await Promise.all(writing)));
  }

  /** Waits for further commits, and throws if one has failed. */
  async advance(): Promise<void> {
    const { committed } = this;
    const goal = committed.length + ROWS_BETWEEN;
    await eventually(() => committed.length >= goal || this.failure !== null, Boolean, 120_000);
    if (this.failure !== null) throw this.failure;
  }

  /** Stops the clients and the server, and unmounts. Throws if either has seen an error. */
  async stop(): Promise<void> {
    await this.running.disposeAsync();
    if (this.failure !== null) throw this.failure;
    const log = await Bun.file(join(this.dir, "log")).text();
    if (/ERROR|PANIC|could not/.test(log)) throw new Error(log);
  }

  /** Throws if a committed row is gone, or a checksum or the file system is damaged. */
  async check(uri: string): Promise<void> {
    const { dir, committed } = this;
    await using undo = new AsyncDisposableStack();
    const file = await exportAsFile(undo, join(dir, "second"), uri);
    await tool("e2fsck", "-fn", file);
    await mount(undo, file, join(dir, "mnt"));
    const sql = await this.start(undo);
    const rows: { id: number }[] =
      await sql`select id from rows where body = repeat(md5(id::text), 30)`;
    const missing = new Set(committed).difference(new Set(rows.map(({ id }) => id)));
    if (missing.size > 0) throw new Error(`${missing.size} of ${committed.length} rows are gone`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.running.disposeAsync();
    await rm(this.dir, { recursive: true });
  }

  /** It ends as in a crash, so the next start replays the write-ahead log from the volume. */
  private async start(undo: AsyncDisposableStack): Promise<SQL> {
    const { dir, data } = this;
    const options = `-c listen_addresses='' -k ${dir} -c checkpoint_timeout=30s`;
    await postgres("pg_ctl", "start", "-w", "-D", data, "-l", join(dir, "log"), "-o", options);
    undo.defer(() => postgres("pg_ctl", "stop", "-m", "immediate", "-D", data));
    const sql = new SQL({ path: join(dir, ".s.PGSQL.5432"), username: "postgres", max: CLIENTS });
    undo.defer(() => sql.close());
    return sql;
  }
}
