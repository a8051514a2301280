/** What a capture keeps of the nodes' reports, and what the world of a capture makes of that. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { EngineError } from "../../src/engine/base/errors.ts";
import { factsIn } from "../../src/engine/capture/facts.ts";
import { encodeCaptureFrame } from "../../src/engine/capture/format.ts";
import {
  adviceRecord,
  faultsRecord,
  findingsRecord,
  machineRecords,
} from "../../src/engine/capture/survey.ts";
import { assessInDetail } from "../../src/engine/health/assess.ts";
import { findingsIn, runDoctorChecks } from "../../src/engine/health/findings.ts";
import { QUIET_METRICS, statusOf, volumeOf } from "../admin/made-up.ts";
import { marksIn } from "./marks.ts";
import { problemsIn, unreproducedIn, worldOf } from "./world.ts";

/** c cannot call b, and its only data disk is missing. The log's witness fails, and others can read b's key. */
const FIXTURE = join(import.meta.dir, "../../fixtures/formats/capture-v2/troubled.capture");

/** Every text that a node reports is marked. a and b answer, and c is down. */
function markedSurvey() {
  const disks = ["ok", "ok", "missing", "foreign", "failed", "stalled", "full"].map((state) => ({
    ...{ dir: "/marked", state, reason: "marked", sameAs: "/marked", sharesWith: "/marked" },
    isSeparate: true,
  }));
  const witnesses = [{ name: "marked", size: 0, error: "marked", timeMs: 0 }];
  const statuses = [
    statusOf("a", {
      disks,
      version: "marked",
      paxos: { silent: ["c"], voteless: "marked" },
      log: { merge: { witnesses, withheld: "marked" } },
      damage: [{ part: "store", detail: "marked", repair: "marked", isRepairing: false }],
    }),
    statusOf("b", { ready: false, missing: [{ step: "sync", detail: "marked" }] }),
  ];
  const facts = {
    peers: ["b", "c"].map((id) => ({ id, address: "marked", error: "marked" })),
    openPorts: [{ name: "s3", address: "marked" }],
  };
  const common = {
    admin: "marked",
    metrics: QUIET_METRICS,
    events: [],
    unreached: [],
    clock: null,
  };
  const exposed = [{ path: "/marked", mode: "0644" }];
  const error = new EngineError("UNAVAILABLE", "marked");
  const nodes = [
    ...statuses.map((status) => ({
      ...common,
      id: status.id,
      status,
      facts,
      exposed,
      error: null,
    })),
    { ...common, id: "c", status: null, facts: null, exposed: [], error },
  ];
  const gathered = {
    reports: nodes,
    volumes: [{ ...volumeOf("v"), state: "degraded", reason: "marked" }],
    s3: null,
    unfinished: { volumes: [], buckets: ["marked"], imports: ["marked"] },
  };
  return { ...gathered, nodes, health: assessInDetail(gathered, new Date()) };
}

test("no text of a node's report reaches a capture", () => {
  const survey = markedSurvey();
  const findings = findingsIn(runDoctorChecks(survey));
  expect(findings.filter(({ problem }) => problem.includes("marked")).length).toBeGreaterThan(20);
  const records = [findingsRecord(survey), faultsRecord(survey.nodes[0], survey)];
  expect(records.flatMap((record) => marksIn(encodeCaptureFrame(0, record), ["marked"]))).toEqual(
    [],
  );
  expect(records[0].gists).toEqual(
    expect.arrayContaining([
      "the store of node a is damaged",
      "a data disk of node a is foreign",
      "the restore of a bucket is unfinished",
      "node b is syncing (sync)",
    ]),
  );
});

test("in a capture's world, use-disk takes a missing disk into use, and the node fills it", () => {
  const type = worldOf(FIXTURE);
  const put = "s3 bucket create trial; s3 put 300000 trial/x; run 5s show=none";
  expect(type(`heal; run 5s show=none; ${put}; status`)).toContain(
    "the disk /disk-1 of node c is missing: it has lost its mark",
  );
  expect(type("scrub")).toContain("scrub at c: 0 read");
  expect(type("node use-disk c disk-2")).toContain(
    "error[NOT_FOUND]: c has no disk disk-2; its disks are /disk-1",
  );
  expect(type("node use-disk c disk-1")).toContain("c uses /disk-1");
  const problems = problemsIn(type("run 10s show=none; status"));
  // The capture's own note on what it lacks stays.
  expect(problems.filter((text) => !text.includes("witness"))).toEqual([
    "node c: a data disk is left out (FAILED)",
  ]);
  expect(type("scrub")).toMatch(/scrub at c: [1-9]\d* read, 0 damaged/);
});

test("a link to a node that is down is not broken", () => {
  const survey = markedSurvey();
  expect(faultsRecord(survey.nodes[0], survey)?.unreached).toEqual(["b"]);
  expect(faultsRecord(survey.nodes[2], survey)).toBeNull();
});

test("a capture of format 2 has the real faults, and names the finding that its world lacks", () => {
  const type = worldOf(FIXTURE);
  const opening = type("status");
  expect(opening.match(/(?<=^as in the real cluster: ).*/gm)).toEqual([
    "c cannot reach b; `heal` repairs the links",
    "the disk disk-1 of node c is missing",
    "the witness w1 fails; `start w1` repairs it",
  ]);
  const status = type("run 5s show=none; status");
  for (const text of [opening, status])
    expect(unreproducedIn(text)).toEqual(["others can read a secret of node b"]);
  expect(problemsIn(status).join("\n")).toMatch(
    /c cannot reach node b.*is missing.*cannot publish/s,
  );
  expect(status).not.toContain("b cannot reach");
  expect(type("crash a; run 3s show=none; kv put k v at=c")).toContain("error[");

  expect(
    type("start a; heal; run 5s show=none; s3 bucket create trial; s3 put 300000 trial/x"),
  ).toContain(": 200");
  expect(type("run 5s show=none; scrub")).toContain("scrub at c: 0 read");
  expect(type("merge run; status")).toContain("the log cannot publish");
  const repaired = problemsIn(type("start w1; merge run; run 5s show=none; status")).join("\n");
  expect(repaired).not.toMatch(/witness|publish|cannot reach/);
  expect(type("lose-disk c; start c; run 1s show=none; status")).not.toContain("disk-1");
});

const REFUSAL = { code: "BAD_CONFIG", text: "marked" };
const FIT = { isAutomatic: true, hasKey: true, hasPolicy: true, needsPolicy: true, refusal: null };

test.each([
  [{}, {}, null, null],
  [{}, { needsPolicy: false }, null, undefined],
  [{ refusal: REFUSAL }, { refusal: REFUSAL }, "BAD_CONFIG", "BAD_CONFIG"],
  [{ changesSettings: true }, { reachesWitnesses: false }, undefined, undefined],
  [{ refusal: undefined }, { isAutomatic: false }, undefined, undefined],
  [{}, { hasKey: false, refusal: REFUSAL }, null, null],
])(
  "of a start %j and a takeover %j, a capture has only sure codes",
  (start, takeover, ...codes) => {
    const facts = {
      start: { from: "peers", refusal: null, ...start },
      takeover: { ...FIT, ...takeover },
    };
    const records = machineRecords({ ...markedSurvey().nodes[0], facts }, markedSurvey(), "auto");
    const [{ startRefusal, takeoverRefusal }] = factsIn("setup", records);
    expect([startRefusal, takeoverRefusal]).toEqual(codes);
    expect(records.flatMap((record) => marksIn(encodeCaptureFrame(0, record), ["marked"]))).toEqual(
      [],
    );
  },
);

test.each([true, false])(
  "a secondary without its witnesses is a finding if another node reaches them (%p)",
  (isReached) => {
    const survey = markedSurvey();
    for (const node of survey.nodes.slice(0, 2)) {
      node.status.roles = ["secondary"];
      node.facts = {
        ...node.facts,
        takeover: { ...FIT, reachesWitnesses: isReached && node.id === "a" },
      };
    }
    const gists = findingsRecord(survey).gists.filter((gist) => gist.includes("take over"));
    expect(gists).toEqual(isReached ? ["node b could not take over the log"] : []);
  },
);

test.each([
  [{}, null, []],
  [{ urls: "other" }, undefined, []],
  [{ quorum: "other" }, undefined, ["node b could not take over the log"]],
])("a policy that differs from the primary's by %j is not known to work", (change, code, gists) => {
  const survey = markedSurvey();
  const [a, b] = survey.nodes;
  for (const [node, role, own] of [
    [a, "primary", {}],
    [b, "secondary", change],
  ]) {
    node.status.roles = [role];
    node.facts = {
      ...node.facts,
      takeover: { ...FIT, policyHashes: { quorum: "q", urls: "u", ...own } },
    };
  }
  expect(factsIn("setup", machineRecords(b, survey, "auto"))[0].takeoverRefusal).toBe(code);
  expect(findingsRecord(survey).gists.filter((gist) => gist.includes("take over"))).toEqual(gists);
});

test("a link that drops large packets is a problem for a rehearsal, and no mere advice", () => {
  const survey = markedSurvey();
  const peers = [{ id: "b", address: "beta:7101", error: null, dropsLargePackets: true }];
  survey.nodes[0].facts = { ...survey.nodes[0].facts, peers };
  const gist = "the link from node a to node b drops large packets";
  const [advice] = factsIn("advice", [adviceRecord(survey)]);
  expect(findingsRecord(survey).gists).toContain(gist);
  expect(advice.gists).not.toContain(gist);
});
