/**
 * `cairn store check`: verifies that every row of every database is present and matches its
 * checksum. Each directory is read in a separate process, because LMDB crashes on some damaged
 * pages, and such a crash is reported as a result.
 */
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { compareBytes } from "../../engine/base/bytes.ts";
import { EngineError, type ErrorCode } from "../../engine/base/errors.ts";
import { selfCommand, selfEnvironment } from "../../engine/node/os/self.ts";
import { localKeys } from "../../engine/store/keys.ts";
import { eachCopy } from "../cli/each-copy.ts";
import { type Context, command } from "../cli/spec.ts";
import { describeKey } from "./key.ts";
import {
  DATABASES,
  mustBeWhole,
  nodeFolders,
  type OpenDatabase,
  readOr,
  rowsOf,
  withDatabases,
} from "./open.ts";

/** Damaged rows that are named; all are counted. */
const DAMAGED_NAMED = 20;
/** Set for the process that reads one folder. */
const JOB = "CAIRN_CHECK_JOB";

/** What that process tells, a line each: which database it reads now, an answer, a note, or why it ended. */
type Told = {
  readonly reads?: string;
  readonly note?: string;
  readonly value?: object;
  readonly text?: string;
  readonly error?: { readonly code: ErrorCode; readonly message: string };
};

export const storeCheck = command({
  name: "store check",
  finishesUnread: true,
  summary: "Verify the checksum of every row in every database",
  args: [
    {
      name: "dir",
      optional: true,
      means:
        "a node's name or directory, or a cluster's directory (default: every node of the cluster)",
    },
  ],
  options: [],
  errors: ["STORE_CORRUPT", "STORE_TRUNCATED", "NOT_FOUND", "UNKNOWN_NODE"],
  examples: ["cairn store check", "cairn store check ./cluster/b --json"],
  async run(ctx) {
    const { dir } = ctx.args;
    if (process.env[JOB] !== undefined && dir !== undefined)
      return checkFolder(dir, (told) => ctx.answer(told, ""));
    await eachCopy(ctx, await nodeFolders(dir, ctx), (each) => checkApart(ctx, each));
  },
});

/** Answers for each database. Returns early where it is told to stop. */
export async function checkApart(
  ctx: Pick<Context, "answer" | "note" | "signal">,
  dir: string,
): Promise<void> {
  const { signal } = ctx;
  const env = { ...selfEnvironment(), [JOB]: "1" };
  const child = Bun.spawn(selfCommand("store", "check", dir, "--json"), {
    stdin: "ignore",
    stdout: "pipe",
    stderr: "ignore",
    env,
    signal,
  });
  let reads = "";
  for await (const line of createInterface({ input: Readable.fromWeb(child.stdout) })) {
    const told = JSON.parse(line) as Told;
    if (told.error !== undefined) throw new EngineError(told.error.code, told.error.message);
    if (told.reads !== undefined) reads = ` ${told.reads}`;
    if (told.note !== undefined) ctx.note(told.note);
    if (told.value !== undefined) await ctx.answer(told.value, told.text ?? "");
  }
  await child.exited;
  if (child.signalCode !== null && !signal.aborted)
    throw new EngineError(
      "STORE_CORRUPT",
      `${dir}${reads}: reading it crashes with ${child.signalCode}, so a page is damaged`,
    );
}

async function checkFolder(dir: string, tell: (told: Told) => Promise<void>): Promise<void> {
  await withDatabases(dir, DATABASES, async (databases) => {
    let damagedCount = 0;
    let first: EngineError | null = null;
    for (const database of databases) {
      const { db } = database;
      await tell({ reads: db });
      const { rows, bytes, damaged, errors } = checkDatabase(database);
      damagedCount += damaged;
      first ??= errors[0] ?? null;
      const value = { ok: damaged === 0, dir, db, rows, bytes };
      if (damaged === 0)
        await tell({
          value,
          text: `${dir} ${db}: ${rows} rows, ${bytes} bytes, every checksum right`,
        });
      else
        await tell({
          value: { ...value, damaged, errors: errors.map(({ message }) => message) },
          text: damageText(dir, db, { rows, damaged, errors }),
        });
    }
    const local = databases.find(({ db }) => db === "local");
    if (local?.snapshot.peek(localKeys.synchronizing()) !== undefined)
      await tell({
        note: `${dir}: a store sync is unfinished, so \`replicated\` is incomplete`,
      });
    mustBeWhole(dir, databases);
    if (first !== null)
      throw damagedCount === 1
        ? first
        : new EngineError(
            "STORE_CORRUPT",
            `${dir}: ${damagedCount} rows are damaged, the first: ${first.message}`,
          );
  });
}

type Checked = {
  readonly rows: number;
  readonly damaged: number /** The first of them. */;
  readonly errors: readonly EngineError[];
};

function damageText(dir: string, db: string, { rows, damaged, errors }: Checked): string {
  const more = damaged > errors.length ? [`  and ${damaged - errors.length} more`] : [];
  return [
    `${dir} ${db}: ${damaged} of ${rows} rows damaged`,
    ...errors.map(({ message }) => `  ${message}`),
    ...more,
  ].join("\n");
}

/**
 * Rows can also be lost whole: keys must ascend, and be as many as the database says. Each row's checksum is looked at by the
 * read. And each is looked up by its key: a damaged page above it may lead elsewhere.
 */
function checkDatabase(database: OpenDatabase): Checked & { readonly bytes: number } {
  const { db, file, snapshot } = database;
  let last: Uint8Array = new Uint8Array(0);
  let rows = 0;
  let bytes = 0;
  let damaged = 0;
  const errors: EngineError[] = [];
  const damage = (error: EngineError): void => {
    if (++damaged <= DAMAGED_NAMED) errors.push(error);
  };
  const onDamaged = (error: EngineError): void => {
    rows++;
    damage(error);
  };
  for (const [key, value] of rowsOf(database, {}, { onDamaged })) {
    if (compareBytes(last, key) >= 0)
      throw new EngineError(
        "STORE_CORRUPT",
        `${file}: key ${describeKey(db, key)} of ${db} is out of order, after ${describeKey(db, last)}`,
      );
    last = key;
    rows++;
    bytes += key.length + value.length;
    if (readOr(file, () => snapshot.peek(key)) === undefined)
      damage(
        new EngineError(
          "STORE_CORRUPT",
          `${file}: key ${describeKey(db, key)} of ${db} is found by a scan but not by a lookup`,
        ),
      );
  }
  const count = readOr(file, database.keyCount);
  if (count !== rows && database.isUnchanged())
    throw new EngineError(
      "STORE_CORRUPT",
      `${file}: only ${rows} rows of ${db} are readable, out of ${count}`,
    );
  return { rows, bytes, damaged, errors };
}
