/**
 * A history of concurrent S3 clients on three real nodes, through kills and pauses, judged by
 * Porcupine. Garbage is collected meanwhile, so a shared chunk that went too early would be missed.
 */
import { beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { liveCluster } from "../cluster/cluster.ts";
import { statusOf } from "../node/up-bench.ts";
import { s3Json, sdkAt, signRaw, type Unsigned } from "../s3/cluster.ts";

const live = liveCluster(60_000);
/** Few, so that clients meet; enough that unknown outcomes, which the judge must try everywhere, spread. */
const PAIRS = 4;
const CLIENTS = 6;
const FAULTS = 8;
const OPERATIONS_MIN = 3_000;
/** Longer than two leases. */
const PAUSE_MS = 2_500;
const ASK_MS = 15_000;
const OPS = [
  "get",
  "get",
  "get",
  "get-tags",
  "put",
  "create",
  "multipart",
  "delete",
  "tag",
  "copy",
  "copy",
] as const;
const WORD_BYTES = 8;

type Op = (typeof OPS)[number];
type Line = {
  readonly op: Op;
  readonly pair: number;
  readonly key: number;
  readonly from: number;
  body?: string;
  meta?: string;
  tags?: string;
  refused?: boolean;
  call: number;
  return: number | null;
};
type Answer = { readonly status: number; readonly headers: Headers; readonly text: string };

const nowNs = (): number => Math.round(performance.now() * 1e6);
const pick = (count: number): number => Math.floor(Math.random() * count);
const fieldOf = ({ text }: Answer, name: string): string =>
  new RegExp(`<${name}>([^<]*)`).exec(text)?.[1] ?? "";
/** Every fifth body has two blocks. */
const bodyOf = (word: string): string => word.repeat(Number(word) % 5 === 0 ? 40_000 : 3);
const judgePath = (): string => join(live.bench.folder, "s3linearizable");

beforeAll(async () => {
  const go = Bun.spawn(["go", "build", "-o", judgePath(), "./cmd/s3linearizable"], {
    cwd: import.meta.dir,
    stderr: "inherit",
  });
  expect(await go.exited).toBe(0);
}, 300_000);

async function judge(history: readonly object[]): Promise<string> {
  const stdin = new Blob([history.map((line) => `${JSON.stringify(line)}\n`).join("")]);
  const child = Bun.spawn([judgePath()], { stdin, stderr: "pipe" });
  return (await Promise.all([child.stdout.text(), child.stderr.text()])).join("");
}

/** `undone`: it certainly had no effect. */
async function ask(request: Unsigned): Promise<Answer | "undone" | "unknown"> {
  const { s3 } = live.node(pick(3));
  const { method, path, headers, body } = signRaw(s3, live.ready.s3, request);
  try {
    const init = { method, headers, signal: AbortSignal.timeout(ASK_MS), keepalive: false };
    const response = await fetch(
      `${s3}${path}`,
      body === "" ? init : { ...init, body: String(body) },
    );
    const answer = {
      status: response.status,
      headers: response.headers,
      text: await response.text(),
    };
    if (answer.status !== 503) return answer;
    return answer.headers.has("x-cairn-outcome") ? "unknown" : "undone";
  } catch (error) {
    return (error as { code?: string }).code === "ConnectionRefused" ? "undone" : "unknown";
  }
}

/** The request of an operation that writes `word`. Null if an earlier step of an upload failed. */
async function requestOf({ op, pair, key, from }: Line, word: string): Promise<Unsigned | null> {
  const path = `/history/${pair}-${key}`;
  // A copy shares its data if both sides are encrypted or neither is, and rewrites it otherwise.
  const sealed = pick(3) === 0 ? { "x-amz-server-side-encryption": "AES256" } : {};
  const named = { "x-amz-meta-word": word, ...sealed };
  const headers = { ...named, "x-amz-tagging": `word=${word}` };
  switch (op) {
    case "get":
      return { method: "GET", path };
    case "get-tags":
      return { method: "GET", path: `${path}?tagging` };
    case "put":
      return { method: "PUT", path, headers, body: bodyOf(word) };
    case "create":
      return {
        method: "PUT",
        path,
        headers: { ...headers, "if-none-match": "*" },
        body: bodyOf(word),
      };
    case "delete":
      return { method: "DELETE", path };
    case "tag": {
      const body = `<Tagging><TagSet><Tag><Key>word</Key><Value>${word}</Value></Tag></TagSet></Tagging>`;
      return { method: "PUT", path: `${path}?tagging`, body };
    }
    case "copy": {
      const source = {
        "x-amz-copy-source": `history/${pair}-${from}`,
        "x-amz-metadata-directive": "REPLACE",
      };
      return { method: "PUT", path, headers: { ...named, ...source } };
    }
    case "multipart": {
      const begun = await ask({ method: "POST", path: `${path}?uploads`, headers });
      if (typeof begun === "string") return null;
      const upload = `${path}?uploadId=${fieldOf(begun, "UploadId")}`;
      const part = await ask({ method: "PUT", path: `${upload}&partNumber=1`, body: bodyOf(word) });
      if (typeof part === "string") return null;
      const body = `<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>${part.headers.get("etag")}</ETag></Part></CompleteMultipartUpload>`;
      return { method: "POST", path: upload, body };
    }
  }
}

let wordCount = 0;

/** Null if the operation tells nothing. */
async function operate(op: Op, pair: number, key: number): Promise<Line | null> {
  const word = String(++wordCount).padStart(WORD_BYTES, "0");
  const line: Line = { op, pair, key, from: pick(2), call: 0, return: null };
  const request = await requestOf(line, word);
  if (request === null) return null;
  line.call = nowNs();
  const answer = await ask(request);
  const isRead = request.method === "GET";
  if (!isRead) Object.assign(line, { body: word, meta: word, tags: word });
  if (typeof answer === "string") return isRead || answer === "undone" ? null : line;
  // The data of a version that was replaced during the request may be collected already.
  if (answer.text.includes("CHUNK_UNREADABLE") && (op === "get" || op === "copy")) return null;
  line.return = nowNs();
  line.refused = answer.status >= 300;
  if (line.refused)
    expect(fieldOf(answer, "Code")).toBe(op === "create" ? "PreconditionFailed" : "NoSuchKey");
  else if (op === "get-tags") line.tags = fieldOf(answer, "Value");
  else if (op === "get") {
    line.body = answer.text.slice(0, WORD_BYTES);
    line.meta = answer.headers.get("x-amz-meta-word") ?? "";
    expect(answer.text === bodyOf(line.body)).toBe(true);
  }
  return line;
}

test("the judge refuses a history in which a copy onto itself undoes a PUT", async () => {
  const history = [
    { op: "put", body: "old", call: 0, return: 1 },
    { op: "copy", meta: "changed", call: 2, return: 5 },
    { op: "put", body: "new", call: 3, return: 4 },
  ];
  const read = (body: string) => [
    ...history,
    { op: "get", body, meta: "changed", call: 6, return: 7 },
  ];
  expect(await judge(read("new"))).toContain('"linearizable":true');
  expect(await judge(read("old"))).toContain("have no order");
});

test("PUT, GET, DELETE, copies, tags and multipart uploads are linearizable through kills and pauses", async () => {
  await sdkAt(live, 0).createBucket({ Bucket: "history" });
  const history: Line[] = [];
  let isOver = false;
  const clients = Promise.all(
    Array.from({ length: CLIENTS }, async () => {
      while (!isOver || history.length < OPERATIONS_MIN) {
        const line = await operate(OPS[pick(OPS.length)]!, pick(PAIRS), pick(2));
        if (line === null) await Bun.sleep(20);
        else history.push(line);
      }
    }),
  );
  const faults = (async () => {
    for (let round = 0; round < FAULTS; round++) {
      // Each kind of fault meets the leader in half of its rounds.
      const leader = (await statusOf(live.node(0)))?.paxos.leader;
      const master = Math.max(
        0,
        live.ready.nodes.findIndex(({ id }) => id === leader),
      );
      const at = round % 4 < 2 ? master : (master + 1 + pick(2)) % 3;
      if (round % 2 === 0) {
        await live.kill(at);
        live.launch(at);
      } else {
        const { pid } = (await statusOf(live.node(at)))!;
        process.kill(pid, "SIGSTOP");
        await Bun.sleep(PAUSE_MS);
        process.kill(pid, "SIGCONT");
      }
      for (const each of [0, 1, 2]) await live.serves(each);
      // It may fail during an election. The next round collects then.
      await live.bench.run("s3", "gc", "--grace", "0", "--yes", "--cluster", live.bench.data);
    }
  })().finally(() => {
    isOver = true;
  });
  await Promise.all([clients, faults]);
  await s3Json(live, "gc", "--grace", "0", "--yes");
  for (let at = 0; at < 2 * PAIRS; at++) {
    const last = await operate("get", at >> 1, at & 1);
    expect(last).not.toBeNull();
    history.push(last!);
  }
  const succeeded = history.filter((line) => line.refused === false);
  for (const op of OPS)
    expect(succeeded.filter((line) => line.op === op).length).toBeGreaterThan(10);
  expect(await judge(history)).toBe(`{"operations":${history.length},"linearizable":true}\n`);
  for (const report of await s3Json<{ failed: number }>(live, "scrub"))
    expect(report.failed).toBe(0);
}, 400_000);
