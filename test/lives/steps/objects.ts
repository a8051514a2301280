/** What clients do with objects. */
import { type Dice, needs } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import { bucketOf, noteObject, objectsBelow, type StoredObject } from "../notes.ts";
import { FOLDERS } from "../promises/access.ts";

/** An object in the store, in `small`, in a chunk, and in shards of the widest code. */
const SIZES = [100, 20_000, 200_000, 1_100_000, 1_200_000];
const NAMES = ["x", "y"];

export const pickBucket = ({ notes }: Life, dice: Dice, question = "bucket"): string =>
  dice.pick(question, notes.buckets.keys());

export const pickFolder = (life: Life, dice: Dice, question = "folder"): string =>
  `${pickBucket(life, dice, question)}/${dice.pick(question, FOLDERS)}`;

export const pickKey = (dice: Dice): string =>
  dice.pick("folder", FOLDERS) + dice.pick("name", NAMES);

/** Writes a new file below `files`, and returns its name. */
export async function makeContent(life: Life, dice: Dice, prefix = "c"): Promise<string> {
  const content = dice.name(prefix);
  await life.shell.run(`content ${content} ${dice.pick("size", SIZES)}`);
  return content;
}

type Acl = "private" | "public-read" | null;

/** A line has written to a place, which opens the data to all who may read there. */
function noteWrite(
  life: Life,
  place: string,
  object: StoredObject,
  acl: Acl,
  isCertain: boolean,
): void {
  const { notes, access } = life;
  noteObject(notes, place, object, isCertain);
  const id = `${place} ${object.content}`;
  if (acl === "public-read") access.acls.set(id, true);
  else if (acl === "private" && isCertain && notes.buckets.get(bucketOf(place))?.isPublicRead)
    access.acls.set(id, false);
  else if (access.acls.get(id) === false) access.acls.delete(id);
  access.open({ prefix: place, rights: "r" });
}

export async function putObject(life: Life, dice: Dice, place: string): Promise<string> {
  const content = await makeContent(life, dice);
  const acl: Acl = dice.chance("has acl", 0.6)
    ? dice.pick("acl", ["private", "public-read"] as const)
    : null;
  const [isEncrypted, isReduced] = [dice.chance("sse", 0.25), dice.chance("reduced", 0.15)];
  const words = [
    `s3 cp files/${content} s3://${place} --metadata content=${content}`,
    ...(acl === null ? [] : [`--acl ${acl}`]),
    ...(isEncrypted ? ["--sse AES256"] : []),
    ...(isReduced ? ["--storage-class REDUCED_REDUNDANCY"] : []),
  ];
  const namesStandard = !isReduced && dice.chance("standard", 0.3);
  if (namesStandard) words.push("--storage-class STANDARD");
  const isStandard =
    namesStandard || !(isReduced || life.notes.buckets.get(bucketOf(place))?.isReduced);
  noteWrite(
    life,
    place,
    { content, isEncrypted, isStandard },
    acl,
    await life.succeeds(words.join(" ")),
  );
  return content;
}

/** A copy is never weaker than its source, and a private object stays so where the others are public. */
function noteCopy(
  life: Life,
  from: string,
  to: string,
  object: StoredObject,
  isCertain: boolean,
): void {
  const { notes, access } = life;
  const isPrivate =
    access.acls.get(`${from} ${object.content}`) === false &&
    notes.buckets.get(bucketOf(from))?.isPublicRead;
  noteWrite(life, to, object, isPrivate ? "private" : null, isCertain);
}

const copyOrMove = (verb: "cp" | "mv"): Step => ({
  name: verb === "cp" ? "copy an object" : "move an object",
  commands: [`s3 ${verb}`],
  async run(life, dice) {
    const [from, object] = dice.pick("source", objectsBelow(life.notes, ""), ([place]) => place);
    const bucket = dice.chance("same bucket", 0.6) ? bucketOf(from) : pickBucket(life, dice);
    const to = `${bucket}/${pickKey(dice)}`;
    needs(to !== from);
    const isDone = await life.succeeds(`s3 ${verb} s3://${from} s3://${to}`);
    noteCopy(life, from, to, object, isDone);
    if (verb === "mv") noteObject(life.notes, from, null, isDone);
  },
});

/** A trace shows an acknowledged deletion, and the record names it or says what it lacks. */
async function deleteAndFind(life: Life, dice: Dice): Promise<void> {
  const place = dice.pick("object", objectsBelow(life.notes, "").keys());
  needs(life.east.isWhole && (await life.has("requests")));
  const { shell } = life;
  await shell.run(
    `: > tracing; timeout 60 cairn s3 trace ${place} --kind delete -n 1 --json > traced 2> tracing & tracer=$!`,
  );
  await shell.run("while kill -0 $tracer && ! grep -q . tracing; do sleep 0.1; done");
  const isDone = await life.succeeds(`s3 delete ${place}`);
  noteObject(life.notes, place, null, isDone);
  const isFollowed = (await shell.ask("grep -v '^tracing ' tracing")).stdout === "";
  const traced = await shell.run(
    `${isDone && isFollowed ? "" : "kill $tracer; "}wait $tracer; cat traced`,
  );
  if (!isDone || !isFollowed) return;
  if (traced.stdout === "")
    return life.fail("reads back", "a trace misses a deletion", `no line for ${place}`);
  const words = `requests ${place} --id ${JSON.parse(traced.stdout).id}`;
  const { status, stdout, stderr } = await life.cairn(words);
  if (status === 0 && !stdout.includes("DeleteObject") && !/ (lost|holds) \d+ line/.test(stderr))
    life.fail(
      "reads back",
      "the record lacks a deletion",
      `no line for ${place}`,
      `cairn ${words}`,
    );
}

export const objectSteps: readonly Step[] = [
  {
    name: "put an object",
    commands: ["s3 cp"],
    weight: 3,
    run: async (life, dice) =>
      void (await putObject(life, dice, `${pickBucket(life, dice)}/${pickKey(dice)}`)),
  },
  copyOrMove("cp"),
  copyOrMove("mv"),
  {
    name: "sync a folder",
    commands: ["s3 sync"],
    async run(life, dice) {
      const [from, to] = [pickFolder(life, dice, "from"), pickFolder(life, dice, "to")];
      const [sources, targets] = [objectsBelow(life.notes, from), objectsBelow(life.notes, to)];
      const noted = [...life.notes.objects].filter(
        ([place]) => place.startsWith(from) || place.startsWith(to),
      );
      needs(
        from !== to && sources.size > 0 && noted.every(([, candidates]) => candidates.length === 1),
      );
      const deletes = dice.chance("delete", 0.5);
      const isDone = await life.succeeds(
        `s3 sync s3://${from} s3://${to}${deletes ? " --delete" : ""}`,
      );
      for (const [source, object] of sources) {
        const place = source.replace(from, to);
        if (targets.get(place)?.content !== object.content)
          noteCopy(life, source, place, object, isDone);
        targets.delete(place);
      }
      if (deletes) for (const place of targets.keys()) noteObject(life.notes, place, null, isDone);
    },
  },
  {
    name: "delete an object",
    commands: ["s3 delete"],
    weight: 0.6,
    async run(life, dice) {
      const place = dice.pick("object", objectsBelow(life.notes, "").keys());
      noteObject(life.notes, place, null, await life.succeeds(`s3 delete ${place}`));
    },
  },
  {
    name: "delete an object, and find out who did",
    commands: ["requests", "s3 trace"],
    weight: 0.6,
    run: deleteAndFind,
  },
];
