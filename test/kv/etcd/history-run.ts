/**
 * Transactions, watches and `cairn lock` on three real nodes that are killed, paused and cut off. Porcupine judges the
 * transactions. Every watcher must have seen every revision once and in order, and fencing numbers must rise.
 */
import { deepStrictEqual, ok } from "node:assert";
import { join } from "node:path";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { Links } from "../../node/links.ts";
import { statusOf } from "../../node/up-bench.ts";
import { b64, Client, type Json, prefix, type Stream, text } from "./client.ts";

/** As in the judge. Few, so that clients meet. */
const KEYS = [0, 1, 2, 3];
const CLIENTS = 8;
const LOCKERS = 3;
/** Longer than two leases of Paxos. */
const FAULT_MS = 2_500;
const PACE_MS = 10;
/** The transactions that must succeed between two faults. */
const BETWEEN = 100;
const ALL = { key: b64("\0"), range_end: b64("\0") };
/** It counts the keys behind the last of `KEYS` too, so its result is deferred while they are there. */
const FIRST_KEYS = { ...prefix("t/"), limit: KEYS.length };
const READ = { request_range: FIRST_KEYS };
/** A delete of the last key takes these with it, and so begins a removal. */
const PAD_COUNT = 1_008;
const PAD_MS = 5_000;

type Entry = { value: string; create: number; mod: number; version: number };
type Asked = {
  readonly client: number;
  readonly expects: Record<number, number>;
  /** An empty value deletes the key. The others are unique to the transaction. */
  readonly writes: Record<number, string>;
  readonly call: number;
};
/** A line for the judge. */
type Done = Asked & { succeeded: boolean; revision: number; seen: Entry[] | null; return: number };

const nowNs = (): number => Math.round(performance.now() * 1e6);
const pick = (count: number): number => Math.floor(Math.random() * count);
const keyOf = (key: number | string): string => b64(`t/${key}`);
const revisionOf = (event: Json): number => Number(event["kv"].mod_revision);

const entriesOf = (kvs: Json[] = []): Entry[] =>
  KEYS.map((key) => {
    const kv = kvs.find((each) => each["key"] === keyOf(key)) ?? {};
    const { value, create_revision: create = 0, mod_revision: mod = 0, version = 0 } = kv;
    return { value: text(value), create: +create, mod: +mod, version: +version };
  });

function txnOf({ expects, writes }: Asked): Json {
  const compare = Object.entries(expects).map(([key, mod_revision]) => ({
    key: keyOf(key),
    target: "MOD",
    mod_revision,
  }));
  const changes = Object.entries(writes).map(([key, value]) =>
    value === ""
      ? { request_delete_range: prefix(`t/${key}`) }
      : { request_put: { key: keyOf(key), value: b64(value) } },
  );
  return { compare, success: [...changes, READ], failure: [READ] };
}

class Load {
  readonly done: Done[] = [];
  readonly failed: (Asked & { readonly message: string })[] = [];
  /** The exit status of each `cairn lock`, by its name in the file of holders. */
  readonly lockers = new Map<string, number>();
  writeCount = 0;
  wideCount = 0;
  isOver = false;
  /** The revision at which the watchers stop. */
  last = Number.POSITIVE_INFINITY;

  private readonly live: Cluster;
  private readonly nodes: readonly Client[];

  constructor(live: Cluster, nodes: readonly Client[]) {
    this.live = live;
    this.nodes = nodes;
  }

  async transact(client: number): Promise<void> {
    for (let count = 0, known = entriesOf(); !this.isOver; count++) {
      await Bun.sleep(PACE_MS);
      const [one, other] = [pick(4), 1 + pick(3)];
      const [value, isRead] = [`${client}.${count}`, pick(3) === 0];
      const compared = isRead ? [] : KEYS.filter(() => pick(4) === 0);
      const asked = {
        client,
        expects: Object.fromEntries(compared.map((key) => [key, known[key]!.mod])),
        writes: isRead ? {} : { [one]: value, [(one + other) % 4]: pick(4) === 0 ? "" : value },
        call: nowNs(),
      };
      // A client stays with one node, so that some are still at work while another is paused.
      const node = this.nodes[client % 3]!;
      const answer = await (isRead
        ? node.call("range", FIRST_KEYS)
        : node.call("txn", txnOf(asked)));
      if ("code" in answer) {
        ok(answer["code"] === 14, `a request failed with ${JSON.stringify(answer)}`);
        if (!isRead) this.failed.push({ ...asked, message: answer["message"] });
        continue;
      }
      known = entriesOf((isRead ? answer : answer["responses"].at(-1).response_range).kvs);
      const succeeded = isRead || answer["succeeded"] === true;
      const revision = Number(answer["header"].revision);
      this.done.push({ ...asked, succeeded, revision, seen: known, return: nowNs() });
      if (succeeded && !isRead) this.writeCount++;
      for (const { response_delete_range: done } of answer["responses"] ?? [])
        if (Number(done?.deleted) >= PAD_COUNT) this.wideCount++;
    }
  }

  async pad(): Promise<void> {
    const puts = Array.from({ length: PAD_COUNT }, (_, at) => ({
      request_put: { key: keyOf(`3/${at}`) },
    }));
    const groups = Map.groupBy(puts, (_, at) => at % 9).values();
    const success = Array.from(groups, (some) => ({ request_txn: { success: some } }));
    for (let at = 0; !this.isOver; at++) {
      await this.nodes[at % 3]!.call("txn", { success });
      await Bun.sleep(PAD_MS);
    }
  }

  /** Whenever its stream ends, it goes on at the next node, after the last revision that it was told of. */
  async watch(first: number): Promise<Json[]> {
    const events: Json[] = [];
    let reached = 1;
    const hear = (stream: Stream): void => {
      for (const { events: news = [], watch_id, header, canceled } of stream.got.splice(0)) {
        ok(canceled !== true, "a watch was canceled");
        ok(
          news.every((event: Json) => revisionOf(event) > reached),
          `a late event after ${reached}`,
        );
        events.push(...news);
        if (news.length > 0) reached = revisionOf(news.at(-1));
        if (watch_id === "-1") reached = Math.max(reached, Number(header.revision));
      }
    };
    for (let at = first; reached < this.last; at++) {
      const stream = this.nodes[at % 3]!.stream("watch");
      stream.send({ create_request: { ...ALL, prev_kv: true, start_revision: reached + 1 } });
      while (reached < this.last && !stream.raw.closed && !stream.raw.destroyed) {
        stream.send({ progress_request: {} });
        await Bun.sleep(5 * PACE_MS);
        hear(stream);
      }
    }
    return events;
  }

  async lock(locker: number, path: string): Promise<void> {
    for (let count = 0; !this.isOver; count++) {
      const name = `${locker}.${count}`;
      const command = ["sh", "-c", `echo ${name} $CAIRN_FENCE >> ${path}; sleep 0.2`];
      const words = ["lock", "L", "--ttl", "3s", "--cluster", this.live.bench.data, "--"];
      this.lockers.set(name, (await this.live.bench.run(...words, ...command)).status);
    }
  }
}

/** Each befalls the leader, in turn. */
const FAULTS: readonly ((live: Cluster, links: Links, leader: string) => Promise<unknown>)[] = [
  (live, _, leader) => live.kill(leader),
  (live, _, leader) => live.signal(leader, "SIGSTOP").then(() => Bun.sleep(FAULT_MS)),
  async (_, links, leader) => {
    links.isolate(leader);
    await Bun.sleep(FAULT_MS);
    links.heal();
  },
  (live) => live.kill(...live.ids),
];

/** A write whose answer was lost took effect if it has an event. If the events lack it wrongly, reads will not fit. */
function historyOf({ done, failed }: Load, events: readonly Json[]): Done[] {
  const revisions = new Map(events.map((event) => [text(event["kv"].value), revisionOf(event)]));
  const writtenAt = ({ writes }: Asked) =>
    revisions.get(Object.values(writes).find(Boolean) ?? "-");
  for (const each of done)
    if (Object.keys(each.writes).length > 0)
      deepStrictEqual(writtenAt(each), each.succeeded ? each.revision : undefined);
  const lost = failed.flatMap(({ message, ...asked }) => {
    const revision = writtenAt(asked);
    if (revision === undefined) return [];
    ok(message !== "etcdserver: no leader", `revision ${revision} was refused for certain`);
    return [{ ...asked, succeeded: true, revision, seen: null, return: nowNs() }];
  });
  return [...done, ...lost];
}

/** The events have every revision, each continues the one before, and they add up to the store. */
function mustBeComplete(events: readonly Json[], { header, kvs }: Json): void {
  const revisions = Array.from({ length: Number(header.revision) - 1 }, (_, at) => at + 2);
  deepStrictEqual([...new Set(events.map(revisionOf))], revisions);
  const store = new Map<string, Json>();
  for (const { type, kv, prev_kv } of events) {
    deepStrictEqual(prev_kv, store.get(kv.key));
    if (type === "DELETE") store.delete(kv.key);
    else store.set(kv.key, kv);
  }
  deepStrictEqual(store, new Map(kvs.map((kv: Json) => [kv["key"], kv])));
}

/** Returns the number of holders. One that lost the lock may have written its line late. */
async function mustHaveFenced({ lockers }: Load, path: string): Promise<number> {
  const holders = (await Bun.file(path).text())
    .trim()
    .split("\n")
    .map((line) => line.split(" "));
  ok(
    new Set(holders.map(([, fence]) => fence)).size === holders.length,
    "two holders have one number",
  );
  const fences = holders.flatMap(([name, fence]) =>
    lockers.get(name!) === 0 ? [Number(fence)] : [],
  );
  ok(fences.length > 1 && fences.every((fence, at) => fence > (fences[at - 1] ?? 0)), `${fences}`);
  return holders.length;
}

async function judge(program: string, history: readonly Done[]): Promise<number> {
  const stdin = new Blob(history.map((each) => `${JSON.stringify(each)}\n`));
  return Bun.spawn([program], { stdin, stdout: "ignore", stderr: "ignore" }).exited;
}

export async function runHistory(faultCount: number): Promise<string[]> {
  await using live = await new Cluster().open();
  const [program, path] = [join(live.bench.folder, "judge"), join(live.bench.folder, "holders")];
  await Bun.$`go build -o ${program} ./cmd/txnlinearizable`.cwd(
    join(import.meta.dir, "../../interop"),
  );
  await live.stopUp();
  using links = await Links.overlayOp(live.ready.nodes);
  await live.startAll();
  using stack = new DisposableStack();
  const nodes = live.ready.nodes.map(({ etcd }) => stack.use(new Client(etcd)));
  const load = new Load(live, nodes);
  stack.defer(() => Object.assign(load, { isOver: true, last: 0 }));
  const storeNow = () =>
    eventually(
      () => nodes[0]!.call("range", ALL),
      (it) => "header" in it,
    );
  await storeNow();

  async function strike(): Promise<void> {
    for (let round = 0; !load.isOver; round++) {
      const [writes, holders] = [load.writeCount + BETWEEN, load.lockers.size + LOCKERS];
      await eventually(
        () => [load.writeCount - writes, load.lockers.size - holders, load.wideCount - 1],
        (counts) => counts.every((count) => count >= 0),
        60_000,
      );
      const leader = (await statusOf(live.node(0)))?.paxos.leader ?? "a";
      if (round === faultCount) load.isOver = true;
      else await FAULTS[round % FAULTS.length]!(live, links, leader);
      await live.startAll();
    }
  }
  async function work(): Promise<Json> {
    await Promise.all([
      strike(),
      load.pad(),
      ...Array.from({ length: CLIENTS }, (_, client) => load.transact(client)),
      ...Array.from({ length: LOCKERS }, (_, locker) => load.lock(locker, path)),
    ]);
    const store = await eventually(storeNow, ({ kvs }) =>
      kvs.every((kv: Json) => !("lease" in kv)),
    );
    load.last = Number(store["header"].revision);
    return store;
  }
  const [store, ...watched] = await Promise.all([work(), ...nodes.map((_, at) => load.watch(at))]);

  for (const events of watched) mustBeComplete(events, store);
  const deletes = Map.groupBy(
    watched[0]!.filter(({ type }) => type === "DELETE"),
    revisionOf,
  );
  const wideCount = [...deletes.values()].filter(({ length }) => length >= PAD_COUNT).length;
  ok(wideCount > 0, "no delete was wide");
  const history = historyOf(load, watched[0]!);
  deepStrictEqual(await judge(program, history), 0, "Porcupine finds no order");
  const read = load.done.find(({ writes }) => Object.keys(writes).length === 0)!;
  const stale = { ...read, call: nowNs(), return: nowNs() + 1 };
  const early = history.filter(({ revision }) => revision <= read.revision + BETWEEN / 2);
  deepStrictEqual(await judge(program, [...early, stale]), 1, "the judge accepts a stale read");
  const holders = await mustHaveFenced(load, path);
  await live.settled();
  deepStrictEqual(await live.bench.differences(live.ready.nodes), []);
  return [
    `${history.length} transactions and reads through ${faultCount} faults are linearizable, ${wideCount} wide deletes among them`,
    `${load.failed.length} writes got no answer, of which ${history.length - load.done.length} took effect`,
    `${watched.length} watchers saw all ${load.last - 1} revisions in order; ${holders} holders of a lock had distinct numbers`,
  ];
}
