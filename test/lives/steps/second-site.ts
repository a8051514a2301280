/** A second site, with which the bucket `docs` is copied both ways. */
import { ANYONE } from "../access-table.ts";
import { type Dice, needs } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import { noteObject } from "../notes.ts";
import { checkAccess, contentsOf } from "../promises/access.ts";
import { checkData } from "../promises/reads-back.ts";
import { patiently } from "../requests.ts";
import { Site } from "../site.ts";
import { makeContent, pickKey, putObject } from "./objects.ts";

export const COPIES = "to-west to-east";

const atWest = (west: Site): string => `CAIRN_CLUSTER=${west.url("admin")}`;

export async function startCopies({ east }: Life, west: Site): Promise<void> {
  const directions = [
    [east, west],
    [west, east],
  ] as const;
  for (const [from, to] of directions) {
    const cluster = from.machines.map((machine) => from.url("admin", machine)).join();
    const addresses = to.machines.map((machine) => to.url("s3", machine).slice("http://".length));
    const nodes = addresses.join();
    await east.must(`key=$(CAIRN_CLUSTER=${to.url("admin")} root_key)`);
    const variables = `CAIRN_CLUSTER=${cluster} AWS_ACCESS_KEY_ID="\${key%:*}" AWS_SECRET_ACCESS_KEY="\${key#*:}"`;
    await east.must(
      `start to-${to.name} env ${variables} cairn s3 sync s3://docs http://${nodes}/docs --delete --watch`,
    );
  }
}

async function putAtWest(life: Life, dice: Dice, west: Site, place: string): Promise<string> {
  const content = await makeContent(life, dice, "west");
  await life.east.must(
    `${atWest(west)} cairn s3 cp files/${content} s3://${place} --metadata content=${content} --timeout 40s`,
  );
  noteObject(life.notes, place, { content, isEncrypted: false, isStandard: false }, true);
  return content;
}

async function foundWest(life: Life): Promise<void> {
  const west = new Site(life.shell, "west", "single");
  const isPublic = life.notes.buckets.get("docs")?.isPublicRead;
  await west.start(await west.addMachine());
  await west.must(
    `${atWest(west)} cairn s3 bucket create docs${isPublic ? " --public-read" : ""} --timeout 40s`,
  );
  if (isPublic) life.access.grant({ holder: ANYONE, prefix: "west:docs/", rights: "rl" }, true);
  life.west = west;
  await startCopies(life, west);
}

export const siteSteps: readonly Step[] = [
  {
    name: "set up a second site",
    prepares: true,
    commands: ["s3 sync"],
    weight: 3,
    async run(life) {
      needs(life.west === null && life.notes.buckets.has("docs") && life.east.isWhole);
      await foundWest(life);
    },
  },
  {
    name: "lose and rebuild the second site",
    commands: [],
    weight: 0.5,
    async run(life) {
      needs(life.west && life.east.isWhole);
      await life.shell.run(`crash ${COPIES}`);
      await life.west.stop("crash", ...life.west.up);
      await foundWest(life);
    },
  },
  {
    name: "write at the second site",
    commands: [],
    async run(life, dice) {
      needs(life.west && life.east.isWhole);
      await putAtWest(life, dice, life.west, `docs/${pickKey(dice)}`);
    },
  },
  {
    name: "write one name at both sites",
    commands: [],
    weight: 3,
    async run(life, dice) {
      const { east, west, shell } = life;
      needs(west && east.isWhole);
      const [key, isEastFirst] = [pickKey(dice), dice.chance("east is first", 0.7)];
      const place = `docs/${key}`;
      await shell.run(`stop ${COPIES}`);
      const writes = [() => putObject(life, dice, place), () => putAtWest(life, dice, west, place)];
      const contents: string[] = [];
      for (const write of isEastFirst ? writes : writes.toReversed()) {
        const content = await write();
        if (life.notes.objects.get(place)?.length === 1) contents.push(content);
        await checkAccess(life);
        // Times of objects count in seconds.
        await shell.run("sleep 1.1");
      }
      // The first write is an older version only at its own site, and a life knows those of the first site.
      if (!isEastFirst)
        life.notes.buckets.get("docs")?.olderVersions.delete(`${key} ${contents[0]}`);
      await startCopies(life, west);
      const missing = async (): Promise<string[]> => {
        const kept = [
          ...(await contentsOf(life, east, "docs")),
          ...(await contentsOf(life, west, "docs")),
        ];
        return contents.filter((content) => !kept.some(([, each]) => each === content));
      };
      shell.note("sleep 10");
      await checkData(life);
      const [lost] = await patiently(missing, (found) => found.length === 0);
      if (lost !== undefined)
        life.fail(
          "reads back",
          "a conflict loses a write",
          `neither site has ${lost}`,
          "cairn s3 list docs",
        );
    },
  },
];
