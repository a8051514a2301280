/**
 * In a lab: how much of a long link an upload, a refill, a resync and a store sync use, and what one
 * node behind a thin link costs an upload. It prints figures, and fails only if a transfer does.
 */
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { awaitThat, lab, must, say, variable } from "./lab.ts";

const MIB = 2 ** 20;
const DATA_BYTES = 256 * MIB;
const VALUE_BYTES = 64 * 1_024;
const PUTS_AT_ONCE = 4;
const LONG = { rttMs: 80, mbit: 200 };
const THIN = { mbit: 10 };
const UPLOAD_COUNT = 3;
const DATA_FILE = "data";

/** Uploads the data through a, and returns the time that this took. */
async function upload(): Promise<number> {
  const user = `${variable("AWS_ACCESS_KEY_ID")}:${variable("AWS_SECRET_ACCESS_KEY")}`;
  const startMs = performance.now();
  await must(
    ...["curl", "-fsS", "--cacert", variable("CAIRN_CA"), "--user", user],
    ...["--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"],
    ...["-T", DATA_FILE, `https://${lab.address("a", "s3")}/long/object`],
  );
  return performance.now() - startMs;
}

function report(work: string, ms: number, sentBytes: number): void {
  const percent = (100 * DATA_BYTES * 8) / (ms * 1_000 * LONG.mbit);
  const sent = `${(sentBytes / DATA_BYTES).toFixed(2)} times its size was sent to c`;
  say(`${work}: ${percent.toFixed(0)} % of the link (${(ms / 1_000).toFixed(1)} s; ${sent})`);
}

async function measureUpload(): Promise<void> {
  await lab.link("all", "all", LONG);
  const before = await lab.sentBytes("a", "c");
  report("a large PUT", await upload(), (await lab.sentBytes("a", "c")) - before);
}

/** Node c misses what `write` stores. The time runs from the last poll before data flows, until `isDone`. */
async function measureReturn(
  work: string,
  write: () => Promise<unknown>,
  isDone: () => Promise<boolean>,
): Promise<void> {
  await lab.stop("c");
  await write();
  await lab.link("all", "all", LONG);
  const before = await lab.sentBytes("all", "c");
  const sent = async (): Promise<number> => (await lab.sentBytes("all", "c")) - before;
  await lab.start("c");
  let startMs = performance.now();
  await awaitThat(`the start of ${work}`, async () => {
    if ((await sent()) >= MIB / 4) return true;
    startMs = performance.now();
    return false;
  });
  await awaitThat(`the end of ${work}`, () => isDone().catch(() => false));
  report(work, performance.now() - startMs, await sent());
}

async function measureResync(): Promise<void> {
  await must("cairn", "volume", "create", "long", "--size", String(DATA_BYTES));
  const url = `nbds://${lab.address("a", "nbd")}/long?tls-certificates=${process.cwd()}/trust`;
  const isClean = async (): Promise<boolean> => {
    const status = (await (await lab.admin("a", "/volumes/long")).json()) as { state: string };
    return status.state === "ok";
  };
  await measureReturn("a resync", () => must("nbdcopy", "--flush", DATA_FILE, url), isClean);
}

/** The small puts make the others trim the large versions, so that the store holds each value once. */
async function fillStore(): Promise<void> {
  const leader = await lab.leader(["a", "b"]);
  async function put(key: string, bytes: number): Promise<void> {
    await awaitThat("a put", async () => {
      const answer = await lab.admin(leader, `/kv/${key}`, {
        method: "PUT",
        body: randomBytes(bytes),
      });
      await answer.text();
      return answer.ok;
    });
  }
  for (let at = 0; at < DATA_BYTES / VALUE_BYTES; at += PUTS_AT_ONCE)
    await Promise.all(
      Array.from({ length: PUTS_AT_ONCE }, (_, more) => put(`k${at + more}`, VALUE_BYTES)),
    );
  const { last } = (await awaitThat("a status", () => lab.status(leader))).paxos;
  await awaitThat("a trim", async () => {
    for (let count = 0; count < 100; count++) await put("filler", 1);
    return ((await lab.status(leader))?.paxos.first ?? 0) > last;
  });
}

async function measureThinNode(): Promise<void> {
  async function medianMs(): Promise<number> {
    const times: number[] = [];
    for (let count = 0; count < UPLOAD_COUNT; count++) times.push(await upload());
    return times.sort((a, b) => a - b)[Math.floor(UPLOAD_COUNT / 2)]!;
  }
  const fastMs = await medianMs();
  await lab.link("c", "all", THIN);
  const thinMs = await medianMs();
  say(
    `an upload with one node behind ${THIN.mbit} Mbit/s, against none: ${(thinMs / fastMs).toFixed(2)} times as long (${thinMs.toFixed(0)} and ${fastMs.toFixed(0)} ms)`,
  );
}

const hasMarked = (mark: string) => async (): Promise<boolean> =>
  (await lab.marks(["c"], mark)) > 0;

const MEASUREMENTS: Record<string, () => Promise<void>> = {
  put: measureUpload,
  refill: () => measureReturn("a refill", upload, hasMarked("table.copied")),
  resync: measureResync,
  sync: () => measureReturn("a store sync", fillStore, hasMarked("sync.verified")),
  thin: measureThinNode,
};

const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(MEASUREMENTS);
writeFileSync(DATA_FILE, randomBytes(DATA_BYTES));
await must("cairn", "s3", "bucket", "create", "long");
say(`each moves ${DATA_BYTES / MIB} MiB; a link has ${LONG.rttMs} ms and ${LONG.mbit} Mbit/s`);
for (const name of names) {
  const measure = MEASUREMENTS[name];
  if (measure === undefined)
    throw new Error(`choose among ${Object.keys(MEASUREMENTS).join(", ")}`);
  await lab.link("all", "all", {});
  await lab.healthy();
  await measure();
}
