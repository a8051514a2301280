/** The policy file on a node, and the HTTP requests to witnesses, against servers on loopback. */
import { describe, expect, spyOn, test } from "bun:test";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fromUtf8, utf8 } from "../../../src/engine/base/bytes.ts";
import { publicKeyOf } from "../../../src/engine/base/ed25519.ts";
import type { NodeId } from "../../../src/engine/base/ids.ts";
import { WitnessLinks } from "../../../src/engine/calls/witness-links.ts";
import { readWitnessPolicy } from "../../../src/engine/config/witness-config.ts";
import { vkeyOf } from "../../../src/engine/log/format/note.ts";
import type { Answer } from "../../../src/engine/wire/messages.ts";
import { emptyFolder } from "../../cli/run-cairn.ts";
import { until } from "../../cluster/eventually.ts";
import { A, B, configOf, P, range } from "./fixture.ts";

const serve = (fetch: (request: Request) => Response | Promise<Response>) =>
  Bun.serve({ hostname: "127.0.0.1", port: 0, fetch });

const members = () => ({ send: () => {}, close: () => {} });

/** A run that sends one request. */
function ask(links: WitnessLinks, url: string, size = 1) {
  const { promise, resolve } = Promise.withResolvers<Answer>();
  const run = links.beside(members)({
    message: (_from, _id, body) => resolve(body),
    lost: () => {},
  });
  run.send(A, 1, { kind: "witness.add", url, oldSize: 0, size, body: utf8(`size ${size}`) });
  const answer = promise.then((body) =>
    body.kind === "witness.answered" ? `${body.size} ${body.status} ${fromUtf8(body.body)}` : "",
  );
  return { answer, close: run.close };
}

describe("requests", () => {
  test.each([
    [{ "retry-after": "60" }, 60_000],
    [
      { "retry-after": "Fri, 01 Jan 2027 00:02:00 GMT", date: "Fri, 01 Jan 2027 00:00:00 GMT" },
      120_000,
    ],
    [{ "retry-after": "9".repeat(400) }, 600_000],
    [{ "retry-after": "Fri, 01 Jan 1999 00:00:00 GMT" }, null],
    [{ "retry-after": "soon" }, null],
    [{}, null],
  ])("an answer carries its Retry-After, up to a limit (%#)", async (headers, retryAfterMs) => {
    await using server = serve(() => new Response("", { status: 429, headers }));
    const request = { url: server.url.origin, oldSize: 0, size: 1, body: utf8("") };
    expect(await new WitnessLinks().post(request)).toMatchObject({ status: 429, retryAfterMs });
  });

  test("a request outlives its run, and its answer goes to the next run, which sends nothing", async () => {
    const [seen, gate] = [[] as string[], Promise.withResolvers<void>()];
    await using server = serve(async (request) => {
      seen.push(`${request.method} ${new URL(request.url).pathname} ${await request.text()}`);
      await gate.promise;
      return new Response("line");
    });
    const [links, url] = [new WitnessLinks(60_000), `${server.url}prefix`];
    for (const size of [1, 2]) ask(links, url, size).close();
    const third = ask(links, url, 3);
    await until(() => seen.length > 0);
    gate.resolve();
    expect(await third.answer).toBe("1 200 line");
    expect(await ask(links, url, 4).answer).toBe("4 200 line");
    expect(seen).toEqual([1, 4].map((size) => `POST /prefix/add-checkpoint size ${size}`));
  });

  test("two keys at one URL share each request, also when they ask again at once", async () => {
    const [seen, answers] = [[] as string[], [] as string[]];
    await using server = serve(async (request) => {
      seen.push(await request.text());
      return new Response("two lines");
    });
    const url = server.url.origin;
    const send = (to: NodeId, size: number): void =>
      run.send(to, size, { kind: "witness.add", url, oldSize: 0, size, body: utf8(`${size}`) });
    const run = new WitnessLinks(60_000).beside(members)({
      message: (from, id, body) => {
        answers.push(`${from} ${body.kind === "witness.answered" ? body.size : ""}`);
        if (id === 1) send(from as NodeId, 2);
      },
      lost: () => {},
    });
    for (const peer of [A, B]) send(peer, 1);
    await until(() => answers.length === 4);
    expect(answers).toEqual([`${A} 1`, `${B} 1`, `${A} 2`, `${B} 2`]);
    expect(seen).toEqual(["1", "2"]);
  });

  test("a redirect is reported, and not followed", async () => {
    let count = 0;
    await using server = serve(() =>
      count++ === 0 ? Response.redirect("/moved", 307) : new Response(""),
    );
    expect(await ask(new WitnessLinks(60_000), server.url.origin).answer).toBe("1 307 /moved");
  });

  test("a long answer is cut off, and a compressed one is not expanded", async () => {
    const long = new Uint8Array(1_024 * 1_024);
    await using plain = serve(() => new Response(long));
    expect(await ask(new WitnessLinks(60_000), plain.url.origin).answer).toBe(
      "1 0 its answer: more than 65536 bytes, the limit for a witness's answer",
    );
    await using packed = serve(
      () => new Response("raw", { headers: { "content-encoding": "gzip" } }),
    );
    expect(await ask(new WitnessLinks(60_000), packed.url.origin).answer).toBe("1 200 raw");
  });

  test("an answer that never ends times out", async () => {
    const begun = new ReadableStream({ start: (stream) => stream.enqueue(utf8("x")) });
    const server = serve(() => new Response(begun));
    expect(await ask(new WitnessLinks(50), server.url.origin).answer).toBe("1 0 no answer in time");
    await server.stop(true);
  });
});

describe("the policy file", () => {
  const merge = configOf(P);
  const keyOf = (n: number): Uint8Array => publicKeyOf(new Uint8Array(32).fill(n));
  const witness = (n: number, url = `https://w${n}.example/`): string =>
    `witness w${n} ${vkeyOf(`w${n}`, 4, keyOf(n))} ${url}\n`;

  async function read(content: string | Uint8Array | ((path: string) => void)) {
    await using folder = await emptyFolder();
    const path = join(folder.path, "policy");
    if (typeof content === "function") content(path);
    else writeFileSync(path, content);
    return readWitnessPolicy({ dir: folder.path, witnessPolicy: path, merge });
  }

  test("may be a verifier's, as Windows saves it: witnesses without a URL are not asked", async () => {
    const log = `log ${vkeyOf(merge.origin, 1, merge.logPublicKey)}\n`;
    const text = `\ufeff${log}${witness(1)}${witness(2, "")}group g any w1 w2\nquorum g`;
    const policy = await read(Buffer.from(text.replaceAll("\n", "\r\n"), "utf16le"));
    expect(policy).toMatchObject({ problem: null, witnesses: [{ url: "https://w1.example" }] });
  });

  test.each([
    ["ENOENT", () => {}],
    ["is not a regular file", (path: string) => mkdirSync(path)],
    ["the limit for a policy", "#".repeat(2 * 1_024 * 1_024)],
    ["no quorum line", ""],
    ["no quorum line", witness(1)],
    ["policy line 2: w2 is not defined", `${witness(1)}quorum w2\n`],
    [
      "none of its log lines has the key",
      `log ${vkeyOf(merge.origin, 1, keyOf(1))}\nquorum none\n`,
    ],
    [
      "have no URL, or a key of an unknown type: w2",
      `${witness(1)}${witness(2, "")}group g all w1 w2\nquorum g\n`,
    ],
    ...["w.example", "file:///x", "https://u:p@w.example", "https://w.example/?x", "http://["].map(
      (url) =>
        ["w1: expected an http:// or https:// URL", `${witness(1, url)}quorum w1\n`] as const,
    ),
    [
      "64 witnesses are too many",
      `${range(0, 64)
        .map((n) => witness(n))
        .join("")}quorum w1\n`,
    ],
  ])("is unusable: %s", async (why, content) => {
    expect((await read(content))?.problem).toContain(why);
  });
});

test("a probe is not repeated before its Retry-After", async () => {
  let count = 0;
  const headers = { "retry-after": "300" };
  await using server = serve(() => new Response(String(++count), { status: 429, headers }));
  const witness = { kind: "witness", name: "w", vkey: {}, url: server.url.origin };
  const links = new WitnessLinks();
  using clock = spyOn(performance, "now");
  const counts: number[] = [];
  for (const nowMs of [0, 299_000, 301_000]) {
    clock.mockReturnValue(nowMs);
    await links.reachesQuorum({ witnesses: [witness], quorum: witness });
    counts.push(count);
  }
  expect(counts).toEqual([1, 1, 2]);
});

test("a probe takes any answer of a witness, and asks it only once", async () => {
  let count = 0;
  const server = serve(() => new Response(String(++count), { status: 405 }));
  const witness = { kind: "witness", name: "w", vkey: {}, url: server.url.origin };
  const policy = { witnesses: [witness], quorum: witness };
  const links = new WitnessLinks();
  expect([await links.reachesQuorum(policy), await links.reachesQuorum(policy), count]).toEqual([
    true,
    true,
    1,
  ]);
  await server.stop(true);
  expect(await new WitnessLinks().reachesQuorum(policy)).toBe(false);
});
