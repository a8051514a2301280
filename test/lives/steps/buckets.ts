/** Buckets, and the settings that say who may use them and how their objects are kept. */
import { shellQuote } from "../../../src/engine/base/text.ts";
import { ANYONE } from "../access-table.ts";
import { type Dice, needs } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import { type Bucket, bucketOf, newBucket, noteObject, objectsBelow } from "../notes.ts";
import { statusOf } from "../promises/health.ts";
import { isRefused } from "../shell.ts";
import { pickBucket, pickFolder } from "./objects.ts";

export const BUCKETS = ["docs", "site"];
export const IMPORTED_USER = "dave";

/** A whole bucket or one of its folders, with a final slash. */
export const pickPlace = (life: Life, dice: Dice): string =>
  dice.chance("whole bucket", 0.5) ? `${pickBucket(life, dice)}/` : pickFolder(life, dice);

const pickNoted = ({ notes }: Life, dice: Dice): [string, Bucket] =>
  dice.pick("bucket", notes.buckets, ([name]) => name);

/** A grant or a policy that names a bucket also opens a later one of that name. An import denies its users only the buckets that exist. */
export function noteBucket(life: Life, name: string, bucket: Bucket): void {
  life.notes.buckets.set(name, bucket);
  if (life.credentialsOf(IMPORTED_USER).length > 0)
    life.access.grant({ holder: IMPORTED_USER, prefix: `${name}/` });
  for (const [holder, { kind }] of life.notes.principals)
    if (kind !== "share") life.access.open({ holder, prefix: `${name}/` });
}

/** The bucket that each key of `s3 bucket share` was made for. */
export const sharedBuckets = (): Map<string, string> => new Map();

export const bucketSteps: readonly Step[] = [
  {
    name: "create a bucket",
    prepares: true,
    commands: ["s3 bucket create"],
    async run(life, dice) {
      const name = BUCKETS.find((each) => !life.notes.buckets.has(each));
      needs(name);
      const isPublic = dice.chance("public", 0.35);
      if (!(await life.succeeds(`s3 bucket create ${name}${isPublic ? " --public-read" : ""}`)))
        return;
      noteBucket(life, name, newBucket(isPublic));
      if (isPublic) life.access.grant({ holder: ANYONE, prefix: `${name}/`, rights: "rl" }, true);
    },
  },
  {
    name: "delete a bucket",
    commands: ["s3 bucket delete"],
    weight: 0.4,
    async run(life, dice) {
      const { notes, west, east } = life;
      const [name, { isVersioned }] = pickNoted(life, dice);
      // A start makes a declared bucket again, and a copy ends with its bucket.
      needs(!east.declared.buckets.has(name) && !(west && name === "docs"));
      const isDone = await life.succeeds(
        `s3 bucket delete ${name} ${isVersioned ? "--versions" : "--force"} --yes`,
      );
      for (const place of notes.objects.keys())
        if (bucketOf(place) === name) noteObject(notes, place, null, isDone);
      notes.buckets.get(name)?.olderVersions.clear();
      if (!isDone) return;
      notes.buckets.delete(name);
      for (const [holder, bucket] of life.state(sharedBuckets))
        if (bucket === name) life.endSecrets(holder);
    },
  },
  {
    name: "enable versioning",
    commands: ["s3 bucket versioning"],
    weight: 0.4,
    async run(life, dice) {
      const [name, bucket] = pickNoted(life, dice);
      needs(!bucket.isVersioned);
      bucket.isVersioned = await life.succeeds(`s3 bucket versioning ${name} enabled`);
    },
  },
  {
    name: "change a bucket's class",
    commands: ["s3 bucket class"],
    async run(life, dice) {
      const [name, bucket] = pickNoted(life, dice);
      const ran = await life.cairn(
        `s3 bucket class ${name} ${bucket.isReduced ? "standard" : "reduced"} --yes`,
      );
      if (isRefused(ran)) return;
      // The existing objects get the class in the background.
      await statusOf(life.east, ({ s3 }) => !s3?.coding.isReviewing);
      const isStandard = bucket.isReduced && ran.status === 0;
      bucket.isReduced = !isStandard;
      for (const [place, candidates] of life.notes.objects)
        if (bucketOf(place) === name)
          life.notes.objects.set(
            place,
            candidates.map((each) => each && { ...each, isStandard }),
          );
    },
  },
  {
    name: "give a bucket a harmless setting",
    commands: [
      "s3 bucket quota",
      "s3 bucket expire",
      "s3 bucket lifecycle",
      "s3 bucket cors",
      "s3 bucket audit",
    ],
    weight: 0.6,
    async run(life, dice) {
      const name = pickBucket(life, dice);
      const input = (value: object): string => `<<< ${shellQuote(JSON.stringify(value))}`;
      const rule = {
        Status: "Enabled",
        Filter: {},
        NoncurrentVersionExpiration: { NoncurrentDays: 30 },
      };
      const [words = "", rest] = dice.pick("setting", [
        [`quota ${name} 10G`],
        [`expire ${name} 30d`],
        [`lifecycle ${name} -`, input({ Rules: [rule] })],
        [
          `cors ${name} -`,
          input({ CORSRules: [{ AllowedOrigins: ["*"], AllowedMethods: ["GET"] }] }),
        ],
        [`audit ${name}`],
      ]);
      await life.cairn(`s3 bucket ${words} --yes`, rest);
    },
  },
];

export const publishingSteps: readonly Step[] = [
  {
    name: "publish a place",
    commands: ["s3 bucket public"],
    async run(life, dice) {
      const prefix = pickPlace(life, dice);
      if (!isRefused(await life.cairn(`s3 bucket public ${prefix.slice(0, -1)}`)))
        life.access.grant({ holder: ANYONE, prefix, rights: "r" });
    },
  },
  {
    name: "close a place",
    commands: ["s3 bucket private"],
    weight: 1.5,
    async run(life, dice) {
      const prefix = pickPlace(life, dice);
      const isDone = await life.succeeds(`s3 bucket private ${prefix.slice(0, -1)}`);
      if (isDone) life.access.close({ credential: "a stranger", prefix });
      const bucket = life.notes.buckets.get(prefix.slice(0, -1));
      if (bucket) bucket.isPublicRead = false;
    },
  },
  {
    name: "turn a website on",
    commands: ["s3 bucket website"],
    weight: 0.6,
    async run(life, dice) {
      const [name, bucket] = pickNoted(life, dice);
      needs(await life.has("s3 bucket website"));
      // A site opens nothing, also not by an error page that is private.
      const [page] = dice.shuffled("error page", objectsBelow(life.notes, `${name}/`).keys());
      const error = page === undefined ? "" : ` --error ${page.slice(name.length + 1)}`;
      const ran = await life.cairn(`s3 bucket website ${name} --host ${name}.life.test${error}`);
      if (!isRefused(ran)) bucket.isSite = ran.status === 0 || null;
    },
  },
  {
    name: "turn a website off",
    commands: ["s3 bucket website"],
    weight: 0.3,
    async run(life, dice) {
      const [name, bucket] = pickNoted(life, dice);
      needs(bucket.isSite);
      bucket.isSite = (await life.succeeds(`s3 bucket website ${name} --delete`)) ? false : null;
    },
  },
  {
    name: "turn ACLs on or off",
    commands: ["s3 bucket acls"],
    weight: 0.7,
    async run(life, dice) {
      const [name, bucket] = pickNoted(life, dice);
      const isOn = dice.chance("on", 0.6);
      if (isRefused(await life.cairn(`s3 bucket acls ${name} ${isOn ? "on" : "off"} --yes`)))
        return;
      if (isOn) life.access.open({ prefix: `${name}/`, rights: "rl" });
      else bucket.isPublicRead = false;
    },
  },
  {
    name: "deny a folder in its bucket's policy",
    commands: ["s3 bucket policy"],
    weight: 1.5,
    async run(life, dice) {
      const prefix = pickFolder(life, dice);
      const named = [...life.notes.principals].filter(
        ([, { kind }]) => kind === "key" || kind === "user",
      );
      needs(named.length > 0);
      const statement = {
        Effect: "Deny",
        Principal: { AWS: named.map(([name]) => name) },
        Action: "s3:GetObject",
        Resource: `arn:aws:s3:::${prefix}*`,
      };
      const policy = shellQuote(JSON.stringify({ Version: "2012-10-17", Statement: [statement] }));
      const ran = await life.cairn(`s3 bucket policy ${bucketOf(prefix)} -`, `<<< ${policy}`);
      if (!isRefused(ran)) liftDenials(life, bucketOf(prefix));
      if (ran.status !== 0) return;
      for (const [principal] of named)
        for (const { name } of life.credentialsOf(principal))
          life.access.close({ credential: name, prefix, rights: "r" });
    },
  },
  {
    name: "delete a bucket's policy",
    commands: ["s3 bucket policy"],
    weight: 0.5,
    async run(life, dice) {
      const name = pickBucket(life, dice);
      if (!isRefused(await life.cairn(`s3 bucket policy ${name} --delete --yes`)))
        liftDenials(life, name);
    },
  },
];

/** A life denies only reads, and nothing to strangers. */
function liftDenials({ access }: Life, bucket: string): void {
  for (const { name, secret } of access.credentials)
    if (secret !== null) access.open({ credential: name, prefix: `${bucket}/`, rights: "r" });
}
