/** The gateway's gate while the node has no leader, on a clock that only its timers move. */

import { expect, test } from "bun:test";
import { toPromise } from "../../src/engine/host/task.ts";
import { pendingStep } from "../../src/engine/operations/missing.ts";
import { type GatewayOptions, S3Gateway } from "../../src/engine/s3/api/gateway.ts";
import { leaderError, slowDown } from "../../src/engine/s3/protocol/errors.ts";

/** `shutBy` names the missing step at a time. */
function gatewayWith(shutBy: (nowMs: number) => string | null, minio?: object) {
  const clock = { nowMs: 0 };
  const deps = {
    monotonicMs: () => clock.nowMs,
    read: () => null,
    timer: (ms: number, _name: string, work: () => void) =>
      setImmediate(() => {
        clock.nowMs += ms;
        work();
      }),
  };
  const health = () => {
    const name = shutBy(clock.nowMs);
    return {
      ready: name === null,
      missing: name === null ? [] : [pendingStep("cluster", name, 0, "")],
    };
  };
  const options = {
    domain: null,
    minio,
    name: "a",
    health,
    table: () => ({ deps, mover: { sharers: 1 } }),
    keyring: () => ({}),
    lanes: () => null,
  };
  const gateway = new S3Gateway(options as unknown as GatewayOptions);
  // Behind the gate, this method is refused before anything is read.
  const request = { method: "PATCH", target: "/docs", port: "s3", headers: new Map() };
  const status = async () => (await toPromise(gateway.answer(request as never)))?.status;
  const probe = async (name: string) =>
    (
      await toPromise(
        gateway.answer({ ...request, method: "GET", target: `/minio/health/${name}` } as never),
      )
    )?.status;
  const get = (target: string) =>
    toPromise(gateway.answer({ ...request, method: "GET", target } as never));
  return { gateway, clock, status, probe, get };
}

test("a request waits through an election, and through the next one too", async () => {
  const { clock, status } = gatewayWith((nowMs) =>
    nowMs % 10_000 > 0 && nowMs % 10_000 < 2_000 ? "quorum" : null,
  );
  expect(await status()).toBe(405);
  for (const startMs of [1, 10_001]) {
    clock.nowMs = startMs;
    expect(await Promise.all([status(), status()])).toEqual([405, 405]);
  }
});

test("MinIO's health checks: a node without a leader is live but not ready, and says so at once", async () => {
  const { clock, probe } = gatewayWith((nowMs) => (nowMs === 0 ? null : "quorum"));
  const probes = () => Promise.all(["live", "ready", "cluster"].map(probe));
  expect(await probes()).toEqual([200, 200, 200]);
  clock.nowMs = 1;
  expect([await probes(), clock.nowMs]).toEqual([[200, 503, 503], 1]);
});

test("after five seconds without a leader, requests are refused at once", async () => {
  const { clock, status } = gatewayWith((nowMs) => (nowMs === 0 ? null : "quorum"));
  await status();
  clock.nowMs = 1;
  expect([await status(), clock.nowMs]).toEqual([503, 5_001]);
  expect([await status(), clock.nowMs]).toEqual([503, 5_001]);
});

test("a node that is starting or synchronising does not hold requests", async () => {
  const starting = gatewayWith(() => "quorum");
  expect([await starting.status(), starting.clock.nowMs]).toEqual([503, 0]);
  const syncing = gatewayWith((nowMs) => (nowMs === 0 ? null : "sync"));
  await syncing.status();
  syncing.clock.nowMs = 1;
  expect([await syncing.status(), syncing.clock.nowMs]).toEqual([503, 1]);
});

test("the first request to a node that has called itself ready waits through an election", async () => {
  const { gateway, clock, status } = gatewayWith((nowMs) => (nowMs < 2_000 ? "quorum" : null));
  gateway.markReady();
  expect([await status(), clock.nowMs]).toEqual([405, 2_000]);
});

test("under `server`, a node is live from the first time that it is ready, and requests wait for that", async () => {
  const { clock, probe } = gatewayWith((nowMs) => (nowMs === 6_000 ? null : "presets"), {});
  expect([await probe("live"), clock.nowMs]).toEqual([503, 5_000]);
  expect([await probe("live"), clock.nowMs]).toEqual([200, 6_000]);
  clock.nowMs++;
  expect([await probe("live"), clock.nowMs]).toEqual([200, 6_001]);
});

test.each([
  ["S3", "/docs", "<Error"],
  ["STS", "/?Action=AssumeRole", "<Type>Receiver</Type>"],
  ["the admin API", "/minio/admin/v3/info", '{"Code":"ServiceUnavailable"'],
])("%s tells its client why a node is not ready, and when to retry", async (_, target, text) => {
  const response = await gatewayWith(() => "quorum").get(target);
  expect(response).toMatchObject({
    status: 503,
    headers: { "x-cairn-error": "NOT_READY", "retry-after": "1" },
    body: expect.stringContaining(text),
  });
});

test("a failed health check has a cause, as has every other 500, 503 and 507", async () => {
  const response = await gatewayWith(() => "quorum").get("/minio/health/ready");
  expect(response?.headers["x-cairn-error"]).toBe("NOT_READY");
  expect(slowDown().extras.headers).toEqual({ "x-cairn-error": "LOG_BUSY", "retry-after": "1" });
  const causeOf = (code: string) => leaderError(code).extras.headers?.["x-cairn-error"];
  const codes = ["AuditBacklog", "AuditBegan", "InsufficientStorage", "Unknown", "NoSuchKey"];
  expect(codes.map(causeOf)).toEqual([
    "LOG_BUSY",
    "UNAVAILABLE",
    "CHUNK_FULL",
    "FAILED",
    undefined,
  ]);
});
