/**
 * `cairn debug bench s3`: PUT, GET and LIST against a private three-node cluster, spread over all nodes.
 * With --peer, the same client does the same work against another S3 service, load by load, so both
 * are measured under the same conditions. Payloads are signed, and every download is compared.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { formatSize, parseSize } from "../../engine/base/units.ts";
import { Trust } from "../../engine/calls/client-trust.ts";
import { findGateway } from "../../engine/client/find-gateway.ts";
import { type S3Access, S3Client, type S3ClientRequest } from "../../engine/client/s3.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { nullIfAborted } from "../cli/until-aborted.ts";
import { fromOption, latencyPercentiles, roundToHundredths } from "./statistics.ts";

const WAIT_MS = 60_000;
const PAGE_KEYS = 1_000;
/** With large objects, fewer clients run, so that the bodies in flight stay below this. */
const IN_FLIGHT_BYTES_MAX = 128 * 1_024 * 1_024;
/** The share of each load's time that is run first and not measured. */
const WARM_UP_SHARE = 0.25;

type Figures = { readonly perSecond: number; readonly p50Ms: number; readonly p99Ms: number };
type Row = Figures & { readonly load: string; readonly who: string; readonly bytes: number };

/** One S3 service under test. */
class Side {
  readonly who: string;
  private readonly gateways: readonly { readonly url: string; readonly client: S3Client }[];
  private readonly signal: AbortSignal;
  private readonly bucket = `bench-${Date.now().toString(36)}`;
  private turn = 0;

  constructor(who: string, accesses: readonly S3Access[], signal: AbortSignal) {
    this.who = who;
    this.signal = signal;
    this.gateways = accesses.map((each) => ({
      url: each.url,
      client: new S3Client(each, WAIT_MS),
    }));
  }

  /** Sends a request whose `path` is relative to the bucket, and returns the response body. */
  async send(request: S3ClientRequest): Promise<Uint8Array> {
    this.signal.throwIfAborted();
    const gateway = this.gateways[this.turn++ % this.gateways.length];
    if (gateway === undefined) throw new EngineError("BAD_OPTION", "--peer names no URL");
    const { target, headers } = gateway.client.sign({
      ...request,
      path: this.bucket + request.path,
    });
    const what = `${this.who}: ${request.method} ${gateway.url}${target}`;
    try {
      const init = { method: request.method, headers, body: request.body ?? null };
      const response = await fetch(gateway.url + target, init);
      if (response.ok) return await response.bytes();
      throw new Error(`HTTP ${response.status} ${JSON.stringify(await response.text())}`);
    } catch (cause) {
      throw new EngineError("UNAVAILABLE", `${what}: ${cause}`, { cause });
    }
  }
}

async function measure(ms: number, clients: number, work: () => Promise<void>): Promise<Figures> {
  const run = async (forMs: number): Promise<Figures> => {
    const startMs = performance.now();
    const waits = [] as number[];
    const client = async (): Promise<void> => {
      do {
        const sinceMs = performance.now();
        await work();
        waits.push(performance.now() - sinceMs);
      } while (performance.now() - startMs < forMs);
    };
    await Promise.all(Array.from({ length: clients }, client));
    const perSecond = roundToHundredths((waits.length * 1_000) / (performance.now() - startMs));
    return { perSecond, ...latencyPercentiles(waits) };
  };
  await run(ms * WARM_UP_SHARE);
  return run(ms);
}

type Settings = { readonly ms: number; readonly clients: number };

async function* objectLoads(side: Side, bytes: number, settings: Settings): AsyncGenerator<Row> {
  const body = new Uint8Array(bytes);
  for (let at = 0; at < bytes; at += 65_536) crypto.getRandomValues(body.subarray(at, at + 65_536));
  const payloadHash = Bun.SHA256.hash(body, "hex");
  const sum = Bun.hash.xxHash3(body);
  const clients = Math.max(1, Math.min(settings.clients, Math.floor(IN_FLIGHT_BYTES_MAX / bytes)));
  const row = (verb: string, figures: Figures): Row => ({
    load: `${verb} ${formatSize(bytes)}, ${clients} clients`,
    who: side.who,
    bytes,
    ...figures,
  });
  let [written, read] = [0, 0];
  const put = async (): Promise<void> => {
    await side.send({ method: "PUT", path: `/${bytes}/${written++}`, body, payloadHash });
  };
  yield row("PUT", await measure(settings.ms, clients, put));
  const get = async (): Promise<void> => {
    const path = `/${bytes}/${read++ % written}`;
    if (Bun.hash.xxHash3(await side.send({ method: "GET", path })) !== sum)
      throw new EngineError("DIFFERENCES", `${side.who}: ${path} came back with other bytes`);
  };
  yield row("GET", await measure(settings.ms, clients, get));
}

async function listLoad(side: Side, from: number, keys: number, settings: Settings): Promise<Row> {
  const keyOf = (n: number): string => `list/${String(n).padStart(9, "0")}`;
  let next = from;
  const fill = async (): Promise<void> => {
    while (next < keys) await side.send({ method: "PUT", path: `/${keyOf(next++)}`, body: "x" });
  };
  await Promise.all(Array.from({ length: 4 * settings.clients }, fill));
  const list = async (): Promise<void> => {
    const first = Math.floor(Math.random() * (keys - PAGE_KEYS + 1));
    const query = {
      "list-type": "2",
      prefix: "list/",
      "start-after": first ? keyOf(first - 1) : "list/",
    };
    const page = new TextDecoder().decode(await side.send({ method: "GET", path: "", query }));
    if (!page.includes(`<Key>${keyOf(first + PAGE_KEYS - 1)}</Key>`))
      throw new EngineError("DIFFERENCES", `${side.who}: a page lacks its last key`);
  };
  const load = `LIST ${PAGE_KEYS} of ${keys} keys, 1 client`;
  return { load, who: side.who, bytes: 0, ...(await measure(settings.ms, 1, list)) };
}

function peerAccesses(urls: string): S3Access[] {
  const { AWS_ACCESS_KEY_ID: accessKey, AWS_SECRET_ACCESS_KEY: secretKey } = process.env;
  if (!accessKey || !secretKey)
    throw new EngineError("BAD_OPTION", "--peer needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
  return urls.split(",").map((url) => {
    if (!/^https?:\/\/[^/]+$/.test(url) || !URL.canParse(url))
      throw new EngineError(
        "BAD_OPTION",
        `--peer ${JSON.stringify(url)}: expected http://HOST:PORT`,
      );
    return { url, accessKey, secretKey, region: "us-east-1" };
  });
}

function sizesIn(option: string, text: string, min: number): number[] {
  const sizes = text === "" ? [] : text.split(",").map((each) => parseSize(each) ?? 0);
  if (sizes.some((size) => size < min || size > 1_024 ** 3))
    throw new EngineError(
      "BAD_OPTION",
      `--${option}: expected a list of numbers from ${min} to 1G`,
    );
  return sizes;
}

const rateText = ({ bytes, perSecond }: Row): string =>
  bytes >= 1_024 ** 2
    ? `${Math.round((bytes * perSecond) / 1_024 ** 2)} MiB/s`
    : `${perSecond < 100 ? perSecond : Math.round(perSecond)}/s`;

type Options = Readonly<Record<"sizes" | "keys", string> & Record<"time" | "clients", number>> & {
  readonly peer: string | undefined;
  readonly from: string | undefined;
};

async function benchS3(
  ctx: Pick<Context, "signal" | "answer"> & { readonly options: Options },
): Promise<void> {
  const { peer, time: ms, clients } = ctx.options;
  const sizes = sizesIn("sizes", ctx.options.sizes, 1);
  const keyCounts = sizesIn("keys", ctx.options.keys, PAGE_KEYS).sort((a, b) => a - b);
  if (clients < 1 || clients > 256)
    throw new EngineError("BAD_OPTION", "--clients must be 1 to 256");
  const others = peer === undefined ? [] : [new Side("peer", peerAccesses(peer), ctx.signal)];
  const { BenchCluster } = await import("./cluster.ts");
  await using cluster = await BenchCluster.startFrom(ctx.options.from, "--no-merge");
  const trust = new Trust();
  const nodes = cluster.nodes.map((node) => ({ ...node, token: null, trust }));
  const accesses = nodes.map(({ id }) =>
    findGateway({ name: "bench", vkey: null, nodes, trust }, id, WAIT_MS),
  );
  const sides = [new Side("cairn", await Promise.all(accesses), ctx.signal), ...others];
  for (const side of sides) await side.send({ method: "PUT", path: "" });
  const rows: Row[] = [];
  const record = async (row: Row): Promise<void> => {
    rows.push(row);
    const text = `${row.who} ${row.load}: ${rateText(row)}, p50 ${row.p50Ms} ms, p99 ${row.p99Ms} ms`;
    await ctx.answer({ event: "load", ...row }, text);
  };
  for (const bytes of sizes)
    for (const side of sides)
      for await (const row of objectLoads(side, bytes, { ms, clients })) await record(row);
  for (const [at, keys] of keyCounts.entries())
    for (const side of sides)
      await record(await listLoad(side, keyCounts[at - 1] ?? 0, keys, { ms, clients }));
  const compared = [...Map.groupBy(rows, ({ load }) => load)].flatMap(([load, [ours, theirs]]) =>
    ours && theirs
      ? [{ load, ours, theirs, ratio: roundToHundredths(ours.perSecond / theirs.perSecond) }]
      : [],
  );
  if (compared.length === 0) return;
  const table = compared.map((each) => [
    each.load,
    rateText(each.ours),
    rateText(each.theirs),
    each.ratio,
  ]);
  await ctx.answer(
    {
      event: "total",
      ratios: Object.fromEntries(compared.map(({ load, ratio }) => [load, ratio])),
    },
    formatTable([["LOAD", "CAIRN", "PEER", "RATIO"], ...table]),
  );
}

export const s3Bench = command({
  name: "debug bench s3",
  summary: "Measure PUT, GET and LIST on a private three-node cluster",
  args: [],
  options: [
    {
      name: "sizes",
      type: "string",
      value: "LIST",
      default: "4K,1M,64M",
      description: "object sizes",
    },
    {
      name: "keys",
      type: "string",
      value: "LIST",
      default: "10000",
      description: "numbers of keys in the bucket at which LIST is measured",
    },
    {
      name: "clients",
      type: "count",
      value: "N",
      default: "16",
      description: "concurrent requests",
    },
    {
      name: "time",
      type: "duration",
      value: "TIME",
      default: "4s",
      description: "duration of each load",
    },
    fromOption,
    {
      name: "peer",
      type: "string",
      value: "URL,…",
      description:
        "also measure this S3 service, with the keys in AWS_*; it is left with a bench- bucket",
    },
  ],
  errors: ["BAD_OPTION", "UNAVAILABLE", "DIFFERENCES"],
  examples: [
    "cairn debug bench s3",
    "cairn debug bench s3 --sizes 4K --peer http://127.0.0.1:9000",
  ],
  async run(ctx) {
    await nullIfAborted(benchS3(ctx), ctx.signal);
  },
});
