/** Each finding of `cairn doctor`, provoked on real nodes, or by a proxy in front of one. */

import { expect, setDefaultTimeout, test } from "bun:test";
import { chmodSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { DoctorFinding } from "../../src/engine/health/overview.ts";
import { memoryLimit } from "../../src/engine/os/memory-limit.ts";
import { cairn, emptyFolder, shell } from "../cli/run-cairn.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { COMPILED } from "../node/up-bench.ts";

setDefaultTimeout(120_000);
const live = liveCluster(120_000);
const canUnshare = Bun.spawnSync(["unshare", "-rmnpf", "true"]).exitCode === 0;

const linesOf = (stdout: string): string[] =>
  (JSON.parse(stdout) as { findings: DoctorFinding[] }).findings.map(
    ({ check, node, problem, fix }) => {
      expect(fix).not.toBe("");
      return `${check} ${node ?? "-"} ${problem}`;
    },
  );

/** Asks until exactly these are found. By default it knows only one node's address. */
async function finds(wanted: readonly RegExp[], cluster = live.node(0).admin): Promise<void> {
  const { status } = await eventually(
    async () => {
      const { stdout, status } = await cairn(["doctor", "--json", "--cluster", cluster]);
      return { lines: linesOf(stdout), status };
    },
    ({ lines }) =>
      lines.length === wanted.length && wanted.every((each, at) => each.test(lines[at]!)),
    60_000,
  );
  expect(status).toBe(wanted.length === 0 ? 0 : 8);
}

type Json = Record<string, unknown>;

/** All three nodes, with c behind a proxy that changes its answers. */
async function findsBehindProxy(
  change: (path: string, body: Json) => Json,
  wanted: readonly RegExp[],
): Promise<void> {
  await using proxy = proxyWith(change);
  await finds(wanted, [live.node(0).admin, live.node(1).admin, proxy.url.origin].join(","));
}

function proxyWith(change: (path: string, body: Json) => Json): Bun.Server<undefined> {
  return Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    async fetch(request) {
      const { pathname } = new URL(request.url);
      const answer = await fetch(`${live.node(2).admin}${pathname}`);
      if (pathname === "/metrics") return answer;
      return Response.json(change(pathname, (await answer.json()) as Json));
    },
  });
}

test("a healthy cluster has no findings, and every margin is shown", async () => {
  await finds([]);
  const { stdout } = await live.bench.run("doctor");
  expect(stdout).toContain(
    "can lose: Paxos 1, log primary 0, log secondaries 1, log storage 1, S3 1, volume vol0 1",
  );
  expect(stdout).toEndWith("checked a, b, c\n");
});

test("each node's memory limit is shown, and a low one is a warning but no finding", async () => {
  const { bytes, source } = memoryLimit();
  const metrics = await (await fetch(`${live.node(0).admin}/metrics`)).text();
  expect(metrics).toContain(`\ncairn_memory_limit_bytes ${bytes}\n`);
  let transitBytes = 85 * 2 ** 20;
  let limit: Json | undefined = { bytes: 256 * 2 ** 20, source: "cgroup" };
  await using proxy = proxyWith((path, body) =>
    path === "/doctor" ? { ...body, memoryLimit: limit, transitBytes } : body,
  );
  const cluster = [live.node(0).admin, live.node(1).admin, proxy.url.origin].join(",");
  const { stdout, status } = await cairn(["doctor", "--cluster", cluster]);
  expect(stdout).toMatch(
    /^memory limit: a .*, b .*, c 256 MiB \(cgroup; 85 MiB for S3 transfers\)$/m,
  );
  expect(stdout).toMatch(/^warning: c: may use only 256 MiB, .*\n {2}fix: raise .* to 512 MiB/m);
  expect(status).toBe(0);

  const reported = async (): Promise<Json[]> =>
    JSON.parse((await cairn(["doctor", "--json", "--cluster", cluster])).stdout).memory;
  limit = { bytes: 512 * 2 ** 20, source: "machine" };
  expect(await reported()).toMatchObject([
    { node: "a", limitBytes: bytes, source, warning: null },
    { node: "b", limitBytes: bytes, source, warning: null },
    { node: "c", limitBytes: 512 * 2 ** 20, source: "machine", warning: null },
  ]);
  transitBytes = 2 ** 30;
  expect((await reported())[2]).toMatchObject({
    transitBytes,
    warning: { fix: expect.stringContaining("transitBytes") },
  });
  limit = undefined; // as in an earlier release
  expect(await reported()).toHaveLength(2);
});

test("a key file that others can read", async () => {
  const path = join(live.node(1).dir, "identity");
  chmodSync(path, 0o644);
  await finds([/^key-files b .*identity holds a secret and has mode 0644/]);
  await finds([/^key-files - .*identity has mode 0644/], live.node(1).dir);
  expect((await live.bench.run("doctor")).stdout).toContain(`  fix: run \`chmod 600 ${path}\``);
  chmodSync(path, 0o600);
});

test("a clock that is ahead, another version, and a release below the floor", async () => {
  const later = (ms: unknown): number => Number(ms) + 60_000;
  await findsBehindProxy(
    (path, body) =>
      path === "/doctor"
        ? { ...body, receivedMs: later(body["receivedMs"]), answeredMs: later(body["answeredMs"]) }
        : { ...body, version: "cairn 9.0.0" },
    [/^clocks c its clock is \d\d\.\d s ahead/, /^versions - .* on a, b; cairn 9\.0\.0 on c/],
  );
  await findsBehindProxy(
    (_, body) => ({ ...body, version: "cairn 0.9.0 (a, b)" }),
    [/^versions \S+ c runs 0\.9\.0 or older: upgrade every node to 0\.10\.0 first/],
  );
});

test("damage, a lost vote, clients near their limit and a certificate near its end", async () => {
  await findsBehindProxy(
    (path, body) =>
      path !== "/status"
        ? body
        : {
            ...body,
            damage: [
              {
                part: "log",
                detail: "tile 3",
                repair: "cairn log scrub --repair",
                isRepairing: false,
              },
            ],
            paxos: { ...(body["paxos"] as Json), voteless: "its disk is an old copy" },
            descriptors: { limit: 8_192, clientsMax: 4_096, clients: 4_000 },
            security: {
              ...(body["security"] as Json),
              certificateExpires: new Date(Date.now() + 86_400_000).toISOString(),
            },
          },
    [
      /^health c the log of node c is damaged/,
      /^health c node c has no vote/,
      /^descriptors c its clients use 4000/,
      /^quorums - Paxos: 2 of 3/,
      /^ports c its certificate expires/,
    ],
  );
});

test("a report that is incomplete is a finding, and leaves the other checks unknown", async () => {
  await using proxy = proxyWith((path, body) =>
    path === "/status" ? { ...body, log: null } : body,
  );
  const cluster = [live.node(0).admin, live.node(1).admin, proxy.url.origin].join(",");
  await finds([/^health c the state of node c is unknown: it does not report its log$/], cluster);
  const { stdout } = await live.bench.run("doctor", "--cluster", cluster);
  expect(stdout).toMatch(/^s3 +unknown$.*^can lose: Paxos unknown,/ms);
});

test("a node that says nothing of its machine leaves the checks of machines unknown", async () => {
  await using proxy = proxyWith((path, body) => (path === "/doctor" ? {} : body));
  const cluster = [live.node(0).admin, live.node(1).admin, proxy.url.origin].join(",");
  const { stdout } = await live.bench.run("doctor", "--cluster", cluster);
  expect(stdout).toMatch(/^clocks +unknown$.*^key-files +unknown$.*^s3 +ok$/ms);
});

test("a log token that crosses the network without TLS", async () => {
  const openPorts = [{ name: "log", address: "0.0.0.0:7103" }];
  await findsBehindProxy(
    (path, body) => (path === "/doctor" ? { ...body, openPorts, hasLogToken: true } : body),
    [/^ports c its log port .* its token crosses the network in clear text/],
  );
});

test("a node that is down uses up every margin", async () => {
  await live.kill(2);
  await finds([
    /^reachability c gives no report/,
    /^quorums - Paxos: 2 of 3 available and 2 needed, so after one more failure/,
    /^quorums - log secondaries: 1 of 2/,
    /^quorums - log storage: 2 of 3/,
    /^quorums - S3: 2 of 3/,
    /^quorums - volume vol0: 2 of 3/,
    /^volumes - volume vol0 is degraded/,
  ]);
});

test("a low descriptor limit, and one node that cannot reach another", async () => {
  // If b led, c would be cut off altogether.
  expect((await fetch(`${live.node(1).admin}/drain`, { method: "POST" })).ok).toBe(true);
  const { dir } = live.node(2);
  const path = join(dir, "config.toml");
  const socket = { open: (opened: Bun.Socket) => void opened.end(), data() {} };
  using stranger = Bun.listen({ hostname: "127.0.0.1", port: 0, socket });
  const wrong = `peer = "127.0.0.1:${stranger.port}"`;
  writeFileSync(path, readFileSync(path, "utf8").replace(`peer = "${live.node(1).peer}"`, wrong));
  const script = 'ulimit -n 1024 && exec "$0" node run --dir "$1" --no-merge --stdin';
  await using node = Bun.spawn(["sh", "-c", script, ...COMPILED, dir], {
    stdin: "pipe",
    stdout: "ignore",
    stderr: "ignore",
  });
  await finds([/^reachability c cannot reach b at /, /^descriptors c may open only 1024 files/]);
  expect((await live.bench.run("doctor")).stdout).toContain("a disk that was replaced or removed");
  await node.stdin.end();
});

test("without a majority, the quorums are lost and the last node is not ready", async () => {
  await live.kill(1);
  await finds([
    /^reachability b/,
    /^reachability c/,
    /^health a node a is waiting/,
    /^health - no leader/,
    /^quorums - Paxos: 1 of 3 available and 2 needed, so nothing can be written/,
    /^quorums - log secondaries: 0 of 2/,
    /^quorums - log storage: 1 of 3/,
    /^quorums - S3: 1 of 3/,
    /^log - the log cannot sign: the cluster has no quorum/,
  ]);
  const { stdout } = await live.bench.run("doctor");
  expect(stdout).toContain('see "A majority is lost"');
  expect(stdout).not.toContain("node replace");
});

test.skipIf(!canUnshare)(
  "a small disk, open ports and a wrong token, in a network and a file system of its own (unshare, ip)",
  async () => {
    await using folder = await emptyFolder();
    const script = `set -e; PATH=$PATH:/usr/sbin:/sbin
      ip link set lo up; ip address add 192.0.2.1/32 dev lo
      cairn node init --dir c --hosts 192.0.2.1 --tls off > /dev/null
      sed -i /^logToken/d c/a/config.toml
      mkdir small; mount -t tmpfs -o size=200m none small; cp -a c/a/. small
      sed -i 's/^nbd = .*/nbd = "192.0.2.1:7104"\\nnbdAllowPlain = true\\nreadToken = "for-reading-only"/' small/config.toml
      chmod 644 small/config.toml
      cairn node run --dir small --no-merge --console > /dev/null 2>&1 &
      cairn kv put k v --cluster small --timeout 60s > /dev/null
      for token in for-reading-only not-the-right-token; do
        CAIRN_TOKEN=$token cairn doctor --json --cluster http://192.0.2.1:7102 || [ $? = 8 ]
      done`;
    writeFileSync(join(folder.path, "script"), script);
    const { stdout, stderr, status } = await shell("unshare -rmnpf --mount-proc bash script", {
      folder: folder.path,
    });
    expect([status, stderr]).toEqual([0, expect.any(String)]);
    const [allowed = "", refused = ""] = stdout.split("\n");
    expect(linesOf(allowed)).toEqual(
      [
        /^disk a node a is low on disk space \([\d.]+ (B|KiB|MiB) of 200 MiB free\)/,
        /^key-files a .*config\.toml holds a secret/,
        /^quorums - log storage: 0 of 1/,
        /^log - .* run `cairn log init`/,
        /^ports a its admin port 192\.0\.2\.1:7102 .* token crosses the network in clear text/,
        /^ports a its log port .* anyone can add entries/,
        /^ports a its s3 port .* clear text/,
        /^ports a its nbd port .* anyone can read and write volumes/,
        /^ports a its etcd port .* clear text/,
        /^ports a its console port 192\.0\.2\.1:7107 .* admin token .* clear text/,
      ].map((each) => expect.stringMatching(each)),
    );
    expect(refused).toContain("set CAIRN_TOKEN");
  },
);
