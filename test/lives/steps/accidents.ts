/**
 * Accidents, and the manual's way back from each. A life causes only a loss that the cluster has just
 * called survivable, so each is also a check of the third promise.
 */
import { type Dice, needs } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import { objectsBelow } from "../notes.ts";
import { checkHealing, marginOf, type Status, statusOf } from "../promises/health.ts";
import { checkData } from "../promises/reads-back.ts";
import type { Machine } from "../site.ts";
import { pickMachine } from "./members.ts";

const shuffled = (dice: Dice, machines: readonly Machine[]): Machine[] =>
  dice.shuffled("machine", machines, ({ name }) => name);

/** Kills as many nodes as the status can spare, or one of them. */
async function crashSome(life: Life, dice: Dice): Promise<Machine[]> {
  const { east } = life;
  needs(east.up.length >= 3);
  const margin = marginOf(await statusOf(east));
  needs(margin > 0);
  const lost = shuffled(dice, east.up).slice(0, dice.chance("all", 0.6) ? margin : 1);
  life.shell.note(`# the status has a margin of ${margin}`);
  return crash(life, lost);
}

async function crash(life: Life, machines: Machine[]): Promise<Machine[]> {
  await life.east.stop("crash", ...machines);
  life.promiseOfData = "health is true";
  await checkData(life);
  return machines;
}

async function replace(life: Life, machine: Machine): Promise<void> {
  const { east } = life;
  const { name, id } = machine;
  await east.replaceDisks(machine);
  const joins = east.style === "peers" && (await east.keepsProtections());
  machine.namesWebsite = !joins || (await statusOf(east)).awaitsFinalize;
  if (east.style !== "peers")
    await east.must(
      `cairn node replace ${name} --dir ${id} --cluster ${east.up[0]?.dir} --timeout 40s --yes`,
    );
  await east.start(machine);
}

/** Ends every accident that lasts. */
export async function endAccidents(life: Life): Promise<void> {
  const { east } = life;
  for (const machine of east.machines.filter(({ isFull }) => isFull)) {
    await east.must(`unfill ${machine.id}`);
    machine.isFull = false;
  }
  const down = east.machines.filter(({ isUp }) => !isUp);
  if (down.length > 0) await east.start(...down);
  await checkHealing(life);
}

/** The steps of "A majority is lost". A release without `node rejoin` has other ones for further survivors. */
async function recover(life: Life, survivors: Machine[], lost: Machine[]): Promise<void> {
  const { east } = life;
  const [first, ...others] = survivors;
  needs(first);
  await east.stop("stop", ...survivors);
  for (const machine of lost) await east.replaceDisks(machine);
  const canRejoin = await life.has("node rejoin");
  const named = others.length === 0 ? "" : ` --survivors ${others.map(({ name }) => name).join()}`;
  await east.must(`cairn node recover ${first.dir}${canRejoin ? named : ""} --accept-loss --yes`);
  await east.start(first);
  for (const machine of others) {
    const { dir } = machine;
    if (canRejoin) await east.must(`cairn node rejoin ${dir} --timeout 40s --yes`);
    else await east.must(`find ${dir} -mindepth 1 -maxdepth 1 ! -name chunks -exec rm -r {} +`);
    await east.start(machine);
  }
  for (const machine of lost) await replace(life, machine);
  await life.cairn("log resume --accept-fork --yes");
}

export const accidentSteps: readonly Step[] = [
  {
    name: "crash nodes",
    commands: [],
    weight: 2,
    run: async (life, dice) => void (await crashSome(life, dice)),
  },
  {
    name: "lose a zone",
    commands: [],
    async run(life, dice) {
      needs(life.east.isWhole && life.east.machines.length >= 3);
      const zones = ((await statusOf(life.east)).zones ?? []).filter(({ survives }) => survives);
      const { nodes } = dice.pick("zone", zones, (zone) => zone.nodes.join());
      await crash(
        life,
        life.east.machines.filter(({ name }) => nodes.includes(name)),
      );
    },
  },
  {
    name: "wait until the others make up for dead nodes",
    commands: [],
    weight: 2,
    async run(life) {
      const { east, notes } = life;
      needs(
        east.up.length >= 3 &&
          east.up.length < east.machines.length &&
          !east.up.some(({ isFull }) => isFull),
      );
      // Three disks can hold every object so that two may be lost, or one if it is reduced.
      const wanted = life.shell.script.some((line) => /\breduced/i.test(line)) ? 1 : 2;
      needs(objectsBelow(notes, "").size > 0);
      const survivedOf = ({ s3 }: Status): number => s3?.lossesSurvived ?? 0;
      const survived = survivedOf(await statusOf(east, (status) => survivedOf(status) >= wanted));
      const detail = `with ${east.up.length} nodes up, objects still survive only ${survived} lost disks`;
      if (survived < wanted)
        life.fail("heals", "objects stay weak", detail, "sleep 90; cairn status");
    },
  },
  {
    name: "pause a node",
    commands: [],
    weight: 0.5,
    async run(life, dice) {
      const { east, shell } = life;
      const { id } = pickMachine(dice, east.up);
      await shell.run(`signal STOP ${id}; sleep 4; signal CONT ${id}`);
      await east.serves();
    },
  },
  {
    name: "fill disks",
    commands: [],
    async run(life, dice) {
      const { east } = life;
      needs(east.isWhole);
      for (const machine of shuffled(dice, east.machines).slice(
        0,
        dice.chance("all", 0.3) ? undefined : 1,
      )) {
        await east.must(`fill ${machine.id}`);
        machine.isFull = true;
      }
    },
  },
  {
    name: "end the accidents",
    commands: [],
    weight: 2,
    run(life) {
      needs(!life.east.isWhole);
      return endAccidents(life);
    },
  },
  {
    name: "lose and replace nodes",
    commands: ["node run", "node replace"],
    weight: 1.5,
    async run(life, dice) {
      const { east } = life;
      needs(east.isWhole && east.machines.length >= 3);
      needs(
        !east.hasOneLogKey ||
          shuffled(dice, east.up)
            .slice(0, 3)
            .every(({ name }) => name !== "a"),
      );
      for (const machine of await crashSome(life, dice)) await replace(life, machine);
      await checkHealing(life);
    },
  },
  {
    name: "lose and replace a data disk",
    commands: ["node use-disk"],
    weight: 2,
    async run(life, dice) {
      const { east } = life;
      const machine = pickMachine(
        dice,
        east.machines.filter(({ hasDataDisk }) => hasDataDisk),
      );
      needs(east.isWhole && marginOf(await statusOf(east)) > 0);
      await crash(life, [machine]);
      await east.must(`disk ${machine.id}.data`);
      await east.start(machine);
      await life.cairn(`node use-disk ${machine.name} "$PWD/${machine.id}.data" --yes`);
      await checkHealing(life);
    },
  },
  {
    name: "lose a majority",
    commands: ["node recover", "node rejoin", "log resume", "volume recover"],
    async run(life, dice) {
      const { east, notes } = life;
      const lostCount = Math.ceil(east.machines.length / 2);
      needs(east.isWhole && east.style === "peers" && east.machines.length >= 3);
      const { s3, volumes: mirrored } = await statusOf(east);
      needs(lostCount <= (s3?.lossesSurvived ?? 0));
      const volumes = [...notes.images.keys()].filter((name) => !name.includes(":"));
      needs(mirrored?.every(({ mirrors }) => mirrors.length > lostCount));
      const machines = shuffled(dice, east.machines);
      const lost = machines.slice(0, lostCount);
      needs(!east.hasOneLogKey || lost.every(({ name }) => name !== "a"));
      // The manual gives up the writes of the last two seconds.
      life.shell.note(`# the status says that objects survive ${s3?.lossesSurvived} lost disks`);
      await life.shell.run("sleep 3");
      await east.stop("crash", ...lost);
      await recover(life, machines.slice(lostCount), lost);
      for (const name of volumes) await life.cairn(`volume recover ${name} --accept-loss --yes`);
      life.promiseOfData = "health is true";
      await checkData(life);
      await checkHealing(life);
    },
  },
];
