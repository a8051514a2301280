/**
 * `beside-etcd-run.ts ETCD [FIGURE…]`, in a lab: Cairn and etcd run on the same slow parts, and one
 * client gives both the same puts. docs/design/measurements.md has the results.
 */
import { randomBytes } from "node:crypto";
import { b64, Client, type Json } from "../kv/etcd/client.ts";
import { CheckedLoad } from "./checked-load.ts";
import { inTime } from "./clients/client.ts";
import { awaitThat, HOSTS, type LabNode, lab, NODES, PROGRESS_MS, say, variable } from "./lab.ts";

const KILL_COUNT = 5;
const PUT_EVERY_MS = 50;
/** After a restart, a cluster gets this long to come to rest. */
const REST_MS = 3_000;
const LARGE = { clientCount: 4, putCount: 10, bytes: 1_000_000 };
const BUSY = { processCount: 40, ms: 600_000, pauseMs: 200, mixedPauseMs: 3_000 };

type Store = {
  readonly name: string;
  readonly clients: ReadonlyMap<LabNode, Client>;
  start(id: LabNode): unknown;
  kill(id: LabNode): unknown;
};

const [program = "", ...chosen] = process.argv.slice(2);
const clientsOf = (make: (id: LabNode) => Client) => new Map(NODES.map((id) => [id, make(id)]));

const token = variable("CAIRN_TOKEN");
const cairn: Store = {
  name: "Cairn",
  clients: clientsOf((id) => new Client(`https://${lab.address(id, "etcd")}`, { token })),
  start: lab.start,
  kill: lab.kill,
};

const members = new Map<LabNode, Bun.Subprocess>();
const etcd: Store = {
  name: "etcd",
  clients: clientsOf((id) => new Client(`http://${HOSTS[id]}:2379`)),
  start(id) {
    const options = [
      `--name=${id}`,
      "--data-dir=/var/lib/etcd",
      "--listen-client-urls=http://0.0.0.0:2379",
      "--listen-peer-urls=http://0.0.0.0:2380",
      `--advertise-client-urls=http://${HOSTS[id]}:2379`,
      `--initial-advertise-peer-urls=http://${HOSTS[id]}:2380`,
      `--initial-cluster=${NODES.map((each) => `${each}=http://${HOSTS[each]}:2380`)}`,
    ];
    const stderr = Bun.file(`etcd-${id}.log`);
    members.set(id, Bun.spawn(lab.on(id, program, ...options), { detached: true, stderr }));
  },
  kill: (id) => members.get(id)!.kill("SIGKILL"),
};
const stores = [cairn, etcd];

/** Returns null if the request fails. */
async function call(
  store: Store,
  via: LabNode,
  ...request: Parameters<Client["call"]>
): Promise<Json | null> {
  const answer = await inTime(store.clients.get(via)!.call(...request)).catch(() => null);
  return answer === null || "code" in answer ? null : answer;
}

const put = (store: Store, via: LabNode, bytes = 100): Promise<Json | null> =>
  call(store, via, "put", { key: b64("figure"), value: randomBytes(bytes).toString("base64") });

/** Waits until every member serves. Each election raises the term. */
async function leaderOf(store: Store): Promise<{ leader: LabNode; term: number }> {
  for (const id of NODES) await awaitThat(`${store.name} on ${id}`, () => put(store, id));
  return awaitThat(`a leader of ${store.name}`, async () => {
    for (const leader of NODES) {
      const status = await call(store, leader, "status", {});
      if (status !== null && status["leader"] === status["header"].member_id)
        return { leader, term: Number(status["raftTerm"]) };
    }
    return null;
  });
}

/** Puts overlap, so that one that went to the dead leader does not hide the new one. */
async function pauseAfterKill(store: Store, flushMs: number): Promise<number> {
  await leaderOf(store);
  await Bun.sleep(REST_MS);
  await lab.flush("all", flushMs);
  const { leader } = await leaderOf(store);
  const others = NODES.filter((id) => id !== leader);
  const startMs = performance.now();
  await store.kill(leader);
  let pauseMs: number | undefined;
  for (let count = 0; pauseMs === undefined; count++) {
    if (count * PUT_EVERY_MS > PROGRESS_MS) throw new Error(`${store.name} elects nobody`);
    await Bun.sleep(PUT_EVERY_MS);
    void put(store, others[count % others.length]!).then((answer) => {
      if (answer !== null) pauseMs ??= performance.now() - startMs;
    });
  }
  await lab.flush("all", 0);
  await store.start(leader);
  return Math.round(pauseMs);
}

async function failover(flushMs: number): Promise<void> {
  for (const store of stores) {
    const pausesMs: number[] = [];
    while (pausesMs.length < KILL_COUNT) pausesMs.push(await pauseAfterKill(store, flushMs));
    pausesMs.sort((a, b) => a - b);
    say(
      `${store.name}: with ${flushMs} ms more for a flush, a put succeeds ${pausesMs.join(", ")} ms after the leader is killed`,
    );
  }
}

/** Runs a client through each of these nodes, and describes how the puts went. */
async function runClients(
  store: Store,
  nodes: readonly LabNode[],
  bytes: number,
  goesOn: (count: number) => Promise<boolean> | boolean,
): Promise<string> {
  const before = await leaderOf(store);
  let [total, failed, longestMs] = [0, 0, 0];
  await Promise.all(
    nodes.map(async (via) => {
      for (let count = 0; await goesOn(count); count++, total++) {
        const startMs = performance.now();
        if ((await put(store, via, bytes)) === null) failed++;
        longestMs = Math.max(longestMs, performance.now() - startMs);
      }
    }),
  );
  const elections = (await leaderOf(store)).term - before.term;
  return `${elections} elections; ${failed} of ${total} puts failed, and the longest took ${Math.round(longestMs)} ms`;
}

async function largePuts(): Promise<void> {
  const { clientCount, putCount, bytes } = LARGE;
  const neededBytes = (NODES.length - 1) * clientCount * putCount * bytes;
  await lab.link("all", "all", { mbit: 50 });
  for (const store of stores) {
    const nodes = Array(clientCount).fill((await leaderOf(store)).leader);
    const before = await lab.sentBytes("all", "all");
    const outcome = await runClients(store, nodes, bytes, (count) => count < putCount);
    const ratio = ((await lab.sentBytes("all", "all")) - before) / neededBytes;
    say(
      `${store.name}: large puts at 50 Mbit/s send ${ratio.toFixed(2)} times the need; ${outcome}`,
    );
  }
  await lab.link("all", "all", {});
}

/** Both stores run at once. */
async function busyMachine(): Promise<void> {
  // Linux shares the cores among sessions first, so each process gets one, as each node has.
  const busy = Array.from({ length: BUSY.processCount }, () =>
    Bun.spawn(["sh", "-c", "while :; do :; done"], { detached: true }),
  );
  const endMs = performance.now() + BUSY.ms;
  const goesOn = () => Bun.sleep(BUSY.pauseMs).then(() => performance.now() < endMs);
  await Promise.all(
    stores.map(async (store) => {
      const outcome = await runClients(store, NODES, 100, goesOn);
      say(`${store.name}: beside ${BUSY.processCount} busy processes, ${outcome}`);
    }),
  );
  for (const child of busy) child.kill();
}

/** Only Cairn also carries a load on its other services. */
async function busyMachineWithMixedLoad(): Promise<void> {
  await lab.healthy();
  const load = await CheckedLoad.start(BUSY.mixedPauseMs);
  await busyMachine();
  await load.mustBeSound();
  say(`the mixed load: ${load.report(NODES)}`);
}

const FIGURES = {
  failover: () => failover(0),
  "slow-failover": () => failover(600),
  "large-puts": largePuts,
  busy: busyMachine,
  // This one is last, since its load ends only with the lab.
  "busy-mixed": busyMachineWithMixedLoad,
};
if (!chosen.every((name) => name in FIGURES))
  throw new Error(`the figures are ${Object.keys(FIGURES).join(", ")}`);
for (const id of NODES) etcd.start(id);
for (const [name, measure] of Object.entries(FIGURES))
  if (chosen.length === 0 || chosen.includes(name)) await measure();
process.exit(0);
