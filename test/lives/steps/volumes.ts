/** Volumes, their snapshots and clones, and their mirrors. */
import { type Dice, needs } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import type { Image } from "../notes.ts";
import { PART_BYTES } from "../promises/reads-back.ts";
import { isRefused } from "../shell.ts";

const PARTS = [0, 1, 2, 3];
const IMAGES_MAX = 5;

const pickImage = ({ notes }: Life, dice: Dice, isSnapshot: boolean): [string, Image] =>
  dice.pick(
    "image",
    [...notes.images].filter(([name]) => name.includes(":") === isSnapshot),
    ([name]) => name,
  );

/** Runs a line that gives a volume or a snapshot this image, or deletes it. After a failure, it may have any. */
async function change(life: Life, words: string, name: string, image: Image | null): Promise<void> {
  const ran = await life.cairn(`volume ${words} --yes`);
  if (ran.status === 0 && image !== null) life.notes.images.set(name, image);
  else if (!isRefused(ran)) life.notes.images.delete(name);
}

export const volumeSteps: readonly Step[] = [
  {
    name: "create a volume",
    commands: ["volume create"],
    run(life, dice) {
      needs(life.notes.images.size < 2);
      const name = dice.name("vol-");
      return change(
        life,
        `create ${name} --size 1M`,
        name,
        PARTS.map(() => 0),
      );
    },
  },
  {
    name: "write to a volume",
    commands: [],
    weight: 3,
    async run(life, dice) {
      const [name, image] = pickImage(life, dice, false);
      const [part, byte] = [dice.pick("part", PARTS), 1 + (dice.seed % 255)];
      const write = `-c 'write -P ${byte} ${part * PART_BYTES} ${PART_BYTES}' -c flush`;
      const { status } = await life.shell.run(
        `timeout 40 qemu-io -f raw ${write} ${life.east.url("nbd")}/${name}`,
      );
      if (status === 0) life.notes.images.set(name, image.with(part, byte));
      else life.notes.images.delete(name);
    },
  },
  {
    name: "take a snapshot",
    commands: ["volume snapshot create"],
    weight: 1.5,
    run(life, dice) {
      needs(life.notes.images.size < IMAGES_MAX);
      const [name, image] = pickImage(life, dice, false);
      return change(
        life,
        `snapshot create ${name} ${dice.name("s")}`,
        `${name}:${dice.name("s")}`,
        image,
      );
    },
  },
  {
    name: "clone a snapshot",
    commands: ["volume clone"],
    run(life, dice) {
      needs(life.notes.images.size < IMAGES_MAX);
      const [snapshot, image] = pickImage(life, dice, true);
      return change(life, `clone ${snapshot} ${dice.name("clone-")}`, dice.name("clone-"), image);
    },
  },
  {
    name: "roll a volume back",
    commands: ["volume rollback"],
    run(life, dice) {
      const [snapshot, image] = pickImage(life, dice, true);
      return change(life, `rollback ${snapshot}`, snapshot.replace(/:.*/, ""), image);
    },
  },
  {
    name: "delete a snapshot or a volume",
    commands: ["volume snapshot delete", "volume delete"],
    weight: 0.7,
    run(life, dice) {
      const isSnapshot = dice.chance("snapshot", 0.7);
      const [name] = pickImage(life, dice, isSnapshot);
      return change(life, `${isSnapshot ? "snapshot " : ""}delete ${name}`, name, null);
    },
  },
  {
    name: "maintain a volume",
    commands: ["volume flatten", "volume resize", "volume set", "volume resync", "volume verify"],
    weight: 1.5,
    async run(life, dice) {
      needs(life.east.isWhole);
      const [name] = pickImage(life, dice, false);
      const lines = [
        "flatten #",
        "resize # +1M",
        "set # --answer durable",
        "resync # --wait",
        "verify # --repair",
      ];
      await life.cairn(`volume ${dice.pick("line", lines).replace("#", name)} --yes`);
    },
  },
  {
    name: "change a volume's mirrors",
    commands: ["volume mirror add", "volume mirror remove", "volume mirror move"],
    async run(life, dice) {
      needs(life.east.isWhole && life.east.machines.length > 1);
      const [name] = pickImage(life, dice, false);
      const [first, second] = dice.shuffled(
        "nodes",
        life.east.machines.map((machine) => machine.name),
      );
      const lines = [
        `add ${name} ${first}`,
        `remove ${name} ${first}`,
        `move ${name} ${first} ${second}`,
      ];
      await life.cairn(
        `volume mirror ${dice.pick("line", lines, (line) => line.slice(0, 3))} --yes`,
      );
    },
  },
];
