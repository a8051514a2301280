/** A node in a cgroup of 512 MiB, with default settings, under crowds of uploads and slow downloads. It needs root. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync } from "node:fs";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { MemoryGroup } from "../cluster/memory-group.ts";
import { joined, type Request } from "../requests/http-client.ts";
import { Rng } from "../requests/rng.ts";
import { signed } from "../requests/s3-signing.ts";
import { type Interruption, type Transferred, transfer } from "./crowd.ts";

setDefaultTimeout(300_000);
const MIB = 2 ** 20;
const descriptors = Number(
  /open files\s+\d+\s+(\d+)/.exec(readFileSync("/proc/self/limits", "utf8"))?.[1],
);
/** A little below the connections that a node admits, which leaves room for the requests beside them. */
const CROWD = Math.min(4_096, descriptors / 8) - 100;
const live = new Cluster();
const object = new Rng(1).bytes(8 * MIB);
const group = new MemoryGroup(512 * MIB);

const send = (request: Request, stop?: Interruption | null, wanted?: Buffer) => {
  const url = new URL(live.node(0).s3);
  return transfer(url, signed({ ...live.s3Key, url }, request, "unsigned payload"), stop, wanted);
};
const put = (key: unknown, bytes: number, stop?: Interruption) =>
  send({ method: "PUT", path: `/crowd/${key}`, body: object.subarray(0, bytes) }, stop);
const get = (stop?: Interruption) => send({ method: "GET", path: "/crowd/object" }, stop, object);

beforeAll(async () => {
  await live.open(["--nodes", "1"]);
  await live.stopUp();
  live.launch(0, group.around(live.bench.program));
  await live.serves(0);
  await send({ method: "PUT", path: "/crowd" });
  await put("object", object.length);
});
afterAll(async () => {
  await live[Symbol.asyncDispose]();
  group.remove();
});

/** Starts a crowd in steps that the port's queue of connections holds. Returns its answers, and prints them. */
async function crowd(name: string, count: number, one: (at: number) => Promise<Transferred>) {
  const status = `/proc/${await live.pidOf(0)}/status`;
  let peakMib = 0;
  const watch = setInterval(() => {
    const kib = Number(/RssAnon:\s*(\d+)/.exec(readFileSync(status, "utf8"))?.[1]);
    peakMib = Math.max(peakMib, Math.round(kib / 1_024));
  }, 20);
  const open: Promise<Transferred>[] = [];
  while (open.length < count) if (open.push(one(open.length)) % 100 === 0) await Bun.sleep(50);
  const results = await Promise.all(open).finally(() => clearInterval(watch));
  const counts = Object.entries(Object.groupBy(results, (result) => result.status));
  const answers = counts.map(([answer, all]) => `${all?.length} × ${answer}`).join(", ");
  console.log(`note: ${name}: ${answers}; at most ${peakMib} MiB of anonymous memory`);
  expect(live.isRunning(0)).toBe(true);
  return results;
}

/** Every client of a crowd stops at `at`. They go on once all have got there and `beside` has ended. */
function standstill(count: number, at: number, beside: () => Promise<void>): Interruption {
  const all = Promise.withResolvers<void>();
  const over = all.promise.then(beside).then(() => true);
  let stoppedCount = 0;
  const goesOn = (): Promise<boolean> => {
    if (++stoppedCount === count) all.resolve();
    return over;
  };
  return { at, goesOn };
}

function expectStoredOrToldToRetry(results: readonly Transferred[]): void {
  const others = results.filter(({ status }) => status !== 200);
  expect(others.filter(({ text }) => !/<Code>(SlowDown|RequestTimeout)</.test(text))).toEqual([]);
  expect(others.length).toBeLessThan(results.length);
}

test.each([10, 100])("%d uploads at once are all stored", async (count) => {
  const results = await crowd(`${count} uploads of 8 MiB`, count, (at) => put(at, 8 * MIB));
  expect(results.filter(({ status }) => status !== 200)).toEqual([]);
});

test("each upload of a crowd is stored or told to retry", async () => {
  expectStoredOrToldToRetry(await crowd("uploads of 1 MiB", CROWD, (at) => put(at, MIB)));
});

test("each form of a crowd is stored or told to retry", async () => {
  const policy = {
    Effect: "Allow",
    Principal: "*",
    Action: "s3:PutObject",
    Resource: "arn:aws:s3:::crowd/form",
  };
  const document = Buffer.from(JSON.stringify({ Version: "2012-10-17", Statement: [policy] }));
  expect((await send({ method: "PUT", path: "/crowd?policy", body: document })).status).toBe(204);
  const field = (name: string) =>
    `--edge\r\ncontent-disposition: form-data; name="${name}"\r\n\r\n`;
  const fields = [field("key"), "form\r\n", field("success_action_status"), "200\r\n"];
  const body = joined(...fields, field("file"), object.subarray(0, 2 * MIB), "\r\n--edge--\r\n");
  const headers = { "content-type": "multipart/form-data; boundary=edge" };
  const post = () =>
    transfer(new URL(live.node(0).s3), { method: "POST", path: "/crowd", headers, body });
  expectStoredOrToldToRetry(await crowd("forms of 2 MiB", 1_000, post));
});

test("a crowd of stalled uploads holds up no other request", async () => {
  const stop = standstill(CROWD, 300_000, async () => {
    expect((await put("small", 9_000)).status).toBe(200);
    expect(await get()).toMatchObject({ isRight: true, bytes: object.length });
    await eventually(
      () => put("large", 2 * MIB),
      ({ status }) => status === 200,
      60_000,
    );
  });
  expectStoredOrToldToRetry(await crowd("stalled uploads", CROWD, (at) => put(at, MIB, stop)));
});

test("a crowd of stalled downloads holds up no other request, and each ends whole", async () => {
  const stop = standstill(CROWD, 1, async () => {
    expect((await put("large", 2 * MIB)).status).toBe(200);
    expect(await get()).toMatchObject({ isRight: true, bytes: object.length });
  });
  const results = await crowd("stalled downloads", CROWD, () => get(stop));
  expect(results.filter(({ isRight, bytes }) => !isRight || bytes < object.length)).toEqual([]);
});
