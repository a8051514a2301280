import { expect, spyOn, test } from "bun:test";
import { obstacles } from "../../src/cmd/node/drain.ts";
import { statusLines } from "../../src/cmd/status/screen.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { assess, examine } from "../../src/engine/health/assess.ts";
import type { Overview } from "../../src/engine/health/overview.ts";
import { metricsText } from "../../src/engine/http/metrics.ts";
import { Monitor, type MonitorOptions } from "../../src/engine/node/daemon/monitor.ts";
import { EventLog } from "../../src/engine/node/events/event-log.ts";
import { gather, type Source } from "../../src/engine/node/overview/gather.ts";

const MEMBERS = [
  { id: "a", roles: ["primary"] },
  { id: "b", roles: ["secondary"] },
  { id: "c", roles: ["secondary"] },
];
const MERGE = { signedSize: 5, size: 5, positions: { b: 5, c: 5 }, latch: null };
const LOG = { primary: "a", backupquorum: 1, orderSize: 5, verifiedSize: 5, publishedSize: 5 };

type Differences = {
  status?: object;
  silent?: string[];
  metrics?: string;
  volumes?: object[];
  s3?: object;
};

/** A node without `/events`, as in an older release. `a` leads. */
function node(
  id: string,
  { status, silent = [], metrics = "", volumes = [], s3 }: Differences = {},
): Source {
  const bodies: Record<string, unknown> = {
    "/status": {
      id,
      cluster: "c0ffee",
      ready: true,
      missing: [],
      members: MEMBERS,
      log: id === "a" ? { ...LOG, merge: MERGE } : LOG,
      paxos: { leader: "a", isSettledLeader: id === "a", applied: 9, silent, voteless: null },
      ...status,
    },
    "/volumes": { volumes },
    "/s3/status": { buckets: 0, uploads: 0, underReplicated: 0, ...s3 },
  };
  const get = async (path: string): Promise<string> => {
    if (path === "/metrics") return metrics;
    if (path in bodies) return JSON.stringify(bodies[path]);
    throw new EngineError("NOT_FOUND", path);
  };
  return { id, admin: `http://${id}`, get };
}

const dead = (id: string): Source => ({
  ...node(id),
  get: () => Promise.reject(new EngineError("UNAVAILABLE", "refused")),
});
const overviewOf = async (...sources: Source[]): Promise<Overview> =>
  assess(await gather(sources), new Date());
const statesOf = ({ state, nodes }: Overview): string[] => [state, ...nodes.map((n) => n.state)];

test("members that could not be asked count as the leader hears them", async () => {
  expect(statesOf(await overviewOf(node("a")))).toEqual(["healthy", "ready", "up", "up"]);
  const overview = await overviewOf(node("a", { silent: ["c"] }));
  expect(statesOf(overview)).toEqual(["degraded", "ready", "up", "down"]);
});

test("a member that is heard but does not answer is unreachable, and still signs", async () => {
  const overview = await overviewOf(node("a"), dead("b"), node("c", { status: { cluster: "x" } }));
  expect(overview.problems).toEqual([
    "node b is unreachable: refused",
    "node c is unreachable: http://c belongs to another cluster",
  ]);
  expect(overview.log?.signing).toBe("ok");
});

test("the majority's view counts, not that of a node that is cut off", async () => {
  const missing = [{ step: "quorum", detail: "no leader" }];
  const cutOff = node("c", { status: { ready: false, missing } });
  const overview = await overviewOf(cutOff, node("a"), node("b"));
  expect(statesOf(overview)).toEqual(["degraded", "ready", "ready", "waiting"]);
  expect((await overviewOf(cutOff)).state).toBe("unavailable");
});

test("nodes that a recovery removed are down until they are replaced", async () => {
  const paxos = { leader: "a", isSettledLeader: true, applied: 9, members: ["a"], silent: [] };
  const overview = await overviewOf(node("a", { status: { paxos } }), dead("b"));
  expect(statesOf(overview)).toEqual(["degraded", "ready", "down", "down"]);
  expect(overview.log?.signing).toBe("blocked");
});

test("a deposed primary that does not know it yet is not shown as the primary", async () => {
  const log = { ...LOG, epoch: 2, primary: "b" };
  const overview = await overviewOf(
    node("a", { status: { log: { ...LOG, epoch: 1, merge: MERGE } } }),
    node("b", { status: { log: { ...log, merge: { ...MERGE, signedSize: 99 } } } }),
    node("c", { status: { log } }),
  );
  expect(overview.log).toMatchObject({ primary: "b", merge: { signedSize: 99 } });
});

test.each([
  [{ publishedSize: null, merge: { ...MERGE, signedSize: null } }, "", "run `cairn log init` on a"],
  [{ merge: { ...MERGE, latch: { code: "LOG_HEAD_FORK" } } }, "", "stopped with LOG_HEAD_FORK"],
  [{ backupquorum: 2, merge: MERGE }, "", "only 1 of 2 secondaries are up"],
  [{ merge: MERGE }, "cairn_log_stalled 1\n", "entries have waited"],
])("a log that cannot sign says why (%#)", async (log, metrics, why) => {
  const primary = node("a", { status: { log: { ...LOG, ...log } }, metrics, silent: ["c"] });
  const { state, services, problems } = await overviewOf(primary);
  expect([state, services.log.state]).toEqual(["degraded", "unavailable"]);
  expect(problems.at(-1)).toContain(why);
});

test("damage, low disk space and a sync are shown, with control characters escaped", async () => {
  const damage = [{ part: "log", detail: "key \u001b[2J", repair: "cairn log scrub" }];
  const missing = [{ step: "sync", percent: 42, detail: "copying" }];
  const overview = await overviewOf(
    node("a", { metrics: "cairn_disk_low 1\n" }),
    node("b", { status: { damage } }),
    node("c", { status: { ready: false, missing } }),
  );
  const screen = statusLines(overview).join("\n");
  expect(screen).toMatch(/^c +syncing 42% /m);
  expect(screen).toContain("node a is low on disk space");
  expect(screen).toMatch(/the log of node b is damaged: key \\.*; run `cairn log scrub`/);
  expect(screen).not.toContain("\u001b");
});

test("of many volumes, the unhealthy ones come first and the rest are cut off", async () => {
  const volumes = [...Array(500).keys()].map((n) => ({
    name: `v${n}`,
    state: n < 490 ? "ok" : "degraded",
  }));
  const overview = await overviewOf(node("a", { volumes }));
  expect([overview.volumeCount, overview.volumes?.length]).toEqual([500, 100]);
  expect(overview.volumes?.[0]?.name).toBe("v490");
  expect(overview.problems.slice(5)).toEqual(["5 more volumes with problems"]);
});

test("a leader whose release has no volumes is healthy, and another node lists them", async () => {
  const leader = node("a");
  const old: Source = {
    ...leader,
    get: (path) => leader.get(path === "/status" || path === "/metrics" ? path : "/unknown"),
  };
  expect(await overviewOf(old)).toMatchObject({ state: "healthy", volumes: [], s3: null });
  const newer = node("b", { volumes: [{ name: "data", state: "ok" }] });
  expect(await overviewOf(old, newer)).toMatchObject({ state: "healthy", volumeCount: 1 });
});

const obstaclesTo = async (id: string, ...sources: Source[]): Promise<string[]> =>
  obstacles(examine(await gather(sources), new Date()), id);

test("a half-removed member is a problem, and S3 cannot count on it", async () => {
  const cluster = (leaving: string[]): Source[] =>
    MEMBERS.map(({ id }) => {
      const paxos = { leader: "a", isSettledLeader: id === "a", leaving };
      return node(id, { status: { paxos, security: { listen: { s3: "127.0.0.1:7105" } } } });
    });
  expect(await obstaclesTo("b", ...cluster([]))).toEqual([]);
  expect(await obstaclesTo("b", ...cluster(["c"]))).toEqual([
    expect.stringContaining("S3 needs 2 and would have 1"),
  ]);
  expect((await overviewOf(...cluster(["c"]))).problems).toEqual([
    expect.stringMatching(/^node c is being removed.* --cancel$/),
  ]);
});

test("a node whose disk is stalled counts towards no quorum", async () => {
  const clock = spyOn(performance, "now").mockReturnValue(0);
  const facts = { last: 9, applied: 9, isFull: false };
  const replica = {
    facts: () => facts,
    sync: () => ({}),
    memberIds: () => [],
    silent: () => [],
    hasQuorum: () => false,
    voteless: () => null,
  };
  const snapshot = (): never => {
    throw new EngineError("STORE_CORRUPT", "no log");
  };
  const monitor = new Monitor({
    node: { members: [], self: { name: "c" }, merge: {} },
    disk: { snapshot },
    replica,
    s3: { lastCollect: null },
    events: new EventLog({ write: () => {} }),
  } as unknown as MonitorOptions);
  const clusterAt = (nowMs: number, change: Partial<typeof facts> = {}): Source[] => {
    clock.mockReturnValue(nowMs);
    Object.assign(facts, change);
    return [node("a"), node("b"), node("c", { metrics: metricsText(monitor.metrics()) })];
  };
  const [idle, behind, moving, stalled, recovered] = [
    clusterAt(60_000),
    clusterAt(70_000, { last: 20 }),
    clusterAt(80_000, { applied: 10 }),
    clusterAt(90_000, { last: 30 }),
    clusterAt(91_000, { applied: 30 }),
  ] as const;
  monitor.close();
  clock.mockRestore();
  for (const sources of [idle, behind, moving, recovered])
    expect(await obstaclesTo("b", ...sources)).toEqual([]);
  expect(await obstaclesTo("b", ...stalled)).toContain(
    "Paxos needs 2 and would have 1 (c not available)",
  );
  expect((await overviewOf(...stalled)).problems).toEqual([
    expect.stringContaining("the disk of node c is stalled"),
  ]);
});

test("the leader of another cluster at a member's address does not speak for this one", async () => {
  const stranger = node("a", {
    status: { cluster: "x", members: MEMBERS.slice(0, 1) },
    volumes: [{ name: "theirs", state: "ok" }],
  });
  const paxos = { leader: "b", isSettledLeader: true, silent: ["a"] };
  const overview = await overviewOf(stranger, node("b", { status: { paxos } }), node("c"));
  expect(overview).toMatchObject({ cluster: "c0ffee", state: "degraded", volumeCount: 0 });
  expect(overview.problems[0]).toBe("node a is down: http://a belongs to another cluster");
});

test("changes to audited buckets show while they wait for the log, and are a problem after a minute", async () => {
  const waiting = async (waitedMs: number) => {
    const s3 = { auditBacklog: 7, auditWaitsSinceMs: 1_000_000 - waitedMs };
    const sources = ["a", "b", "c"].map((id) => node(id, { s3 }));
    return assess(await gather(sources), new Date(1_000_000));
  };
  expect((await waiting(59_000)).services.s3).toMatchObject({
    state: "healthy",
    summary: expect.stringContaining("7 changes to audited buckets not in the log yet"),
  });
  const { services, problems } = await waiting(130_000);
  expect(services.s3.state).toBe("degraded");
  expect(problems).toEqual([expect.stringContaining("oldest for 2 minutes")]);
});
