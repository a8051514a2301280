/** The admin port's answers to requests as a handler sees them (engine/admin/admin.ts): who may ask, with which method and timeout, and when to ask again. */
import { expect, test } from "bun:test";
import { ROUTES } from "../../src/engine/admin/table.ts";
import { healthAnswer, type PendingStep } from "../../src/engine/http/health.ts";
import { metricsText } from "../../src/engine/http/metrics.ts";
import { type Sending, send } from "./in-process.ts";

const asked = async (
  target: string,
  { method = "GET", ...rest }: Sending & { method?: string } = {},
) => (await send(`${method} ${target}`, rest)).status;

test("with a token configured, every request needs it", async () => {
  const view = { token: "secret" };
  for (const [authorization, status] of [
    ["Bearer secret", 200],
    ["bearer  secret", 200],
    ["Bearer secre", 403],
    ["Bearer secrets", 403],
    ["secret", 403],
    [undefined, 403],
  ] as const)
    expect([authorization, await asked("/status", { view, headers: { authorization } })]).toEqual([
      authorization,
      status,
    ]);
  expect(
    await asked("/health", {
      view,
      headers: { authorization: "Bearer secret", host: "gamma", origin: "http://gamma" },
    }),
  ).toBe(200);
});

const TOKENS = { token: "admin", readToken: "read", logToken: "log" };

test("each token reaches its own routes and no others", async () => {
  for (const [route, allowed] of [
    ["GET /health", "none admin read log"],
    ["GET /status", "admin read log"],
    ["HEAD /metrics", "admin read"],
    ["GET /volumes/disk", "admin read"],
    ["GET /s3/status", "admin read"],
    ["POST /health", "admin"],
    ["GET /kv/key", "admin"],
    ["GET /kv/?watch=1", "admin"],
    ["GET /metrics/../kv/key", "admin"],
    ["GET /s3/access", "admin"],
    ["GET /s3/keys", "admin"],
    ["GET /waiting", "admin"],
    ["GET /store/rows", "admin"],
    ["GET /sync/trace", "admin"],
    ["GET /volumes/disk/txns", "admin"],
    ["DELETE /volumes/disk", "admin"],
    ["POST /members/remove", "admin"],
  ] as const) {
    const [method = "", target = ""] = route.split(" ");
    const admitted: string[] = [];
    for (const token of ["none", "wrong", "admin", "read", "log"]) {
      const headers = token === "none" ? {} : { authorization: `Bearer ${token}` };
      if ((await asked(target, { method, headers, view: TOKENS })) !== 403) admitted.push(token);
    }
    expect([route, admitted.join(" ")]).toEqual([route, allowed]);
  }
});

test("details of health need a token that may read, and the log token learns only where to add", async () => {
  const step = { task: "store", step: "open", percent: 0, etaMs: null } as const;
  const health = { ready: false, missing: [{ ...step, detail: "/var/lib/cairn/a" }] };
  const status = { id: "a", dir: "/var/lib/cairn/a", addresses: { log: "there", peer: "here" } };
  const view = { ...TOKENS, health: () => health, status: () => status as never };
  const handlers = { "GET /health": view.health };
  const get = async (target: string, authorization?: string): Promise<unknown> =>
    (await send(`GET ${target}`, { view, handlers, headers: { authorization } })).said;
  expect(await get("/health")).toEqual({ ready: false, missing: [{ ...step, detail: "" }] });
  expect(await get("/health", "Bearer read")).toEqual(health);
  expect(await get("/status", "Bearer log")).toEqual({ id: "a", addresses: { log: "there" } });
});

test("without a token, the Host header must name this machine, in any case and with any port", async () => {
  for (const [host, status] of [
    ["LOCALHOST:1", 200],
    ["[::1]:65535", 200],
    ["[::1]", 200],
    ["alpha", 200],
    ["alpha:8000", 200],
    ["localhost:evil", 403],
    ["localhost:1:2", 403],
    ["beta", 403],
    ["", 403],
    [undefined, 403],
  ] as const)
    expect([host, await asked("/health", { headers: { host } })]).toEqual([host, status]);
});

test("read routes take GET and HEAD, and a client's timeout is whole milliseconds", async () => {
  expect([
    await asked("/status", { method: "HEAD" }),
    await asked("/status", { method: "PUT" }),
  ]).toEqual([200, 405]);
  for (const [timeout, status] of [
    ["1", 200],
    ["999999999", 200],
    ["1000000000", 400], // a timer of ten digits may fire at once
    ["0", 400],
    ["1.5", 400],
    ["", 400],
  ] as const)
    expect([
      timeout,
      await asked("/status", { headers: { "x-cairn-timeout-ms": timeout } }),
    ]).toEqual([timeout, status]);
});

test("the read token gets exactly these routes", () => {
  const open = Object.entries(ROUTES).filter(
    ([, spec]) => "who" in spec && spec.who !== "application",
  );
  expect(open.map(([route]) => route.replace("GET ", "")).join(" ")).toBe(
    "/authority /health /livez /readyz /status /metrics /events /peers /unfinished /doctor /overview /overview/findings /overview/metrics /members /volumes /volumes/:name /s3/status",
  );
});

test("a wrong method is told the right ones, and what this release lacks is marked", async () => {
  const refusalOf = async (line: string, body = {}): Promise<string> => {
    const { status, headers } = await send(line, { body });
    return `${status} ${headers["allow"] ?? headers["x-cairn-unknown"]}`;
  };
  expect(await refusalOf("POST /kv/key")).toBe("405 GET, HEAD, PUT, DELETE");
  expect(await refusalOf("PUT /kv/")).toBe("405 GET, HEAD");
  expect(await refusalOf("HEAD /volumes/disk")).toBe("405 GET, DELETE");
  expect(await refusalOf("GET /drain")).toBe("405 POST");
  expect(await refusalOf("GET /constructor")).toBe("404 route");
  expect(await refusalOf("POST /drain", { constructor: 1 })).toBe("400 field");
});

test("a node that is not ready sends a Retry-After of 1 to 30 seconds", () => {
  const retryAfter = (...etasMs: (number | null)[]): string | undefined => {
    const missing = etasMs.map(
      (etaMs): PendingStep => ({ task: "store", step: "sync", percent: 0, etaMs, detail: "" }),
    );
    return healthAnswer({ ready: false, missing }).headers["retry-after"];
  };
  expect([retryAfter(), retryAfter(null), retryAfter(10, 2_500), retryAfter(3_600_000)]).toEqual([
    "1",
    "1",
    "3",
    "30",
  ]);
});

test("any text in a metric's label is escaped", () => {
  const metric = {
    name: "m",
    type: "gauge",
    help: "h",
    samples: [{ labels: { a: 'x"\\\ny' }, value: 1 }],
  } as const;
  expect(metricsText([metric])).toBe('# HELP m h\n# TYPE m gauge\nm{a="x\\"\\\\\\ny"} 1\n');
});
