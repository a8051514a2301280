/** The shipped alert rules and dashboard, checked by promtool and against the metrics of a real node. */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { shell } from "../cli/run-cairn.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { tool } from "../volume/volume-cluster.ts";

const RULES = join(import.meta.dir, "../../docs/alerts.yml");
const DASHBOARD = join(import.meta.dir, "../../scripts/chart/files/dashboard.json");
const RULE_TESTS = [
  "alerts.test.yml",
  "backup-alerts.test.yml",
  "slow-alerts.test.yml",
  "feed-alerts.test.yml",
].map((name) => join(import.meta.dir, name));
const promtoolTest = test.skipIf(Bun.which("promtool") === null);
const namesIn = (path: string, pattern: RegExp): string[] =>
  [...new Set(readFileSync(path, "utf8").match(pattern))].sort();

promtoolTest("every alert fires when it should, and only then (promtool)", async () => {
  expect(await tool("promtool", "test", "rules", ...RULE_TESTS)).toContain("SUCCESS");
  expect(RULE_TESTS.flatMap((path) => namesIn(path, /Cairn[A-Z]\w+/g)).sort()).toEqual(
    namesIn(RULES, /Cairn[A-Z]\w+/g),
  );
});

promtoolTest(
  "a node's metrics are well formed, and have every name that the rules and the dashboard use (promtool)",
  async () => {
    await using cluster = await new Cluster().open(["--nodes", "1"]);
    const get = async (path: string): Promise<string> =>
      (await fetch(cluster.admin(0) + path)).text();
    await get("/kv/absent");
    await eventually(
      () => get("/metrics"),
      (text) => text.includes("\ncairn_scrub_age_seconds{"),
    );
    const metrics = (await get("/metrics")) + (await get("/overview/metrics"));
    expect(metrics).toContain(
      '\ncairn_request_duration_seconds_bucket{service="kv",le="+Inf"} 1\n',
    );
    expect(metrics).toContain('\ncairn_request_errors_total{service="kv"} 0\n');
    const absentOf = (path: string): string[] =>
      namesIn(path, /cairn_\w+/g).filter((name) => !new RegExp(`^${name}[ {]`, "m").test(metrics));
    // It has no backup, no TLS, no data disks, no targets to publish to, no witnesses and no subscribers.
    // It has a slow part only on a busy machine.
    const slow = "cairn_cluster_slow_part_seconds";
    expect(metrics).toContain(`# TYPE ${slow} gauge`);
    expect(absentOf(RULES).filter((name) => name !== slow)).toEqual([
      "cairn_backup_age_seconds",
      "cairn_certificate_expiry_timestamp_seconds",
      "cairn_data_disk_free_inodes",
      "cairn_data_disk_inodes",
      "cairn_log_publish_failing",
      "cairn_log_witness_failing",
      "cairn_s3_subscriber_lag_seconds",
      "cairn_s3_subscriber_missed",
    ]);
    // It has no buckets either. `requests/record/cluster.ci.test.ts` runs the dashboard's queries with some.
    expect(absentOf(DASHBOARD).filter((name) => !name.startsWith("cairn_s3_bucket_"))).toEqual([
      "cairn_backup_age_seconds",
    ]);
    const { folder } = cluster.bench;
    const { panels }: { panels: { targets: { expr: string }[] }[] } =
      await Bun.file(DASHBOARD).json();
    const rules = panels
      .flatMap(({ targets }) => targets)
      .map(({ expr }, at) => ({
        record: `query${at}`,
        expr: expr.replace("$__rate_interval", "1m"),
      }));
    writeFileSync(join(folder, "queries"), JSON.stringify({ groups: [{ name: "all", rules }] }));
    expect(await tool("promtool", "check", "rules", join(folder, "queries"))).toContain("SUCCESS");
    writeFileSync(join(folder, "metrics"), metrics);
    expect(
      await shell(`"${Bun.which("promtool")}" check metrics < metrics`, { folder }),
    ).toMatchObject({
      status: 0,
      stderr: "",
    });
  },
  60_000,
);
