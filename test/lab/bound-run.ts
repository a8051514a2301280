/**
 * `bound-run.ts CHECKER NAME`, in a lab: at one bound and under load, every service serves, a killed
 * leader is replaced, and that node comes back by a store sync. A fault of one node strikes the leader
 * first, and then a follower.
 */
import { randomBytes } from "node:crypto";
import { LOAD_VOLUME } from "../cluster/service-load.ts";
import { BOUNDS, liftFaults, next } from "./bounds.ts";
import { CheckedLoad } from "./checked-load.ts";
import { awaitThat, type LabNode, lab, must, NODES, PROGRESS_MS, say } from "./lab.ts";

const PAUSE_MS = 1_000;
/** A fault lasts for longer than any fixed timeout before the service is judged. */
const HOLD_MS = 35_000;
/** A sync takes several chunks and commits with so many values of this size. */
const BALLAST_COUNT = 64;
const BALLAST_BYTES = 64 * 1_024;
const FILLER_BATCH = 20;

const [checker = "", name = ""] = process.argv.slice(2);
const bound = BOUNDS[name]!;
const without = (id: LabNode): LabNode[] => NODES.filter((each) => each !== id);
const working = (struck: LabNode): readonly LabNode[] =>
  bound.scope === "every node" || bound.scope === "one link" ? NODES : without(struck);
const since = (startMs: number): string =>
  `${((performance.now() - startMs) / 1_000).toFixed(1)} s`;

async function put(via: LabNode, key: string, bytes: number): Promise<boolean> {
  const answer = await lab.admin(via, `/kv/${key}`, { method: "PUT", body: randomBytes(bytes) });
  await answer.text();
  return answer.ok;
}

/** A bad link may count as the fault of either end, so each service must serve through one of them. */
async function mustServe(load: CheckedLoad, struck: LabNode): Promise<void> {
  if (bound.scope !== "one link") return load.mustServe(working(struck));
  const ends = [struck, next(struck)];
  await Promise.all([
    load.mustServe(ends, 1),
    load.mustServe(NODES.filter((id) => !ends.includes(id))),
  ]);
}

/** Makes the leader the log's primary too. Returns it and a follower, of which one owns the volume. */
async function gatherRoles(): Promise<{ leader: LabNode; follower: LabNode }> {
  const leader = await lab.leader();
  await must("cairn", "log", "promote", leader, "--yes", "--timeout", "60s");
  await lab.healthy();
  const { owner } = JSON.parse(await must("cairn", "volume", "status", LOAD_VOLUME, "--json"));
  say(`${name}: ${leader} is leader and primary, and ${owner} owns the volume`);
  return { leader, follower: owner === leader ? next(leader) : owner };
}

async function serve(load: CheckedLoad, struck: LabNode): Promise<void> {
  const nodes = working(struck);
  const wonBefore = await lab.marks(nodes, "paxos.won");
  await bound.impose(struck);
  await Bun.sleep(HOLD_MS);
  await mustServe(load, struck);
  const won = (await lab.marks(nodes, "paxos.won")) - wonBefore;
  say(`${name}: served with the fault; ${nodes} won ${won} elections: ${load.report(nodes)}`);
  if (bound.scope === "every node") return;
  await liftFaults();
  await load.mustServe(NODES);
  await lab.healthy();
  say(`${name}: all recover without the fault: ${load.report(NODES)}`);
}

/** A fault of one node strikes the one that is killed, so that a working majority remains. */
async function killLeader(load: CheckedLoad): Promise<LabNode> {
  const killed = await lab.leader();
  const rest = without(killed);
  await bound.impose(killed);
  load.down.add(killed);
  const startMs = performance.now();
  await lab.kill(killed);
  await awaitThat("a put without the leader", () => put(rest[0]!, "filler", 1));
  say(`${name}: ${killed} is killed, and a put succeeds after ${since(startMs)}`);
  await load.mustServe(rest);
  say(`${name}: ${rest} serve: ${load.report(rest)}`);
  return killed;
}

/** A trim needs 750 versions, so they are written without the fault. */
async function trimPast(laggard: LabNode): Promise<void> {
  await liftFaults();
  const rest = without(laggard);
  const leader = await lab.leader(rest);
  const { last } = (await awaitThat("a status", () => lab.status(leader))).paxos;
  await awaitThat(`a trim past version ${last}`, async () => {
    for (let count = 0; count < FILLER_BATCH; count++) await put(leader, "filler", 1);
    const statuses = await Promise.all(rest.map(lab.status));
    return statuses.every((status) => status !== null && status.paxos.first > last + 1);
  });
}

async function sync(load: CheckedLoad, laggard: LabNode): Promise<void> {
  if (bound.scope !== "one stuck node") await bound.impose(laggard);
  say(`${name}: ${laggard} starts, too far behind for Paxos: ${load.report(without(laggard))}`);
  const startMs = performance.now();
  await lab.start(laggard);
  const hasJoined = async (): Promise<boolean> =>
    (await lab.status(laggard))?.sync?.phase === "joined" &&
    (await lab.marks([laggard], "sync.verified")) > 0;
  await awaitThat(`the sync of ${laggard}`, hasJoined, 3 * PROGRESS_MS);
  say(`${name}: ${laggard} has copied the store and joined after ${since(startMs)}`);
  load.down.delete(laggard);
  await mustServe(load, laggard);
  say(`${name}: served after the sync: ${load.report(working(laggard))}`);
}

for (let at = 0; at < BALLAST_COUNT; at++)
  await awaitThat("a put", () => put("a", `ballast-${at}`, BALLAST_BYTES));
const load = await CheckedLoad.start(PAUSE_MS);
await load.mustServe(NODES);
say(`${name}: good rounds and the longest, without the fault: ${load.report(NODES)}`);
await serve(load, (await gatherRoles()).leader);
if (bound.scope !== "every node") await serve(load, (await gatherRoles()).follower);
const laggard = await killLeader(load);
await trimPast(laggard);
await sync(load, laggard);
await liftFaults();
await load.mustServe(NODES);
say(`${name}: ${await load.finish(checker)}`);
