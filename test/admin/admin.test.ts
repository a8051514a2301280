/** The admin port's answers to requests as a handler sees them (engine/admin/admin.ts): who may ask, with which method and patience, and when to ask again. */
import { expect, test } from "bun:test";
import { type AdminView, answerAdmin } from "../../src/engine/admin/admin.ts";
import { healthAnswer, type Missing } from "../../src/engine/http/health.ts";
import { metricsText } from "../../src/engine/http/metrics.ts";
import { failureAnswer, type HttpAnswer, type HttpRequest } from "../../src/engine/http/types.ts";

const VIEW: AdminView = {
  token: null,
  hosts: ["alpha"],
  health: () => ({ ready: true, missing: [] }),
  status: () => ({}),
  metrics: () => [],
  replica: () => null,
};

async function asked(
  target: string,
  {
    method = "GET",
    headers = {},
    view = {},
  }: { method?: string; headers?: object; view?: Partial<AdminView> } = {},
) {
  const all = new Map(Object.entries({ host: "localhost", ...headers }));
  const body = () => Promise.reject(new Error("no body"));
  const request = {
    method,
    target,
    header: (name: string) => all.get(name),
    body,
    signal: new AbortController().signal,
  };
  const answer: HttpAnswer = await (async () => answerAdmin(request, { ...VIEW, ...view }))().catch(
    failureAnswer,
  );
  return answer.status;
}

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
  const view = { ...VIEW, ...TOKENS, health: () => health, status: () => status };
  const get = async (target: string, authorization?: string): Promise<unknown> => {
    const header = (name: string) => (name === "authorization" ? authorization : undefined);
    const { body } = await answerAdmin({ method: "GET", target, header } as HttpRequest, view);
    return JSON.parse(new TextDecoder().decode(body));
  };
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
  for (const [patience, status] of [
    ["1", 200],
    ["999999999", 200],
    ["1000000000", 400], // a timer of ten digits may fire at once
    ["0", 400],
    ["1.5", 400],
    ["", 400],
  ] as const)
    expect([
      patience,
      await asked("/status", { headers: { "x-cairn-timeout-ms": patience } }),
    ]).toEqual([patience, status]);
  for (const target of ["/kv/x", "/members", "/store/digest"])
    expect([target, await asked(target)]).toEqual([target, 503]); // no store yet
});

test("a node that is not ready sends a Retry-After of 1 to 30 seconds", () => {
  const retryAfter = (...etasMs: (number | null)[]): string | undefined => {
    const missing = etasMs.map(
      (etaMs): Missing => ({ task: "store", step: "sync", percent: 0, etaMs, detail: "" }),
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
