/** `cairn lock`, expiring keys and the commands for many keys, where a transcript cannot show them. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { once } from "node:events";
import { shell } from "../../cli/run-cairn.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { b64, Client } from "./client.ts";

setDefaultTimeout(90_000);
const live = new Cluster();
beforeAll(() => live.open(["--nodes", "1"]), 60_000);
afterAll(() => live[Symbol.asyncDispose]());
const sh = (line: string) =>
  shell(line, { folder: live.bench.folder, env: { CAIRN_CLUSTER: live.bench.data } });
const waitFor = (path: string): string => `until [ -e ${path} ]; do sleep 0.05; done`;

test("holders of a lock run one at a time, with rising numbers", async () => {
  const hold = "mkdir held && echo $CAIRN_FENCE >> fences && sleep 0.2 && rmdir held";
  const ran = await sh(
    `for n in 1 2 3; do cairn lock L -- sh -c '${hold}' & done; wait; cat fences; cairn kv list L/`,
  );
  const fences = ran.stdout.trim().split("\n").map(Number);
  expect([fences.length, ran.stderr]).toEqual([3, ""]);
  expect(fences).toEqual([...new Set(fences)].sort((a, b) => a - b));
});

test("the lock and the key of a client that died expire", async () => {
  const ran = await sh(`cairn kv put brief v --ttl 2s > /dev/null
    cairn lock D --ttl 4s -- sh -c 'echo $$ > pid; mv pid dying; exec sleep 60' > /dev/null 2>&1 & ${waitFor("dying")}
    cairn lock D --wait 0 -- true; echo $?
    kill -9 $!; cairn lock D -- echo next; cairn kv get brief; echo $?`);
  expect(ran.stdout).toBe("6\nnext\n3\n");
});

test("a command is stopped if its key is deleted", async () => {
  const ran = await sh(`cairn lock K -- sh -c 'touch k; exec sleep 40' & ${waitFor("k")}
    cairn kv delete --prefix K/ 2>&1 > /dev/null | cut -d " " -f 3; wait $!; echo $?`);
  expect([ran.stdout, ran.stderr]).toEqual([
    "1\n5\n",
    expect.stringContaining("its key was deleted"),
  ]);
});

const untilQueued = (name: string, count: number): string =>
  `until [ $(cairn kv list ${name}/ | wc -l) = ${count} ]; do sleep 0.05; done`;

test("a waiter whose lease has ended queues again, but not one whose key was deleted", async () => {
  const ran = await sh(`cairn lock Q -- sh -c 'touch q; ${waitFor("q-end")}' & ${waitFor("q")}
    cairn lock Q -- echo deleted & ${untilQueued("Q", 2)}
    cairn kv delete $(cairn kv list Q/ | sort -nk2 | tail -1 | cut -f1) > /dev/null; wait $!; echo $?
    cairn lock Q --ttl 2s -- echo ran & ${untilQueued("Q", 2)}
    kill -STOP $!; ${untilQueued("Q", 1)}; kill -CONT $!
    touch q-end; wait $!; echo $?; wait`);
  expect(ran.stdout, ran.stderr).toBe("5\nran\n0\n");
});

test.each(["lease/grant", "kv/txn", "kv/range"])(
  "a contender goes on at the next node if one hangs from %s on",
  async (path) => {
    let isHung = false;
    await using proxy = Bun.serve({
      hostname: "127.0.0.1",
      port: 0,
      idleTimeout: 0,
      async fetch(request) {
        const { pathname } = new URL(request.url);
        isHung ||= pathname === `/v3/${path}`;
        if (isHung) await once(request.signal, "abort");
        return fetch(new Request(live.admin("a") + pathname, request));
      },
    });
    const ran = await sh(
      `cairn lock ${path} --cluster ${proxy.url.origin},${live.admin("a")} -- echo ran`,
    );
    expect([ran.stdout, ran.status, isHung], ran.stderr).toEqual(["ran\n", 0, true]);
  },
);

/** A daemon in a session of its own, whose parent has exited. It writes its ID to the file `name`. */
const orphan = (name: string, first = ":"): string =>
  `(setsid env -i sh -c "${first}; echo \\$\\$ > ${name}.new; mv ${name}.new ${name}; exec sleep 60" > /dev/null 2>&1 &); ${waitFor(name)}`;
const fateOf = (name: string): string =>
  `if kill -9 $(cat ${name}) 2> /dev/null; then echo alive; else echo gone; fi`;

test("what a command leaves behind is stopped before the lock is freed", async () => {
  const ran = await sh(`cairn lock O -- sh -c '${orphan("o")}; exit 7'; echo $?; ${fateOf("o")}`);
  expect(ran.stdout, ran.stderr).toBe("7\ngone\n");
});

test("the command of a killed lock has ended, with its children, when the next holder begins", async () => {
  const work = `sleep 60 & echo $! > child; ${orphan("x")}; sleep 1; echo $$ > pid; mv pid killed; wait`;
  const running =
    'for name in killed child x; do grep -sl "^State:.[^Z]" /proc/$(cat $name)/status; done; echo next';
  const ran =
    await sh(`cairn lock X --ttl 3s -- sh -c '${work}' > /dev/null 2>&1 & ${waitFor("killed")}
    kill -9 $!; cairn lock X -- sh -c '${running}'`);
  expect(ran.stdout, ran.stderr).toBe("next\n");
});

test("a signal stops the command or changes nothing, and never leaves it without its lock", async () => {
  const ran = await sh(`cairn lock H -- sh -c '${orphan("h")}; exec sleep 60' & ${waitFor("h")}
    for name in TSTP TTIN TTOU SEGV ABRT PROF RTMIN RTMAX; do kill -$name $!; done
    cairn lock H --wait 0 -- true 2> /dev/null; echo $?
    kill -HUP $!; wait $!; echo $?; ${fateOf("h")}; cairn lock H --wait 0 -- echo next`);
  expect(ran.stdout, ran.stderr).toBe("6\n129\ngone\nnext\n");
});

test("a second signal kills what has ignored the first", async () => {
  const hold = `trap "touch told" TERM; ${orphan("t", 'trap \\"\\" TERM')}; touch began; while :; do sleep 0.1; done`;
  const ran = await sh(`cairn lock T -- sh -c '${hold}' & ${waitFor("began")}
    kill $!; ${waitFor("told")}; kill $!; wait $!; echo $?; ${fateOf("t")}`);
  expect(ran.stdout, ran.stderr).toBe("143\ngone\n");
});

test("more than one request can hold is imported, exported and deleted", async () => {
  const rows = [
    ...Array.from({ length: 6 }, (_, at) => ({
      key: `m/large${at}`,
      value: "x".repeat(1_024 * 1_024),
    })),
    ...Array.from({ length: 300 }, (_, at) => ({ key: `m/small${100 + at}`, value: `${at}` })),
    { keyBase64: "bS//", valueBase64: "/wA=" },
  ];
  await Bun.write(
    `${live.bench.folder}/rows`,
    rows.map((row) => `${JSON.stringify(row)}\n`).join(""),
  );
  const ran =
    await sh(`set -e; cairn kv import rows; sed 's/x\\{9,\\}//' rows | cairn kv import; cairn kv import rows
    cairn kv export m/ | cmp - rows; cairn kv put m0 stays > /dev/null; cairn kv delete --prefix m/ 2>&1 > /dev/null; cairn kv list m --keys-only`);
  expect(ran.stdout, ran.stderr).toBe("307\n307\n307\nkeys deleted: 307\nm0\n");
});

test("a transaction reports its revision, and the version that a read and a watch know", async () => {
  const json = async (line: string) => JSON.parse((await sh(`cairn kv ${line} --json`)).stdout);
  const put = await json("txn --put both/a=1 --put both/b=2");
  expect(put.version).toBe((await json("get both/b")).version);
  const deleted = await json("txn --delete both/a");
  expect(deleted.revision).toBe(put.revision + 1);
  expect(await json(`watch both/ --from ${put.version} --limit 1`)).toMatchObject({
    key: "both/a",
    version: deleted.version,
  });
});

test("a watch from the number that any write prints begins with the next change", async () => {
  // Writes that share a version set the revisions ahead.
  const load = (at: number) =>
    fetch(`${live.admin("a")}/kv/load/${at}`, { method: "PUT", body: "" });
  await Promise.all(Array.from({ length: 100 }, (_, at) => load(at)));
  for (const write of ["put w/a 1", "txn --put w/b=1", "delete w/a", "delete --prefix w/"]) {
    const ran = await sh(`from=$(cairn kv ${write}); next=$(cairn kv put w/next 1)
      test $from -lt $next && cairn kv watch w/ --from $from --limit 1 --json; echo $next`);
    const [change = "", next] = ran.stdout.split("\n");
    expect(JSON.parse(change), write).toMatchObject({ key: "w/next", version: Number(next) });
  }
});

test("a stream that is no export is refused before it is copied to the disk", async () => {
  const ran = await sh("ulimit -f 100000; cairn kv import /dev/zero; yes | cairn kv import");
  expect(ran.stderr).toMatch(/zero, line 1: more than.*stdin, line 1: expected one JSON/s);
});

test("an import with a value that the cluster would refuse writes nothing, and names the line", async () => {
  const rows = Array.from({ length: 300 }, (_, at) => ({ key: `over/${at}`, value: "" }));
  rows.push({ key: "over/large", value: "x".repeat(2_000_000) });
  await Bun.write(`${live.bench.folder}/over`, rows.map((row) => JSON.stringify(row)).join("\r\n"));
  const ran = await sh("cairn kv import over; cairn kv export over/");
  expect([ran.stdout, ran.stderr]).toEqual([
    "",
    expect.stringMatching(/TOO_LARGE.*over, line 301/),
  ]);
});

test("a later line of an import replaces an earlier one, in its own transaction or another", async () => {
  const lines = `seq 300 | sed 's/.*/{"key":"twice\\/&","value":"a"}\\n{"key":"twice\\/1","value":"&"}/'`;
  const ran = await sh(`${lines} | cairn kv import; cairn kv get twice/1`);
  expect(ran.stdout.trim(), ran.stderr).toBe("600\n300");
});

test("an import with a line that is not UTF-8, or not JSON, writes nothing", async () => {
  for (const [line, why] of [
    [String.raw`{"key":"bad/2","value":"caf\351"}`, "it is not UTF-8"],
    ['{"key":"bad/2","value":""},', "expected one JSON object on each line"],
  ]) {
    const ran = await sh(
      `printf '{"key":"bad/1","value":""}\\n${line}' | cairn kv import; echo $?; cairn kv export bad/`,
    );
    expect([ran.stdout, ran.stderr]).toEqual(["2\n", expect.stringContaining(`line 2: ${why}`)]);
  }
});

test("a command that ignores SIGTERM is killed if the cluster stops answering", async () => {
  const pid = await live.pidOf("a");
  const ran =
    await sh(`cairn lock S --ttl 5s -- sh -c 'trap "" TERM; echo $$ > pid; mv pid s; exec sleep 40' & ${waitFor("s")}
    kill -STOP ${pid}; wait $!; echo $?; kill -CONT ${pid}; kill -0 $(cat s) 2> /dev/null || echo gone`);
  expect([ran.stdout, ran.stderr]).toEqual([
    "5\ngone\n",
    expect.stringContaining("could not be renewed"),
  ]);
});

test("another server of the etcd API is copied with its revisions and leases", async () => {
  await using target = await new Cluster().open(["--nodes", "1"]);
  using from = new Client(live.node(0).etcd);
  using to = new Client(target.node(0).etcd);
  for (const ID of [71, 72]) await from.call("grant", { ID, TTL: 3_600 });
  for (let batch = 0; batch < 6; batch++) {
    const put = (at: number) => ({
      request_put: {
        key: b64(`i/${batch % 5}/${at}`),
        value: b64(`${batch}`),
        lease: at === 7 ? 71 : 0,
      },
    });
    await from.call("txn", { success: Array.from({ length: 128 }, (_, at) => put(at)) });
  }
  await from.put("i/large", "v".repeat(1_500_000));
  const importing = (url: string) => target.run("kv", "import", "--from-etcd", url, "--json");
  const done = await importing(live.node(0).etcd);
  const all = { key: b64("\0"), range_end: b64("\0") };
  const [source, copy] = [await from.call("range", all), await to.call("range", all)];
  expect(copy["kvs"], done.stderr).toEqual(source["kvs"]);
  expect(JSON.parse(done.stdout)).toMatchObject({
    imported: source["kvs"].length,
    sourceRevision: Number(source["header"].revision),
  });
  expect(Number(copy["header"].revision)).toBeGreaterThan(Number(source["header"].revision));
  expect(await to.call("timeToLive", { ID: 72 })).toMatchObject({ grantedTTL: "3600" });
  expect((await to.call("timeToLive", { ID: 71, keys: true }))["keys"]).toHaveLength(5);
  const { stderr } = await target.run("kv", "import", "--from-etcd", live.node(0).etcd);
  expect(stderr).toMatch(/needs an empty one\nhint: `cairn kv list` shows/);
  const codes = [
    live.node(0).etcd,
    "http://u:a,b@127.0.0.1:1",
    "ftp://x",
    target.admin(0),
    "http://u:%zz@127.0.0.1:1",
  ].map(async (url) => {
    const { stdout, stderr } = await importing(url);
    return /"code":"(\w+)"/.exec(stdout + stderr)?.[1];
  });
  expect(await Promise.all(codes)).toEqual([
    "KV_CONDITION",
    "UNAVAILABLE",
    "BAD_OPTION",
    "UNAVAILABLE",
    "BAD_OPTION",
  ]);
});

test("all pages of a list show one state, also in a store that had no revisions", async () => {
  await using plain = await new Cluster().open(["--nodes", "1"]);
  const body = "x".repeat(200);
  for (const numbers of Iterator.from(Array(2_100).keys()).chunks(100))
    await Promise.all(
      numbers.map((at) => fetch(`${plain.admin(0)}/kv/p/${1e4 + at}`, { method: "PUT", body })),
    );
  const ran = await shell(
    "cairn kv list p/ --values-only | { read first; cairn kv put p/12099 new > /dev/null; tail -n 1; }",
    { folder: plain.bench.folder, env: { CAIRN_CLUSTER: plain.bench.data } },
  );
  expect([ran.stdout, ran.stderr]).toEqual([`${body}\n`, ""]);
});
