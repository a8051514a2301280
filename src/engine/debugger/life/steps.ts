/**
 * The steps of a life's operator, and its accidents. A refusal is a valid outcome. Nothing here destroys
 * data unless health has just said that the loss is survived.
 */
import type { NodeId } from "../../base/ids.ts";
import { anyVolume, isEntryNote } from "./clients.ts";
import type { Life } from "./life.ts";
import { endAccidents, isSurvived, readBack, settledHealth, suffer } from "./promises.ts";

const MEMBERS_MAX = 7;
export const ZONES = ["x", "y", "z"];

/** Runs a command to its end, cuts it short, or lets the next steps meet it halfway. */
const command = (life: Life, line: string): unknown =>
  life.type(`${line} ${life.pick("timeout=5s", "timeout=5s", "timeout=30ms", "start", "start")}`);

const dataDirsOf = ({ sim }: Life, id: NodeId): readonly string[] =>
  sim.store.scenario.world.drivesOf(id).config.dirs;

function lasting(life: Life, line: string, repair: string): void {
  life.type(line);
  life.repairs.add(repair);
}

export function limitSpace(life: Life, id: NodeId, room: string): void {
  life.type(`space ${id} ${room}`);
  life.cleanups.add(`space ${id} free`);
}

/** Until it is signed, an entry has only the two copies that its receipt promises. */
const hasUnsignedEntry = (life: Life): boolean =>
  [...life.notes].some(([name, note]) => isEntryNote(name) && readBack(life, name, note) !== null);

/** Loses the whole machines that health can spare, or one data disk, or a bit of a file. */
function loss(life: Life, kind: "node" | "nodes" | "zone" | "disk" | "bit"): void {
  const health = settledHealth(life);
  if (health === null) return;
  const id = life.anyMember();
  const zone = health.overview.zones.find(({ nodes, survives }) => survives && nodes.includes(id));
  const lost = kind === "nodes" ? [...new Set([id, life.anyMember()])] : [id];
  const lose = (ids: readonly string[]): string[] => ids.map((each) => `lose-disk ${each}`);
  const [dir] = dataDirsOf(life, id);
  if (kind === "zone" && zone !== undefined) suffer(life, lose(zone.nodes));
  else if (!isSurvived(health, lost) || (lost.length > 1 && hasUnsignedEntry(life))) return;
  else if (kind === "disk" && dir !== undefined)
    suffer(life, [`data-disk ${id} ${dir} replace`, "sleep 2s"]);
  else if (kind === "bit") {
    life.hasHiddenDamage = true;
    suffer(life, [life.pick(`damage o${life.below(5)} ${id}`, `mirror ${id} rot 0`)]);
  } else suffer(life, lose(lost));
}

/** Stops a node if its drain says that the others can do without it. */
function drain(life: Life): void {
  const id = life.via();
  const health = settledHealth(life);
  if (health === null || life.type(`node drain ${id} timeout=3s`).code !== null) return;
  // A drain says nothing about a service that is down without it.
  if (life.members.length > 2 && isSurvived(health, [])) suffer(life, [`stop ${id}`]);
  life.type(`restart ${id}`);
}

/** Starts a node that is down. One that has lost its disk may also be replaced or removed. */
function bringBack(life: Life): void {
  const down = life.members.filter((id) => !life.running.includes(id));
  if (down.length === 0) return;
  const id = life.pick(...down);
  const isLost = life.sim.members.emptied.has(id);
  life.type(`${isLost ? life.pick("start", "node replace", "node remove") : "start"} ${id}`);
}

/** The leader refuses a removal that leaves no majority, but it learns of a loss only when a lease ends. */
function removeMember(life: Life): void {
  if (life.sim.members.emptied.size > 0) life.type("sleep 2s");
  command(life, `node remove ${life.anyMember()}`);
}

function changeDisks(life: Life): void {
  const [id, dir] = [life.anyMember(), `/mnt/${life.below(2)}`];
  const isListed = dataDirsOf(life, id).includes(dir);
  const disk = `data-disk ${id} ${dir}`;
  // A node takes a bare mount point for the disk itself until it has marked that. Mounting then hides its files.
  const isMarked = life.sim.store.scenario.world.drivesOf(id).byDir.get(dir)?.mark != null;
  if (!isListed) life.type(`${disk} list`);
  else if (life.pick(true, false) && isMarked)
    lasting(life, `${disk} ${life.pick("unmount", "fail")}`, `${disk} mount`);
  else {
    life.type(life.pick(`${disk} unlist`, `data-disk ${id} / unlist`));
    life.isChangeUnseen = true;
  }
}

function changeMirrors(life: Life): void {
  const [volume, from, to] = [anyVolume(life), life.anyMember(), life.anyMember()];
  const lines = [
    `volume mirror move ${volume} ${from} ${to}`,
    `volume mirror add ${volume} ${to}`,
    `volume mirror remove ${volume} ${from}`,
    `volume set ${volume} mirrors=${2 + life.below(3)}`,
    `volume flatten ${volume}`,
    `volume resize ${volume} size=${64 + life.fresh()}M`,
  ];
  life.type(`${life.pick(...lines)}${life.pick("", " start")}`);
}

function changeRole(life: Life): void {
  const edit = `${life.pick("add", "remove")} ${life.pick("secondary", "storage", "frontend")}`;
  command(life, `node role ${life.anyMember()} ${edit}`);
  life.isChangeUnseen = true;
}

/** Only one clock may be wrong, so it is always that of the first founder. */
function setClockWrong(life: Life): void {
  const [ahead, back] = ["clock a 5m", "clock a back 5m"];
  if (life.repairs.has(ahead) || life.repairs.has(back)) return;
  if (life.pick(true, false)) lasting(life, ahead, back);
  else lasting(life, back, ahead);
}

/** Gives one node an accident that lasts. */
const accident =
  (linesOf: (id: NodeId, life: Life) => readonly [line: string, repair: string]) =>
  (life: Life): void =>
    lasting(life, ...linesOf(life.anyMember(), life));

export const OPERATOR_STEPS: Readonly<Record<string, (life: Life) => unknown>> = {
  restart: (life) => life.type(`restart ${life.via()}`),
  stop: (life) => life.type(`stop ${life.via()}`),
  drain,
  add: (life) =>
    life.members.length < MEMBERS_MAX &&
    command(life, `node add n${life.fresh()}${life.pick("", "", "", " --no-vote")}`),
  remove: removeMember,
  role: changeRole,
  zone: (life) => life.type(`node zone ${life.anyMember()} ${life.pick(...ZONES)}`),
  promote: (life) => command(life, `log promote ${life.via()}`),
  finalize: (life) => life.type("node finalize"),
  coding: (life) => life.type(`coding ${life.pick("on", "on", "off")} via=${life.via()}`),
  class: (life) => life.type(`class docs ${life.pick("standard", "reduced")} via=${life.via()}`),
  upkeep: (life) => life.type(life.pick("gc", "scrub", "paxos trim", `sync force ${life.via()}`)),
  disks: changeDisks,
  mirrors: changeMirrors,
};

export const ACCIDENTS: Readonly<Record<string, (life: Life) => unknown>> = {
  crash: (life) => life.type(`crash ${life.via()} keep=random`),
  "crash in a write": (life) =>
    lasting(
      life,
      `crash ${life.via()} at=commit nth=${1 + life.below(4)} keep=random`,
      "crash off",
    ),
  "failed flush": accident((id) => [`disk ${id} fail`, `disk ${id} fail next=0`]),
  router: (life) => life.type("restart-router"),
  clock: setClockWrong,
  "one-way cut": (life) =>
    lasting(life, `partition ${life.anyMember()}→${life.anyMember()}`, "heal"),
  outage: (life) => ["crash all keep=random", "start all"].map((line) => life.type(line)),
  pause: accident((id) => [`pause ${id}`, `resume ${id}`]),
  suspend: accident((id) => [`suspend ${id}`, `resume ${id}`]),
  cut: (life) => life.members.length > 1 && lasting(life, `partition ${life.anyMember()}`, "heal"),
  stall: accident((id) => [`disk ${id} pause`, `disk ${id} resume`]),
  "full store": accident((id, life) => [
    `disk ${id} ${life.pick("full", "store-full")}`,
    `disk ${id} free`,
  ]),
  "full mirrors": accident((id) => [`mirror ${id} full`, `mirror ${id} resume`]),
  "full chunks": (life) => limitSpace(life, life.anyMember(), "full"),
  "lost node": (life) => loss(life, "node"),
  "lost nodes": (life) => loss(life, "nodes"),
  "lost zone": (life) => loss(life, "zone"),
  "lost disk": (life) => loss(life, "disk"),
  "flipped bit": (life) => loss(life, "bit"),
};

/** Every life has these, so that its accidents do not only pile up. */
export const REPAIRS: readonly ((life: Life) => void)[] = [bringBack, bringBack, endAccidents];
