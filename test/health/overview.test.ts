import { expect, spyOn, test } from "bun:test";
import { statusLines } from "../../src/cmd/status/screen.ts";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { REAL_CLOCK } from "../../src/engine/calls/task-deps.ts";
import { assessHealth, assessInDetail } from "../../src/engine/health/assess.ts";
import {
  type Overview,
  ZONE_SERVICES,
  zoneVoteWarnings,
} from "../../src/engine/health/overview.ts";
import { LOG_PRIMARY, LOG_SECONDARIES } from "../../src/engine/health/quorums.ts";
import { toPromise } from "../../src/engine/host/task.ts";
import { METRICS, metricsText } from "../../src/engine/http/metrics.ts";
import { type SamplerOptions, StateSampler } from "../../src/engine/node/daemon/sampler.ts";
import { StallWatch } from "../../src/engine/node/daemon/stall-watch.ts";
import { EventLog } from "../../src/engine/node/events/event-log.ts";
import { overviewMetrics } from "../../src/engine/node/overview/metrics.ts";
import { httpReportSource } from "../../src/engine/node/overview/route.ts";
import type { AdminNode } from "../../src/engine/operations/admin-calls.ts";
import { drainObstacles, gatewayObstacles } from "../../src/engine/operations/drain-obstacles.ts";
import { gatherReports } from "../../src/engine/operations/gather.ts";
import { QUIET_METRICS, s3StatusOf, statusOf, volumeOf } from "../admin/made-up.ts";

type Source = AdminNode & { get: Parameters<typeof httpReportSource>[1] };
const gather = (sources: Source[]) =>
  toPromise(
    gatherReports(
      REAL_CLOCK,
      sources.map((each) => httpReportSource(each, each.get)),
    ),
  );

const IDS = ["a", "b", "c"];

type Differences = {
  status?: object;
  silent?: string[];
  metrics?: string;
  volumes?: object[];
  s3?: object;
  /** Other bodies by route. A string is sent as it is, and an error is thrown. */
  bodies?: Record<string, unknown>;
};

/** A node without `/events`. `a` leads. */
function node(id: string, differences: Differences = {}): Source {
  const { status, silent = [], metrics = "", volumes = [], s3 } = differences;
  const bodies: Record<string, unknown> = {
    "GET /status": statusOf(id, { paxos: { silent }, ...status }),
    "GET /metrics": QUIET_METRICS + metrics,
    "GET /volumes": { volumes },
    "GET /s3/status": s3StatusOf(id, s3),
    "GET /peers": { unreached: [] },
    "GET /unfinished": { volumes: [], buckets: [], imports: [] },
    ...differences.bodies,
  };
  const get: Source["get"] = async (route) => {
    const body = bodies[route] ?? { error: { code: "NOT_FOUND", message: "unknown path /" } };
    if (body instanceof EngineError) throw body;
    const text = typeof body === "string" ? body : JSON.stringify(body);
    return { status: route in bodies ? 200 : 404, headers: new Headers(), body: utf8(text) };
  };
  return { id, admin: `http://${id}`, token: null, get };
}

/** All three nodes, with the same differences. */
const all = (differences: Differences = {}): Source[] => IDS.map((id) => node(id, differences));
const step = (name: string, detail: string): object => ({
  step: name,
  percent: 42,
  etaMs: null,
  detail,
});

const dead = (id: string): Source => ({
  ...node(id),
  get: () => Promise.reject(new EngineError("UNAVAILABLE", "refused")),
});
const overviewOf = async (...sources: Source[]): Promise<Overview> =>
  assessHealth(await gather(sources), new Date());
const statesOf = ({ state, nodes }: Overview): string[] => [state, ...nodes.map((n) => n.state)];

test("members that could not be asked are up if the leader hears them, and no more is known", async () => {
  expect(statesOf(await overviewOf(node("a")))).toEqual(["degraded", "ready", "up", "up"]);
  const overview = await overviewOf(node("a", { silent: ["c"] }));
  expect(statesOf(overview)).toEqual(["degraded", "ready", "up", "down"]);
});

test("a node whose clock is off is named, and two that differ are named both", async () => {
  const at = (id: string, days: number): Source =>
    node(id, { status: { timeMs: Date.now() + days * 86_400_000 } });
  const problemsOf = async (...sources: Source[]) => (await overviewOf(...sources)).problems;
  expect(await problemsOf(at("a", 9), at("b", 9), at("c", 9.0001))).toEqual([]);
  expect(await problemsOf(at("a", 365.02), at("b", 0), at("c", 0))).toEqual([
    "the clock of node a is 365d 0h ahead of those of the other nodes",
  ]);
  expect(await problemsOf(at("a", 0), at("b", -2.02), at("c", 0))).toEqual([
    "the clock of node b is 2d 0h behind those of the other nodes",
  ]);
  expect(await problemsOf(at("a", 0), at("b", -2.02), dead("c"))).toContain(
    "the clock of node a is 2d 0h ahead of that of node b, and no majority tells which is right",
  );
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
  const missing = [step("quorum", "no leader")];
  const cutOff = node("c", { status: { ready: false, missing } });
  const overview = await overviewOf(cutOff, node("a"), node("b"));
  expect(statesOf(overview)).toEqual(["degraded", "ready", "ready", "waiting"]);
  expect((await overviewOf(cutOff)).state).toBe("unavailable");
});

test("followers whose leader has just fallen silent are not cut off", async () => {
  const bodies = { "GET /peers": { unreached: ["a"] } };
  const overview = await overviewOf(node("b", { bodies }), node("c", { bodies }), dead("a"));
  expect(overview.quorums[0]).toMatchObject({ name: "Paxos", available: ["b", "c"] });
  expect(overview.problems.join()).not.toContain("cut off:");
  expect(overview.leader).toBeNull();
  expect((await overviewOf(node("b", { bodies }), node("c"), dead("a"))).leader).toBe("a");
});

test("nodes that a recovery removed are down until they are replaced", async () => {
  const paxos = { leader: "a", isSettledLeader: true, applied: 9, members: ["a"], silent: [] };
  const overview = await overviewOf(node("a", { status: { paxos } }), dead("b"));
  expect(statesOf(overview)).toEqual(["degraded", "ready", "down", "down"]);
  expect(overview.log?.signing).toBe("blocked");
});

test("a deposed primary that does not know it yet is not shown as the primary", async () => {
  const log = { epoch: 2, primary: "b" };
  const { merge } = statusOf("a")["log"] as { merge: object };
  const overview = await overviewOf(
    node("a"),
    node("b", { status: { log: { ...log, merge: { ...merge, signedSize: 99 } } } }),
    node("c", { status: { log } }),
  );
  expect(overview.log).toMatchObject({ primary: "b", merge: { signedSize: 99 } });
});

test.each([
  [{ publishedSize: null, merge: { signedSize: null } }, "", "run `cairn log init` on a"],
  [{ merge: { latch: { code: "LOG_HEAD_FORK", detail: "" } } }, "", "stopped with LOG_HEAD_FORK"],
  [{ backupquorum: 2 }, "", "only 1 of 2 secondaries are up"],
  [{}, "cairn_log_stalled 1\n", "entries have waited"],
])("a log that cannot sign says why (%#)", async (log, metrics, why) => {
  const primary = node("a", { status: { log }, metrics, silent: ["c"] });
  const { state, services, problems } = await overviewOf(primary);
  expect([state, services.log.state]).toEqual(["degraded", "unavailable"]);
  expect(problems.at(-1)).toContain(why);
});

test("damage, low disk space and a sync are shown, with control characters escaped", async () => {
  const damage = [
    { part: "log", detail: "key \u001b[2J", repair: "cairn log scrub", isRepairing: false },
  ];
  const missing = [step("sync", "copying")];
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
  const volumes = [...Array(500).keys()].map((n) =>
    volumeOf(`v${n}`, { state: n < 490 ? "ok" : "degraded" }),
  );
  const overview = await overviewOf(...all({ volumes }));
  expect([overview.volumeCount, overview.volumes?.length]).toEqual([500, 100]);
  expect(overview.volumes?.[0]?.name).toBe("v490");
  expect(overview.problems.slice(5)).toEqual(["5 more volumes with problems"]);
});

const obstaclesTo = async (id: string, ...sources: Source[]): Promise<string[]> =>
  drainObstacles(assessInDetail(await gather(sources), new Date()), id);

test.each([
  [METRICS.chunksRefilling, "degraded"],
  [METRICS.chunksUnchecked, "healthy"],
] as const)(
  "a node that may lack chunks holds up the drain of any other (%s)",
  async (name, state) => {
    const cluster = all().with(2, node("c", { metrics: `${name} 1\n` }));
    expect((await overviewOf(...cluster)).services.s3.state).toBe(state);
    expect(await obstaclesTo("b", ...cluster)).toEqual(["c is checking and refilling its disks"]);
    expect(await obstaclesTo("c", ...cluster)).toEqual([]);
  },
);

test("while the log's primary is away, a drain leaves one secondary to take its place", async () => {
  const health = assessInDetail(await gather(all()), new Date());
  const obstaclesWith = (primaryMargin: number, needed: number): string[] => {
    const members = ["b", "c", "d", "e"];
    const quorums = [
      { name: LOG_PRIMARY, members: ["a"], available: [], needed: 1, margin: primaryMargin },
      { name: LOG_SECONDARIES, members, available: members, needed, margin: 4 - needed },
    ];
    return drainObstacles({ ...health, quorums }, "b");
  };
  expect(obstaclesWith(0, 3)).toEqual([]);
  expect(obstaclesWith(-1, 2)).toEqual([]);
  expect(obstaclesWith(-1, 3)).toEqual([expect.stringContaining("needs 3 and would have 2")]);
});

test("a node tells what is unfinished, and the silence of all is no good news", async () => {
  const withAnswer = (answer: object): Promise<Overview> =>
    overviewOf(...all({ bodies: { "GET /unfinished": answer } }));
  const nothing = { volumes: [], buckets: [], imports: [] };
  expect((await withAnswer(nothing)).state).toBe("healthy");
  expect((await withAnswer(new EngineError("TIMEOUT", "late"))).state).toBe("degraded");
  for (const [kind, service] of Object.entries({
    volumes: "volumes",
    buckets: "s3",
    imports: "kv",
  }))
    expect(await withAnswer({ ...nothing, [kind]: ["x"] })).toMatchObject({
      state: "degraded",
      services: { [service]: { state: "degraded" } },
    });
});

test("a volume with too few mirrors degrades the cluster, and the advice names its command", async () => {
  const mirrors = (volumeOf("")["mirrors"] as object[]).slice(0, 1);
  const few = { mirrors, state: "degraded", wantedMirrors: null, missingMirrors: 2 };
  const nodes = all({ volumes: [volumeOf("one", few), volumeOf("three")] });
  const overview = await overviewOf(...nodes);
  expect(overview.state).toBe("degraded");
  expect(overview.problems).toEqual([
    "volume one is degraded: it has 1 mirror, and no number of mirrors is set for it",
  ]);
  const { problems } = assessInDetail(await gather(nodes), new Date());
  expect(problems[0]?.fix).toContain("`cairn volume set one --mirrors 3`");
});

test("an overdue snapshot is a problem with its cause, and a schedule that is on time is none", async () => {
  const onTime = volumeOf("logs", { snapshotSchedule: "1h:24", overdueSnapshot: null });
  expect((await overviewOf(...all({ volumes: [onTime] }))).state).toBe("healthy");
  const overdueSnapshot = { lateMs: 7_200_000, reason: "its disk is full" };
  const late = [..."abcdefg"].map((name) => volumeOf(name, { overdueSnapshot }));
  const nodes = all({ volumes: [onTime, ...late] });
  const { overview, problems } = assessInDetail(await gather(nodes), new Date());
  expect(overview.services.volumes.state).toBe("degraded");
  expect(problems[0]).toMatchObject({
    check: "volumes",
    text: "the scheduled snapshot of volume a is overdue by 2h 0m: its disk is full",
  });
  expect(overview.problems.slice(5)).toEqual(["2 more volumes with an overdue snapshot"]);
});

test("each part shows its oldest scrub, and none while a node has not ended one", async () => {
  const overview = await overviewOf(
    node("a", { status: { scrubAgesMs: { store: 1_000, log: null, s3: 7_200_000 } } }),
    node("b", { status: { scrubAgesMs: { store: 65_000, log: 0, s3: 0 } } }),
    node("c"),
  );
  expect(overview.state).toBe("healthy");
  expect(overview.scrubAgesMs).toEqual({ store: 65_000, log: null, s3: 7_200_000 });
  expect(statusLines(overview)).toContain("last scrub: store 1m 5s ago, log none, s3 2h 0m ago");
  expect(statusLines(await overviewOf(...all())).join()).not.toContain("scrub");
});

test("a half-removed member is a problem, and S3 cannot count on it", async () => {
  const cluster = (leaving: string[]): Source[] =>
    all({ status: { paxos: { leaving }, security: { listen: { s3: "127.0.0.1:7105" } } } });
  expect(await obstaclesTo("b", ...cluster([]))).toEqual([]);
  expect(await obstaclesTo("b", ...cluster(["c"]))).toEqual([
    expect.stringContaining("S3 needs 2 and would have 1"),
  ]);
  expect((await overviewOf(...cluster(["c"]))).problems).toEqual([
    expect.stringMatching(/^node c is being removed.* --cancel$/),
  ]);
});

test("an unfinished removal of the storage role is a problem, with both ways out", async () => {
  const paxos = { closingStorages: ["c"] };
  const leader = node("a", { status: { paxos, log: { merge: { readCount: 0 } } } });
  const { problems } = await overviewOf(leader, ...all({ status: { paxos } }).slice(1));
  expect(problems).toEqual([
    expect.stringMatching(/^node c is giving up the storage role.*remove storage.*add storage`$/),
  ]);
});

test.each(["leaving", "closingStorages"])(
  "a node in %s takes no log entries, so it is no spare for their storage",
  async (mark) => {
    const members = ["a", "b", "c"].map((id) => ({ id, roles: ["storage"], admin: "" }));
    const status = { members, paxos: { [mark]: ["c"] }, log: { storagequorum: 2 } };
    const { quorums } = await overviewOf(...all({ status }));
    expect(quorums.find(({ name }) => name === "log storage")).toMatchObject({
      available: ["a", "b"],
      margin: 0,
    });
  },
);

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
  const events = new EventLog({ write: () => {} });
  const monitor = new StateSampler({
    node: { members: [], self: { name: "c" }, merge: {} },
    disk: { snapshot },
    replica,
    s3: { lastCollect: null, roundTripMs: () => ({}) },
    events,
    stalls: new StallWatch(events),
  } as unknown as SamplerOptions);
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
    status: { cluster: "x", members: [] },
    volumes: [volumeOf("theirs")],
  });
  const paxos = { leader: "b", isSettledLeader: true, silent: ["a"] };
  const overview = await overviewOf(stranger, node("b", { status: { paxos } }), node("c"));
  expect(overview).toMatchObject({ cluster: "c0ffee", state: "degraded", volumeCount: 0 });
  expect(overview.problems[0]).toBe("node a is down: http://a belongs to another cluster");
});

test("changes to audited buckets show while they wait for the log, and are a problem after a minute", async () => {
  const waiting = async (waitedMs: number) => {
    const s3 = { auditBacklog: 7, auditWaitsSinceMs: 1_000_000 - waitedMs };
    return assessHealth(await gather(all({ s3 })), new Date(1_000_000));
  };
  expect((await waiting(59_000)).services.s3).toMatchObject({
    state: "healthy",
    summary: expect.stringContaining("7 changes to audited buckets not in the log yet"),
  });
  const { services, problems } = await waiting(130_000);
  expect(services.s3.state).toBe("degraded");
  expect(problems).toEqual([expect.stringContaining("oldest for 2 minutes")]);
});

test("a subscriber's backlog shows at once, and is a problem after a minute or with a gap", async () => {
  const behind = async (waitedMs: number, missed = 0) => {
    const lag = {
      backlog: 7,
      waitsSinceMs: 1_000_000 - waitedMs,
      missed,
      failure: "it is away",
      key: null,
    };
    const s3 = { subscribers: [{ bucket: "docs", type: "webhook", name: "main", ...lag }] };
    return assessHealth(await gather(all({ s3 })), new Date(1_000_000));
  };
  expect((await behind(59_000)).services.s3).toMatchObject({
    state: "healthy",
    summary: expect.stringContaining("7 changes waiting for subscribers"),
  });
  expect(await behind(130_000)).toMatchObject({
    state: "degraded",
    problems: ["the webhook main of docs is 7 changes behind, the oldest by 2 minutes: it is away"],
  });
  expect((await behind(0, 1)).problems).toEqual([expect.stringContaining("has missed 1 change,")]);
});

test("the gists of those problems, which captures keep, name no bucket, subscriber or target", async () => {
  const lag = { bucket: "marked", type: "webhook", name: "marked", failure: "marked" };
  const s3 = { subscribers: [{ ...lag, backlog: 1, waitsSinceMs: 0, missed: 0, key: null }] };
  const publish = [{ target: "s3:marked", size: 0, error: { code: "FAILED", message: "marked" } }];
  const primary = node("a", { s3, status: { log: { merge: { publish } } } });
  const { problems } = assessInDetail(await gather([primary, node("b"), node("c")]), new Date());
  expect(problems.map(({ gist }) => gist).sort()).toEqual([
    "a subscriber of S3 is behind",
    "the log is not copied to a target",
  ]);
});

test("a target to which the log cannot be published is a problem", async () => {
  const error = { code: "S3_DENIED", message: "refused" };
  const publish = [
    { target: "dir:fine", size: 1, error: null },
    { target: "s3:logs", size: 0, error },
  ];
  const primary = node("a", { status: { log: { merge: { publish } } } });
  const { services, problems } = await overviewOf(primary, node("b"), node("c"));
  expect(services.log.state).toBe("degraded");
  expect(problems).toEqual(["the log is not copied to s3:logs: S3_DENIED: refused"]);
});

test("a mirror that is stale or cannot be read does not count towards the write quorum", async () => {
  const withMirror = (c: object): Source[] => all({ volumes: [volumeOf("data", {}, { c })] });
  expect(await obstaclesTo("b", ...withMirror({}))).toEqual([]);
  for (const mirror of [{ state: "stale" }, { reason: "its disk failed" }])
    expect(await obstaclesTo("b", ...withMirror(mirror))).toEqual([
      "volume data needs 2 and would have 1 (c not available)",
    ]);
});

const FEW_COPIES =
  "S3 has chunks with too few copies: `cairn debug waiting` says what the repairs wait for; if nodes are full, make room, then run `cairn s3 scrub`";

test("a node whose chunk store is stalled can be drained although it lacks copies", async () => {
  const s3 = { underReplicated: 1 };
  const metrics = 'cairn_data_disk_stalled{folder="chunks"} 1\n';
  const sources = all({ s3 }).with(2, node("c", { s3, metrics }));
  expect(await obstaclesTo("c", ...sources)).toEqual([]);
  expect(await obstaclesTo("b", ...sources)).toContainEqual(FEW_COPIES);
});

const LATE = new EngineError("TIMEOUT", "too late");

test("another node is asked when the leader does not count S3 or list the volumes", async () => {
  const known = { s3: { underReplicated: 7 }, volumes: [volumeOf("data")] };
  for (const body of [LATE, "not JSON", s3StatusOf("a", { underReplicated: undefined })]) {
    const leader = node("a", { bodies: { "GET /s3/status": body, "GET /volumes": body } });
    const sources = [leader, node("b", { bodies: { "GET /s3/status": LATE } }), node("c", known)];
    expect(await overviewOf(...sources)).toMatchObject({ volumes: [], s3: known.s3 });
    expect(await obstaclesTo("b", ...sources)).toEqual([FEW_COPIES]);
  }
});

const cWith = (differences: Differences): Source[] => all().with(2, node("c", differences));
const without = (name: string): Source[] =>
  cWith({ bodies: { "GET /metrics": QUIET_METRICS.replace(`${name} 0\n`, "") } });
const OF_NODES = ["kv", "log", "s3"];

test.each<[string, Source[], string[]]>([
  ["/s3/status", all({ bodies: { "GET /s3/status": LATE } }), ["s3"]],
  ["the count of chunks", all({ s3: { underReplicated: undefined } }), ["s3"]],
  ["the audit backlog", all({ s3: { auditBacklog: undefined } }), ["s3"]],
  ["/volumes", all({ bodies: { "GET /volumes": LATE } }), ["volumes"]],
  ["a volume's mirrors", all({ volumes: [volumeOf("data", { mirrors: undefined })] }), ["volumes"]],
  ["a node's address", all().slice(0, 2), OF_NODES],
  ["a node's /status", cWith({ bodies: { "GET /status": LATE } }), OF_NODES],
  ["a node's /metrics", cWith({ bodies: { "GET /metrics": LATE } }), OF_NODES],
  ["a node's /peers", cWith({ bodies: { "GET /peers": LATE } }), OF_NODES],
  ["a node's damage", cWith({ status: { damage: undefined } }), OF_NODES],
  ["a node's secret", cWith({ status: { secret: undefined } }), OF_NODES],
  ["a node's vote", cWith({ status: { paxos: { voteless: undefined } } }), OF_NODES],
  ["a node's store", cWith({ status: { paxos: null } }), OF_NODES],
  ["a node's log", cWith({ status: { log: null } }), OF_NODES],
  ["the merge", all({ status: { log: { merge: undefined } } }), OF_NODES],
  ["the gauge of lost chunks", without(METRICS.chunksLost), OF_NODES],
  ["the gauge of a stalled disk", without(METRICS.diskStalled), OF_NODES],
  ["the gauge of a stalled log", without(METRICS.logStalled), OF_NODES],
  [
    "a mirror's node",
    all({ volumes: [volumeOf("data")] }).slice(0, 2),
    ["kv", "log", "volumes", "s3"],
  ],
])("a missing report is no good news: %s", async (_, sources, unknown) => {
  const health = assessInDetail(await gather(sources), new Date());
  const { state, services } = health.overview;
  const unwell = Object.entries(services).filter(([, each]) => each.state !== "healthy");
  expect([state, unwell.map(([name, each]) => `${name} ${each.state}`)]).toEqual([
    "degraded",
    unknown.map((name) => `${name} unknown`),
  ]);
  expect(drainObstacles(health, "b")).not.toEqual([]);
  const metrics = metricsText(overviewMetrics(health.overview));
  for (const service of unknown)
    for (const name of ["state", "unknown"])
      expect(metrics).toContain(`cairn_cluster_service_${name}{service="${service}"} 1`);
});

test("a node that gives no report is in no margin, and the log's signing is unknown without the primary", async () => {
  expect((await overviewOf(...all())).quorums[0]).toMatchObject({ name: "Paxos", margin: 1 });
  const { quorums, log } = await overviewOf(dead("a"), node("b"), node("c"));
  expect([quorums[0]?.margin, log?.signing]).toEqual([0, "unknown"]);
});

test("a cluster is not healthy while one of its services is not", async () => {
  const withoutC = [
    { id: "a", roles: ["primary"], admin: "" },
    { id: "b", roles: ["secondary"], admin: "" },
  ];
  for (const members of [[], withoutC]) {
    const { state, problems } = await overviewOf(...all({ status: { members } }));
    expect([state, problems[0]]).toEqual(["degraded", expect.stringContaining("service kv is")]);
  }
});

test("a node that is stopping, or not ready for an unknown reason, counts towards no quorum", async () => {
  const waiting = (...steps: string[]): Source[] =>
    cWith({ status: { ready: false, missing: steps.map((name) => step(name, name)) } });
  for (const sources of [waiting("stop"), waiting("secret", "new"), waiting()])
    expect(await obstaclesTo("b", ...sources)).toContain(
      "Paxos needs 2 and would have 1 (c not available)",
    );
  expect(await obstaclesTo("c", ...waiting("stop"))).toEqual([]);
  expect(await obstaclesTo("b", ...waiting("secret"))).toEqual([]);
});

test("drain waits if another member answers at the node's address", async () => {
  expect(await obstaclesTo("b", node("a"), { ...node("c"), id: "b" }, node("c"))).toEqual([
    "the state of b is unknown: it gives no report",
  ]);
});

test("drain waits for a gateway that does not say which chunk stores it uses", async () => {
  const health = assessInDetail(await gather(all()), new Date());
  const silent = { node: "c", answer: LATE };
  expect(gatewayObstacles(health, "b", [silent])).toEqual([expect.stringContaining("too late")]);
});

/** Three storage nodes with automatic failover, in these zones. */
function zoned(zones: string, { status, s3, ...rest }: Differences = {}): Promise<Overview> {
  const members = IDS.map((id) => ({
    id,
    admin: "",
    roles: [id === "a" ? "primary" : "secondary", "storage", "frontend"],
  }));
  const paxos = { zones: Object.fromEntries(IDS.map((id, at) => [id, zones[at]])) };
  const common = { members, paxos, canTakeOver: true, log: { storagequorum: 2 } };
  return overviewOf(
    ...all({ ...rest, status: { ...common, ...status }, s3: { confined: {}, ...s3 } }),
  );
}

test("a zone's loss is survived only if each service keeps its quorum and its data elsewhere", async () => {
  const failing = async (zones: string, differences?: Differences): Promise<string[]> =>
    (await zoned(zones, differences)).zones.flatMap((zone) =>
      ZONE_SERVICES.filter((service) => !zone[service].survives).map(
        (service) => `${zone.name} ${service}`,
      ),
    );
  expect(await failing("xyz", { volumes: [volumeOf("v")] })).toEqual([]);
  expect(await failing("xyy")).toEqual(["y paxos", "y log", "y s3", "y volumes"]);
  expect(await failing("xyz", { s3: { confined: { y: 2 } } })).toEqual(["y s3"]);
  expect(await failing("xyz", { s3: { confined: null } })).toEqual(["x s3", "y s3", "z s3"]);
  expect(await failing("xyz", { status: { canTakeOver: false } })).toEqual(["x log"]);
  expect(await failing("xyz", { status: { log: { storagequorum: 1 } } })).toEqual([
    "x log",
    "y log",
    "z log",
  ]);
  expect(await failing("xyz", { status: { log: { storagequorum: 2, backupquorum: 0 } } })).toEqual([
    "x log",
  ]);
  // With a write quorum of 1, a new owner must hear from every clean mirror.
  expect(await failing("xyz", { volumes: [volumeOf("v", { writeQuorum: 1 })] })).toEqual([
    "x volumes",
  ]);
});

test("a zone whose votes the others cannot do without is named, unless it is the only one", async () => {
  expect(zoneVoteWarnings(await zoned("xyy"))).toEqual([
    expect.stringContaining("without zone y, Paxos needs 2 and would have 1"),
  ]);
  for (const zones of ["xyz", "xxx"]) expect(zoneVoteWarnings(await zoned(zones))).toEqual([]);
});

test("the screen shows the zones, and each volume names those that it needs", async () => {
  const overview = await zoned("xyz", { volumes: [volumeOf("v", {}, { c: { state: "stale" } })] });
  expect(overview.volumes?.[0]?.needsZones).toEqual(["x", "y"]);
  const screen = statusLines(overview).join("\n");
  expect(screen).toMatch(/^y +b +survives +survives +survives +fails$/m);
  expect(screen).toContain("without zone y, volumes fails: volume v needs 2 and would have 1");
});

test("a drained node is shown until it serves in another process", async () => {
  const reserved = { id: "c", run: "1" };
  const shown = async (status: object) =>
    (
      await overviewOf(
        node("a"),
        node("b", { status: { reserved, paxos: { last: 10 } } }),
        node("c", { status }),
      )
    ).reserved;
  const starting = { run: "2", ready: false, missing: [step("open", "opening")] };
  expect(await Promise.all([{ run: "1" }, starting, { run: "2" }].map(shown))).toEqual([
    "c",
    "c",
    null,
  ]);
});

const DISK = {
  dir: "/mnt/one",
  state: "ok",
  reason: null,
  isSeparate: true,
  freeBytes: 2 ** 30,
  totalBytes: 2 ** 31,
  sharesWith: null,
};
const healthWith = async (differences: Differences) =>
  assessInDetail(await gather([node("a"), node("b"), node("c", differences)]), new Date());

test("a data disk that is low on inodes is a problem, unless it has no fixed number", async () => {
  const gistsWith = async (inodes: object): Promise<string[]> =>
    (await healthWith({ status: { disks: [{ ...DISK, ...inodes }] } })).problems.map(
      ({ gist }) => gist,
    );
  expect(await gistsWith({ freeInodes: 999, totalInodes: 100_000 })).toEqual([
    "a data disk of node c is low on inodes",
  ]);
  for (const inodes of [
    {},
    { freeInodes: 0, totalInodes: 0 },
    { freeInodes: 1_000, totalInodes: 100_000 },
  ])
    expect(await gistsWith(inodes)).toEqual([]);
});

test("the advice for a full disk names the garbage only where chunks are kept", async () => {
  const metrics = `${METRICS.diskLow} 1\n${METRICS.chunkStoredBytes} ${3 * 2 ** 30}\n`;
  const garbage = /garbage \(about 3(\.0)? GiB on this node\), delete objects/;
  expect((await healthWith({ metrics })).problems[0]?.fix).toMatch(garbage);
  const { problems } = await healthWith({
    metrics,
    status: { disks: [{ ...DISK, state: "full" }] },
  });
  expect(problems.map(({ fix }) => garbage.test(fix))).toEqual([true, false]);
});
