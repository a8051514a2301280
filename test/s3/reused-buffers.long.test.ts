/**
 * A reused buffer never shows one client's bytes to another. On a real node with the smallest budget,
 * seeded clients cut, stall and spoil their transfers beside each other, and check every byte.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { appendFileSync } from "node:fs";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { joined, type Request } from "../requests/http-client.ts";
import { KIB, Rng } from "../requests/rng.ts";
import { type Signature, signed } from "../requests/s3-signing.ts";
import { md5 } from "./cluster.ts";
import { type Interruption, type Transferred, transfer } from "./crowd.ts";

const MIB = KIB * KIB;
const SEEDS = [1, 2];
const ENCRYPTED = { "x-amz-server-side-encryption": "AES256" };
const live = new Cluster();
/** Objects that are larger than a socket's buffers, so that their downloads can stall. */
const large = new Map<string, Buffer>();

const send = (request: Request, stop?: Interruption | null, wanted?: Buffer) => {
  const url = new URL(live.node(0).s3);
  return transfer(url, signed({ ...live.s3Key, url }, request), stop, wanted);
};

/** Repeats a request that is told to slow down, as every client does. */
const patiently = (attempt: () => Promise<Transferred>) =>
  eventually(attempt, ({ text }) => !text.includes("<Code>SlowDown<"), 120_000);

beforeAll(async () => {
  await live.open(["--nodes", "1"]);
  await live.stopUp();
  appendFileSync(live.path(0, "config.toml"), '\n[s3]\ntransitBytes = "16M"\n');
  await live.start(0);
  const rng = new Rng(0);
  await send({ method: "PUT", path: "/reuse" });
  for (const [name, headers] of Object.entries({ plain: {}, sealed: ENCRYPTED })) {
    const path = `/reuse/${name}`;
    const parts = [rng.bytes(5 * MIB + 7), rng.bytes(2 * MIB + 1)];
    const begun = await send({ method: "POST", path: `${path}?uploads`, headers });
    const upload = `${path}?uploadId=${/<UploadId>(\w+)/.exec(begun.text)?.[1]}`;
    let list = "";
    for (const [at, body] of parts.entries()) {
      await send({ method: "PUT", path: `${upload}&partNumber=${at + 1}`, body });
      list += `<Part><PartNumber>${at + 1}</PartNumber><ETag>${md5(body)}</ETag></Part>`;
    }
    const body = Buffer.from(`<CompleteMultipartUpload>${list}</CompleteMultipartUpload>`);
    expect((await send({ method: "POST", path: upload, body })).text).toContain("<ETag>");
    large.set(path, Buffer.concat(parts));
  }
}, 120_000);
afterAll(() => live[Symbol.asyncDispose]());

function interruptionOf(rng: Rng, bytes: number): Interruption & { isCut: boolean } {
  const [at, pauseMs, isCut] = [rng.below(bytes), rng.pick([0, 80, 400]), rng.below(3) === 0];
  return { at, isCut, goesOn: () => Bun.sleep(pauseMs).then(() => !isCut) };
}

async function download(rng: Rng, path: string, object: Buffer): Promise<void> {
  const from = rng.pick([0, rng.below(object.length / 4)]);
  const wanted = object.subarray(from);
  const stop = interruptionOf(rng, wanted.length / 8);
  const got = await send(
    { method: "GET", path, headers: { range: `bytes=${from}-` } },
    stop,
    wanted,
  );
  expect({ path, ...got }).toMatchObject({ path, status: 206, isRight: true });
  if (!stop.isCut) expect(got.bytes).toBe(wanted.length);
}

/** Frames a request's body in HTTP chunks, of which long and short ones arrive together. */
function inChunks(rng: Rng, request: Request): Request {
  const parts: (string | Buffer)[] = [];
  for (let rest = request.body!; rest.length > 0;) {
    const chunk = rest.subarray(0, rng.pick([2, 20 * KIB, 70 * KIB]));
    parts.push(`${chunk.length.toString(16)}\r\n`, chunk, "\r\n");
    rest = rest.subarray(chunk.length);
  }
  const headers = { ...request.headers, "transfer-encoding": "chunked" };
  return { ...request, headers, body: joined(...parts, "0\r\n\r\n") };
}

async function upload(rng: Rng, path: string): Promise<void> {
  const data = rng.bytes(1 + rng.sizeAround([64 * KIB, 256 * KIB, 512 * KIB, MIB]));
  const how = rng.pick<Signature>(["hashed", "signed chunks", "unsigned chunks and trailer"]);
  const isSpoilt = rng.below(5) === 0;
  const headers = {
    ...rng.pick([{}, ENCRYPTED]),
    "content-md5": Bun.MD5.hash(isSpoilt ? "other" : data, "base64"),
  };
  const url = new URL(live.node(0).s3);
  const request = signed(
    { ...live.s3Key, url },
    { method: "PUT", path, headers, body: data },
    how,
    rng,
  );
  const stop = interruptionOf(rng, data.length);
  const framed = rng.below(2) === 0 ? request : inChunks(rng, request);
  const { status } = await patiently(() => transfer(url, framed, stop));
  expect(status).toBe(stop.isCut ? 0 : isSpoilt ? 400 : 200);
  if (status !== 200) return expect((await send({ method: "GET", path })).status).toBe(404);
  const copy = { ...rng.pick([{}, ENCRYPTED]), "x-amz-copy-source": path };
  expect((await send({ method: "PUT", path: `${path}-copy`, headers: copy })).text).toContain(
    "<ETag>",
  );
  await download(rng, rng.pick([path, `${path}-copy`]), data);
}

test.each(SEEDS)(
  "with seed %d, every byte that 24 clients get is their own object's, and the node ends with nothing held",
  async (seed) => {
    const client = async (number: number): Promise<void> => {
      const rng = new Rng(1_000 * seed + number);
      for (let step = 0; step < 6; step++)
        if (number % 2 === 0) await download(rng, ...rng.pick([...large]));
        else for (const half of "ab") await upload(rng, `/reuse/${seed}-${number}-${step}${half}`);
    };
    await Promise.all(Array.from({ length: 24 }, (_, number) => client(number)));
    const metrics = async () => (await fetch(`${live.admin(0)}/metrics`)).text();
    await eventually(metrics, (text) =>
      ["cairn_s3_transfers", "cairn_s3_transfers_waiting", "cairn_s3_backlog_bytes"].every((name) =>
        text.includes(`\n${name} 0\n`),
      ),
    );
    expect(live.output(0)).not.toContain("S3: ");
  },
  300_000,
);
