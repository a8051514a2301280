/**
 * The KV endpoints on three real nodes: what each request answers, on any node, and without a
 * majority.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { type Ready, UpBench } from "../node/up-bench.ts";

/** A new leader takes a second or two; a busy machine longer. */
const LEADER_MS = 20_000;

let bench: UpBench;
let ready: Ready;
let nodes: string[];

beforeAll(async () => {
  bench = await UpBench.open();
  ({ ready } = await bench.up("--no-merge"));
  nodes = ready.nodes.map(({ admin }) => admin);
});
afterAll(() => bench[Symbol.asyncDispose]());

type Ask = {
  readonly method?: string;
  readonly headers?: Record<string, string>;
  readonly body?: string | Uint8Array<ArrayBuffer>;
};
const ask = (at: number, path: string, init: Ask = {}): Promise<Response> =>
  fetch(`${nodes[at]}/kv/${path}`, init);
const put = (
  at: number,
  path: string,
  body: string,
  headers: Record<string, string> = {},
): Promise<Response> => ask(at, path, { method: "PUT", body, headers });
const versionOf = (answer: Response): number => Number(answer.headers.get("x-cairn-version"));
const codeOf = async (answer: Response): Promise<string> =>
  ((await answer.json()) as { error: { code: string } }).error.code;

describe("with all nodes", () => {
  test("what one node wrote every node reads, with the version that wrote it", async () => {
    for (const [at] of nodes.entries()) {
      const written = await put(at, "colour", `blue ${at}`);
      expect(written.status).toBe(200);
      const version = versionOf(written);
      expect(await written.json()).toEqual({ version });
      for (const [from] of nodes.entries()) {
        const read = await ask(from, "colour");
        expect([read.status, versionOf(read), read.headers.get("etag"), await read.text()]).toEqual(
          [200, version, `"${version}"`, `blue ${at}`],
        );
        expect(Number(read.headers.get("x-cairn-read-version"))).toBeGreaterThanOrEqual(version);
      }
      // a client reads its own write where it wrote it, without asking anybody
      expect(await (await ask(at, "colour?consistency=local")).text()).toBe(`blue ${at}`);
    }
  });

  test("a value is raw bytes, and a key is its percent-decoded bytes", async () => {
    const value = Uint8Array.from({ length: 256 }, (_, byte) => byte);
    expect((await ask(0, "a%2Fb%00%ff%25", { method: "PUT", body: value })).status).toBe(200);
    expect(new Uint8Array(await (await ask(1, "%61%2fb%00%FF%25")).arrayBuffer())).toEqual(value);
    expect((await ask(1, "a/b")).status).toBe(404);
  });

  test("conditions are exact: a version, any version, none", async () => {
    const first = versionOf(await put(0, "guarded", "1", { "if-none-match": "*" }));
    const again = await put(1, "guarded", "2", { "if-none-match": "*" });
    expect([again.status, versionOf(again), await codeOf(again)]).toEqual([
      412,
      first,
      "KV_CONDITION",
    ]);
    const second = versionOf(await put(2, "guarded", "2", { "if-match": `"${first}"` }));
    expect(second).toBeGreaterThan(first);
    const late = await put(0, "guarded", "3", { "if-match": `"${first}"` });
    expect([late.status, versionOf(late)]).toEqual([412, second]);
    expect(Number(late.headers.get("x-cairn-read-version"))).toBeGreaterThanOrEqual(second);
    expect((await put(0, "guarded", "4", { "if-match": "*" })).status).toBe(200);
    const absent = await put(0, "never", "1", { "if-match": "*" });
    expect([absent.status, versionOf(absent)]).toEqual([412, 0]);
    expect(await (await ask(1, "guarded")).text()).toBe("4");
  });

  test("of writers that all saw one version, exactly one writes", async () => {
    const version = versionOf(await put(0, "race", "start"));
    const answers = await Promise.all(
      Array.from({ length: 30 }, (_, at) =>
        put(at % 3, "race", String(at), { "if-match": `"${version}"` }),
      ),
    );
    expect(answers.map(({ status }) => status).sort()).toEqual([
      200,
      ...Array.from({ length: 29 }, () => 412),
    ]);
  });

  test("a removed key is gone, and removing it again is no error", async () => {
    await put(0, "gone", "soon");
    expect((await ask(1, "gone", { method: "DELETE" })).status).toBe(204);
    expect((await ask(1, "gone", { method: "DELETE" })).status).toBe(204);
    const read = await ask(2, "gone");
    expect([read.status, await codeOf(read)]).toEqual([404, "NOT_FOUND"]);
    expect(versionOf(read)).toBe(Number(read.headers.get("x-cairn-read-version")));
    expect((await ask(0, "gone", { method: "DELETE", headers: { "if-match": "*" } })).status).toBe(
      412,
    );
  });

  test("reads honour conditions with 304 and 412, and a deletion takes only If-Match", async () => {
    const version = versionOf(await put(0, "known", "1"));
    const read = async (headers: Record<string, string>): Promise<unknown[]> => {
      const answer = await ask(1, "known", { headers });
      return [
        answer.status,
        versionOf(answer),
        answer.headers.get("etag"),
        answer.headers.has("x-cairn-read-version"),
      ];
    };
    const etag = `"${version}"`;
    expect(await read({ "if-none-match": etag })).toEqual([304, version, etag, true]);
    expect(await read({ "if-none-match": `"of, another", W/${etag}` })).toEqual([
      304,
      version,
      etag,
      true,
    ]);
    expect(await read({ "if-none-match": '"1"', "if-match": `"1", ${etag}` })).toEqual([
      200,
      version,
      etag,
      true,
    ]);
    expect(await read({ "if-match": `W/${etag}` })).toEqual([412, version, null, true]); // a strong comparison
    expect(await read({ "if-match": '"1"' })).toEqual([412, version, null, true]);
    expect((await ask(1, "unknown", { headers: { "if-match": "*" } })).status).toBe(412);
    expect(
      (await ask(0, "known", { method: "DELETE", headers: { "if-none-match": "*" } })).status,
    ).toBe(400);
    for (const wrong of [String(version), `${etag} ${etag}`, `*, ${etag}`])
      expect((await ask(0, "known", { headers: { "if-none-match": wrong } })).status).toBe(400);
    expect((await ask(0, "?limit=0")).status).toBe(400);
  });

  test("a list is in key order, page by page, from one state", async () => {
    await Promise.all(
      Array.from({ length: 25 }, (_, at) =>
        put(at % 3, `list%2F${String(at).padStart(2, "0")}`, `value ${at}`),
      ),
    );
    const seen: string[] = [];
    for (let after = ""; ; after = seen.at(-1) ?? "") {
      const page = await ask(
        1,
        `?prefix=list/&limit=10${after === "" ? "" : `&after=${encodeURIComponent(after)}`}`,
      );
      const rows = (await page.text()).trimEnd().split("\n").filter(Boolean);
      seen.push(...rows.map((row) => (JSON.parse(row) as { key: string }).key));
      if (page.headers.get("x-cairn-more") === "false") break;
    }
    expect(seen).toEqual(
      Array.from({ length: 25 }, (_, at) => `list/${String(at).padStart(2, "0")}`),
    );
  });

  test("binary keys are listed by prefix, page by page, and by the command", async () => {
    const names = Array.from({ length: 0x80 }, (_, at) => `%${(0x80 + at).toString(16)}`);
    const keys = names.map((name) =>
      Uint8Array.of(Number.parseInt(name.slice(1), 16), 1).toBase64(),
    );
    const large = "x".repeat(1_048_576); // four of them are more than a page
    await Promise.all(names.map((name, at) => put(at % 3, `${name}%01`, at < 6 ? large : "x")));
    const keysIn = (text: string): unknown[] =>
      text
        .split("\n")
        .flatMap((row) =>
          row === "" ? [] : (JSON.parse(row) as { keyBase64?: string }).keyBase64,
        );
    for (const [at, name] of names.entries()) {
      expect([name, keysIn(await (await ask(1, `?prefix=${name}`)).text())]).toEqual([
        name,
        keys.slice(at, at + 1),
      ]);
      expect([name, keysIn(await (await ask(1, `?after=${name}%01&limit=1`)).text())]).toEqual([
        name,
        keys.slice(at + 1, at + 2),
      ]);
    }
    const listed = await bench.run("kv", "list", "--after", "\x7f", "--limit", "10", "--json");
    expect([listed.status, keysIn(listed.stdout)]).toEqual([0, keys.slice(0, 10)]);
    const whole = await bench.run("kv", "list", "--after", "\x7f", "--json");
    expect([whole.status, whole.stderr, keysIn(whole.stdout)]).toEqual([0, "", keys]);
  });

  test("a list can leave out the values, or be one line with a count", async () => {
    const counted = async (query: string): Promise<unknown[]> => {
      const page = await ask(1, `?only=count&${query}`);
      return [await page.json(), page.headers.get("x-cairn-more")];
    };
    expect(await counted("prefix=list/")).toEqual([{ count: 25, key: "list/24" }, "false"]);
    expect(await counted("prefix=list/&limit=9")).toEqual([{ count: 9, key: "list/08" }, "true"]);
    const keys = await (await ask(1, "?only=keys&prefix=list/24")).json();
    expect(keys).toEqual({ key: "list/24", version: expect.any(Number) });
    expect((await ask(1, "?only=values")).status).toBe(400);
    expect(await counted("prefix=none/")).toEqual([{ count: 0 }, "false"]);
    expect(await counted("after=%7f")).toEqual([{ count: 128, keyBase64: "/wE=" }, "false"]);
    for (const [limit, count] of [
      ["127", "127"],
      ["128", "128"],
      ["5000", "128"],
    ] as const) {
      const ran = await bench.run("kv", "list", "--after", "\x7f", "--count", "--limit", limit);
      expect([ran.stdout, ran.stderr !== ""]).toEqual([`${count}\n`, limit === "127"]);
    }
  });

  test("on request a list reports the version to watch from, once and before its rows, even if it is empty", async () => {
    const readVersion = versionOf(await put(0, "listed", "x"));
    const paged = (await bench.run("kv", "list", "--after", "\x7f", "--read-version", "--json"))
      .stdout; // the pages of the test before
    expect(paged).toBe(
      `{"readVersion":${readVersion}}\n${(await bench.run("kv", "list", "--after", "\x7f", "--json")).stdout}`,
    );
    expect((await bench.run("kv", "list", "unlisted", "--read-version")).stdout).toBe(
      `${readVersion}\n`,
    );
  });

  test("a leading byte order mark in a key or value is preserved", async () => {
    const [key, value] = ["\ufeffmarked", "\ufeffvalue"];
    const version = versionOf(await put(0, encodeURIComponent(key), value));
    for (const words of [
      ["get", key],
      ["list", key],
      ["watch", key, "--from", String(version - 1), "--limit", "1"],
    ]) {
      const { status, stdout } = await bench.run("kv", ...words, "--json");
      expect([words[0], status, JSON.parse(stdout)]).toMatchObject([
        words[0],
        0,
        { key, version, value },
      ]);
    }
  });

  test("each key is one row, and no value can forge rows or control the terminal", async () => {
    const values = {
      "row/1": "a\nrow/9\t1\tforged",
      "row/2\t": "\x1b[2J\0\x9b\\n\r\u2028",
      "row/3": "base64:AA==",
    };
    const versions: number[] = [];
    for (const [key, value] of Object.entries(values))
      versions.push(versionOf(await put(0, encodeURIComponent(key), value)));
    versions.push(versionOf(await ask(0, "row%2F4", { method: "PUT", body: Uint8Array.of(0xff) })));
    const rows = [
      ["row/1", "a\\nrow/9\\t1\\tforged"],
      ["row/2\\t", "\\u001b[2J\\u0000\\u009b\\\\n\\r\\u2028"],
      ["row/3", "base64\\u003aAA=="],
      ["row/4", "base64:/w=="],
    ].map(([key, value], at) => `${key}\t${versions[at]}\t${value}\n`);
    expect((await bench.run("kv", "list", "row/")).stdout).toBe(rows.join(""));
    const watched = await bench.run(
      "kv",
      "watch",
      "row/",
      "--from",
      String((versions[0] ?? 0) - 1),
      "--limit",
      "4",
    );
    expect(watched.stdout).toBe(rows.map((row) => `put\t${row}`).join(""));
    expect((await bench.run("kv", "get", "row/1")).stdout).toBe(values["row/1"]);
  });

  test("a plus in a query is a blank, and a percent sign without two digits is itself", async () => {
    await put(0, "a%20b%25", "x");
    expect(await (await ask(1, "?prefix=a+b%&limit=1")).text()).toContain('"key":"a b%"');
  });

  test("a further question mark in a query is part of its value", async () => {
    await put(0, "b", "x");
    const listed = await (await ask(1, "?after=a?prefix=z&limit=1")).text();
    expect(listed).toContain('"key":"b"');
    expect(await (await ask(1, "?after=a%3Fprefix%3Dz&limit=1")).text()).toBe(listed);
  });

  test("an invalid request is refused with its code, and nothing is written", async () => {
    const before = versionOf(await ask(0, "untouched"));
    const cases: [Promise<Response>, number, string][] = [
      [ask(0, "x", { method: "PUT", body: new Uint8Array(1_048_577) }), 413, "HTTP_BODY_TOO_LARGE"],
      [put(0, "k".repeat(1_001), "x"), 400, "USAGE"],
      [put(0, "%zz", "x"), 400, "USAGE"],
      [put(0, "untouched", "x", { "if-match": "12" }), 400, "USAGE"],
      [put(0, "untouched", "x", { "if-match": '"0"' }), 400, "USAGE"], // between nodes 0 stands for any version
      [put(0, "untouched", "x", { "if-match": `"1"`, "if-none-match": "*" }), 400, "USAGE"],
      [put(0, "untouched", "x", { "if-none-match": `"1"` }), 400, "USAGE"],
      [ask(0, "x?consistency=perhaps"), 400, "USAGE"],
      [ask(0, "?limit=-1"), 400, "USAGE"],
      [ask(0, "x", { method: "POST", body: "x" }), 405, "HTTP_METHOD"],
      [put(0, "", "x"), 405, "HTTP_METHOD"],
      [ask(0, "x", { headers: { host: "evil.example" } }), 403, "NOT_ALLOWED"],
    ];
    for (const [asked, status, code] of cases) {
      const answer = await asked;
      expect([answer.status, await codeOf(answer)]).toEqual([status, code]);
    }
    expect(versionOf(await ask(0, "untouched"))).toBe(before);
  });
});

test("commands without --cluster do not pick the cluster of another `up --run`", async () => {
  const child = bench.spawn(
    "up",
    "--data",
    `${bench.folder}/other`,
    "--nodes",
    "1",
    "--run",
    "echo runs; read line",
  );
  await child.stdout.getReader().read();
  const asked = await bench.run("node", "list", "--json");
  expect(
    (JSON.parse(`[${asked.stdout.trimEnd().replaceAll("\n", ",")}]`) as { dir: string }[]).map(
      ({ dir }) => dir,
    ),
  ).toEqual(ready.nodes.map(({ dir }) => dir));
  child.stdin.end();
  expect(await child.exited).toBe(1); // as `read` says of an end
}, 30_000);

test("writes resume after the leader dies; without a majority the error names the silent nodes, and stale reads are marked", async () => {
  const version = versionOf(await put(0, "kept", "safe"));
  process.kill(ready.nodes[0]?.pid ?? 0, "SIGKILL");
  let after = await put(1, "kept", "safer"); // what was on its way to the dead leader may have an unknown outcome
  for (
    const untilMs = performance.now() + LEADER_MS;
    !after.ok && performance.now() < untilMs;
    after = await put(1, "kept", "safer")
  )
    await Bun.sleep(50);
  expect(after.status).toBe(200);
  expect(versionOf(after)).toBeGreaterThan(version);
  process.kill(ready.nodes[2]?.pid ?? 0, "SIGKILL");
  const refused = await put(1, "kept", "never");
  expect(refused.status).toBe(503);
  const { error } = (await refused.json()) as { error: { code: string; message: string } };
  expect(["PAXOS_NO_QUORUM", "PAXOS_OUTCOME_UNKNOWN"]).toContain(error.code);
  expect(error.message).toMatch(/\b[ac]\b/);
  expect((await ask(1, "kept")).status).toBe(503);
  const old = await ask(1, "kept?consistency=local");
  expect([old.status, versionOf(old), await old.text()]).toEqual([200, versionOf(after), "safer"]);
  const health = await fetch(`${nodes[1]}/health`);
  expect(health.status).toBe(503);
  expect(await health.json()).toMatchObject({
    ready: false,
    missing: [{ task: "cluster", step: "quorum" }],
  });
});
