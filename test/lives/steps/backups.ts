/** Backups, and each kind of restore. */
import { shellQuote } from "../../../src/engine/base/text.ts";

import { ANYONE } from "../access-table.ts";
import { type Dice, needs } from "../dice.ts";
import type { Backup, Life, Step } from "../life.ts";
import { bucketOf, noteObject, objectsBelow } from "../notes.ts";
import { checkHealing } from "../promises/health.ts";
import { noteBucket } from "./buckets.ts";
import { writeKeys } from "./sealing.ts";
import { COPIES, startCopies } from "./second-site.ts";
import { noteSettingsAnew } from "./settings.ts";
import { rollBack } from "./store.ts";

const REPOSITORY = "backups";

const pickBackup = ({ backups }: Life, dice: Dice): Backup =>
  dice.pick("backup", backups, ({ number }) => String(number));

/** The manual lets a restore bring back what was taken away after the newest backup, and nothing else. */
function reopenAsSaved({ access, backups }: Life, prefix: string): void {
  for (const { cell, isAllowed } of backups.at(-1)?.seen.values() ?? [])
    if (isAllowed && cell.place.startsWith(prefix)) access.record(cell, true);
}

/** A restored bucket is a website if it was one then, and in each later backup that has it. */
function isSiteAfter(
  { backups }: Life,
  { number }: Pick<Backup, "number">,
  name: string,
): boolean | null {
  const [then, ...later] = backups
    .filter((each) => each.number >= number)
    .flatMap(({ notes }) => notes.buckets.get(name) ?? []);
  return then?.isSite === true && later.some(({ isSite }) => isSite !== true)
    ? null
    : (then?.isSite ?? null);
}

async function restoreCluster(life: Life, dice: Dice): Promise<void> {
  const { east, west, access } = life;
  const backup = dice.pick(
    "backup",
    life.backups.filter(({ hasWest }) => hasWest === (west !== null)),
    ({ number }) => String(number),
  );
  if (west) await life.shell.run(`crash ${COPIES}`);
  const staysSingle = east.machines.length === 1 && dice.chance("stays single", 0.6);
  const count = staysSingle ? 1 : dice.pick("nodes", [Math.max(3, east.machines.length), 3]);
  await east.stop("crash", ...east.up);
  east.abandon();
  if (!staysSingle) east.style = "peers";
  for (let made = 0; made < count; made++) await east.addMachine();
  const isTrial = dice.chance("trial", 0.25);
  const restore = `cairn backup restore ${REPOSITORY} --backup ${backup.number} --peers ${east.peers}${isTrial ? " --trial" : ""} --accept-fork --timeout 60s --yes`;
  if (staysSingle)
    for (const machine of east.machines) {
      await east.must(`${restore} --dir ${machine.id}`);
      machine.dir = `${machine.id}/${machine.name}`;
    }
  else {
    await east.must(`${restore} --dir restored`);
    for (const { name, id } of east.machines) await east.must(`cp -a restored/${name}/. ${id}`);
    await east.must("rm -r restored");
  }
  const later = life.notes;
  life.notes = structuredClone(backup.notes);
  for (const [name, bucket] of life.notes.buckets) bucket.isSite = isSiteAfter(life, backup, name);
  for (const [place, candidates] of later.objects) {
    const saved = life.notes.objects.get(place) ?? [null];
    // The second site sends the writes and deletions that are newer than the backup.
    const sent = candidates.map((each) => each && { ...each, isStandard: false });
    life.notes.objects.set(place, west && bucketOf(place) === "docs" ? sent : saved);
  }
  access.seen = new Map(life.backups.at(-1)?.seen);
  noteSettingsAnew(life);
  // The new machines have a key only if the restore asks for one.
  const wasSealed = life.backups.some((each) => each.number >= backup.number && each.isSealed);
  east.sealKey = wasSealed ? "the-seal-key-of-the-restored-machines" : null;
  if (east.sealKey !== null) await writeKeys(life, [east.sealKey]);
  await east.start(...east.machines);
  // A successor needs no further step.
  if (isTrial || dice.chance("takes over", 0.25))
    await east.must("cairn backup take-over --yes --timeout 60s");
  if (west) await startCopies(life, west);
  await checkHealing(life);
}

/**
 * Runs the manual's trial in a shell that names the real cluster's address, and tries what would reach that
 * cluster. The checks after the step find what has.
 */
async function runTrial(life: Life, dice: Dice): Promise<void> {
  const { east, west, shell } = life;
  const { number, notes: saved } = pickBackup(life, dice);
  needs(east.isWhole);
  const places = [...objectsBelow(saved, "").keys()].filter((each) => /^[\w./-]+$/.test(each));
  const refused = [
    "cairn backup take-over --yes",
    `cairn backup create ${REPOSITORY}`,
    // A copy that is not refused runs until its time is over.
    ...(west !== null && saved.buckets.has("docs")
      ? [
          `AWS_ACCESS_KEY_ID=${west.root.accessKey} AWS_SECRET_ACCESS_KEY=${west.root.secretKey} timeout 60 cairn s3 sync s3://docs ${west.url("s3")}/docs --delete --watch >&2; [ $? = 124 ]`,
        ]
      : []),
  ];
  const signed = `--aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" -H x-amz-content-sha256:UNSIGNED-PAYLOAD`;
  const script = [
    'eval "$(cairn env)"',
    ...places
      .slice(0, 3)
      .flatMap((place) =>
        ["$AWS_ENDPOINT_URL", east.url("s3")].map(
          (url) => `curl -ks ${signed} -X DELETE "${url}/${place}" >&2`,
        ),
      ),
    ...refused.map((line) => `${line} >&2 && echo ${shellQuote(line)}`),
    "true",
  ];
  await east.must(
    `cairn backup restore ${REPOSITORY} --backup ${number} --dir trial --nodes 1 --timeout 60s`,
  );
  const variables = `CAIRN_S3_PUBLIC_URL=${east.url("s3")} $(test -e seal-key && echo CAIRN_SEAL_KEY_FILE="$PWD/seal-key")`;
  const line = `env ${variables} cairn up --data trial --run ${shellQuote(script.join("; "))}`;
  const allowed = (await east.must(line)).trim();
  if (allowed !== "") life.fail("access", "a trial is not refused", `a trial may run ${allowed}`);
  await shell.run("rm -r trial");
}

export const backupSteps: readonly Step[] = [
  {
    name: "back up",
    prepares: true,
    commands: ["backup create"],
    weight: 3,
    async run(life) {
      const { backups, notes, access } = life;
      const { status, stdout } = await life.cairn(
        `backup create ${REPOSITORY}${backups.length === 0 ? " --init" : ""} --json`,
      );
      if (status !== 0) return;
      const { backup: number } = JSON.parse(stdout) as { backup: number };
      backups.push({
        number,
        notes: structuredClone(notes),
        seen: new Map(access.seen),
        hasWest: life.west !== null,
        isSealed: life.east.sealKey !== null && (await life.east.keepsProtections()),
      });
    },
  },
  {
    name: "restore the cluster",
    commands: ["backup restore", "backup take-over"],
    weight: 2,
    run: restoreCluster,
  },
  {
    name: "run a trial beside the cluster",
    commands: ["backup restore", "up"],
    run: runTrial,
  },
  {
    name: "drill a backup",
    commands: ["backup drill"],
    async run(life, dice) {
      const { number } = pickBackup(life, dice);
      await life.east.must(`cairn backup drill ${REPOSITORY} ${number} --timeout 60s`);
    },
  },
  {
    name: "restore a bucket",
    commands: ["backup restore"],
    weight: 1.5,
    async run(life, dice) {
      const { number, notes: saved } = pickBackup(life, dice);
      const deleted = [...saved.buckets].filter(([name]) => !life.notes.buckets.has(name));
      const [name, bucket] = dice.pick(
        "bucket",
        deleted.length > 0 ? deleted : saved.buckets,
        ([each]) => each,
      );
      const target = deleted.length > 0 ? name : "drill";
      needs(!life.notes.buckets.has(target) && life.east.isWhole);
      await life.east.must(
        `cairn backup restore ${REPOSITORY} --backup ${number} --only bucket:${name} --as ${target} --timeout 60s`,
      );
      const isSite = isSiteAfter(life, { number }, name);
      noteBucket(life, target, { ...structuredClone(bucket), isPublicRead: false, isSite });
      reopenAsSaved(life, `${target}/`);
      for (const [place, candidates] of saved.objects)
        if (bucketOf(place) === name)
          life.notes.objects.set(place.replace(name, target), candidates);
    },
  },
  {
    name: "restore an object",
    commands: ["backup restore"],
    weight: 1.5,
    async run(life, dice) {
      const { number, notes: saved } = pickBackup(life, dice);
      const present = objectsBelow(life.notes, "");
      const changed = [...objectsBelow(saved, "")].filter(
        ([place, { content }]) =>
          life.notes.buckets.has(bucketOf(place)) && present.get(place)?.content !== content,
      );
      const [place, object] = dice.pick("object", changed, ([each]) => each);
      const isDone = await life.succeeds(
        `backup restore ${REPOSITORY} --backup ${number} --only object:${place} --overwrite --yes`,
      );
      noteObject(life.notes, place, object, isDone);
      life.access.open({ holder: ANYONE, prefix: place, rights: "r" });
    },
  },
  {
    name: "restore a volume",
    commands: ["backup restore"],
    async run(life, dice) {
      const { number, notes: saved } = pickBackup(life, dice);
      const volumes = [...saved.images].filter(([each]) => !each.includes(":"));
      const [[name], target] = [
        dice.pick("volume", volumes, ([each]) => each),
        dice.name("drill-"),
      ];
      if (
        await life.succeeds(
          `backup restore ${REPOSITORY} --backup ${number} --only volume:${name} --as ${target}`,
        )
      )
        for (const [path, image] of saved.images)
          if (path.split(":")[0] === name) life.notes.images.set(path.replace(name, target), image);
    },
  },
  {
    name: "roll keys back",
    commands: ["backup restore"],
    run(life, dice) {
      const { number, notes: saved } = pickBackup(life, dice);
      needs(saved.keys.size > 0);
      return rollBack(
        life,
        dice,
        saved.keys,
        (prefix) =>
          `backup restore ${REPOSITORY} --backup ${number} --only kv${prefix && `:'${prefix}'`}`,
      );
    },
  },
  {
    name: "prune the backups",
    commands: ["backup prune"],
    weight: 0.3,
    async run(life) {
      needs(life.backups.length > 1);
      await life.cairn(`backup prune ${REPOSITORY} --keep-last 1 --yes`);
      life.backups = life.backups.slice(-1);
    },
  },
  {
    name: "change the passphrase",
    commands: ["backup passphrase", "backup verify"],
    weight: 0.3,
    async run(life, dice) {
      needs(life.backups.length > 0);
      const passphrase = dice.name("a-passphrase-");
      await life.east.must(
        `CAIRN_BACKUP_NEW_PASSPHRASE=${passphrase} cairn backup passphrase ${REPOSITORY}`,
      );
      await life.east.must(
        `export CAIRN_BACKUP_PASSPHRASE=${passphrase}; cairn backup verify ${REPOSITORY}`,
      );
    },
  },
];
