/** The log's quorums while the leader's config does not know yet that another node was promoted. */
import { expect, test } from "bun:test";
import { assessInDetail } from "../../src/engine/health/assess.ts";
import { drainObstacles } from "../../src/engine/operations/drain-obstacles.ts";
import { QUIET_METRICS, statusOf } from "../admin/made-up.ts";

test("the new primary does not count as its own secondary, nor the old one before it follows", () => {
  const { merge } = statusOf("a").log;
  const reports = [..."abc"].map((id) => ({
    ...{ id, admin: `http://${id}`, error: null, events: [], unreached: [], clock: null },
    status: statusOf(id, {
      log: { backupquorum: 2, ...(id === "c" && { epoch: 2, primary: "c", merge }) },
    }),
    metrics: QUIET_METRICS,
  }));
  const health = assessInDetail({ reports, volumes: [], s3: null }, new Date());
  expect(drainObstacles(health, "a")[0]).toStartWith("log secondaries needs 2 and would have 1");
  expect(drainObstacles(health, "b")[0]).toStartWith("log secondaries needs 2 and would have 0");
});
