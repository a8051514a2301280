/** Keys, users, groups and named policies: giving access, and taking it away. */
import { readFileSync } from "node:fs";
import { shellQuote } from "../../../src/engine/base/text.ts";
import { type Dice, needs } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import type { Principal } from "../notes.ts";
import type { Key } from "../requests.ts";
import { isRefused } from "../shell.ts";
import { pickPlace, sharedBuckets } from "./buckets.ts";
import { pickBucket, pickFolder } from "./objects.ts";

const USERS = ["alice", "bob"];
const GROUP = "staff";
const OWN_POLICY = "team";
/** More would only make each check slower. */
const PRINCIPALS_MAX = 6;

export const pickPrincipal = (
  life: Life,
  dice: Dice,
  ...kinds: Principal["kind"][]
): [string, Principal] =>
  dice.pick(
    "principal",
    [...life.notes.principals].filter(([, { kind }]) => kinds.includes(kind)),
    ([name]) => name,
  );

const pickPolicy = ({ notes }: Life, dice: Dice): string =>
  dice.pick("policy", ["readonly", "readwrite", ...notes.policies]);

export function givePolicy({ access }: Life, holder: string, policy: string): void {
  if (policy === "readonly") access.grant({ holder, rights: "r" });
  else if (policy === "readwrite") access.grant({ holder });
  else access.link(holder, `policy ${policy}`);
}

export function notePrincipal(life: Life, kind: Principal["kind"], key: Key): void {
  life.notes.principals.set(key.accessKey, { kind, word: key.accessKey });
  life.addCredential(key.accessKey, key);
}

function pickGrant(life: Life, dice: Dice): { prefix: string; rights: string; option: string } {
  const prefix = dice.chance("every bucket", 0.3) ? "" : pickPlace(life, dice);
  const rights = dice.pick("rights", ["r", "rl", "rwld"]);
  const place = prefix.split("/").length > 2 ? `${prefix}*` : prefix.slice(0, -1) || "*";
  return { prefix, rights, option: `--grant '${place}:${rights}'` };
}

/** Runs a line that may give rights, and says whether it may have. */
const mayHaveRun = async (life: Life, words: string, rest?: string): Promise<boolean> =>
  !isRefused(await life.cairn(words, rest));

/** Its service accounts go with it. */
function noteDeletion(life: Life, name: string): void {
  life.notes.principals.delete(name);
  life.endSecrets(name);
  for (const [account, parent] of life.state(parents))
    if (parent === name) noteDeletion(life, account);
}

const parents = (): Map<string, string> => new Map();

export const keySteps: readonly Step[] = [
  {
    name: "create a key",
    commands: ["s3 key create"],
    weight: 1.5,
    async run(life, dice) {
      needs(life.notes.principals.size < PRINCIPALS_MAX);
      const { option, ...cells } = pickGrant(life, dice);
      const key = { accessKey: dice.name("key-"), secretKey: dice.name("a-secret-") };
      if (
        !(await life.succeeds(
          `s3 key create --access-key ${key.accessKey} --secret-key ${key.secretKey} ${option}`,
        ))
      )
        return;
      notePrincipal(life, "key", key);
      life.access.grant({ holder: key.accessKey, ...cells });
    },
  },
  {
    name: "share a bucket",
    commands: ["s3 bucket share"],
    async run(life, dice) {
      needs(life.notes.principals.size < PRINCIPALS_MAX);
      const [bucket, name] = [pickBucket(life, dice), dice.name("share-")];
      if (
        (await life.cairn(`s3 bucket share ${bucket} --name ${name} --json`, `> ${name}`))
          .status !== 0
      )
        return;
      const key = JSON.parse(readFileSync(name, "utf8")) as Key;
      life.notes.principals.set(name, { kind: "share", word: `"$(jq -r .accessKey ${name})"` });
      life.addCredential(name, key, `"$(jq -r '.accessKey + ":" + .secretKey' ${name})"`);
      life.state(sharedBuckets).set(name, bucket);
      life.access.grant({ holder: name, prefix: `${bucket}/` });
    },
  },
  {
    name: "change a key's grants",
    commands: ["s3 key update"],
    async run(life, dice) {
      const [holder, { word }] = pickPrincipal(life, dice, "key");
      const { option, ...cells } = pickGrant(life, dice);
      if (await mayHaveRun(life, `s3 key update ${word} ${option}`))
        life.access.grant({ holder, ...cells });
    },
  },
  {
    name: "disable or enable a key",
    commands: ["s3 key update"],
    async run(life, dice) {
      const [holder, { word }] = pickPrincipal(life, dice, "key", "share", "account");
      if (dice.chance("disable", 0.7)) {
        if (await life.succeeds(`s3 key update ${word} --disable`)) life.access.close({ holder });
      } else if (await mayHaveRun(life, `s3 key update ${word} --enable`))
        life.access.open({ holder });
    },
  },
  {
    name: "replace a secret",
    commands: ["s3 key update", "s3 user update"],
    async run(life, dice) {
      const [accessKey, { kind }] = pickPrincipal(life, dice, "key", "user", "account");
      const secretKey = dice.name("a-secret-");
      if (
        !(await life.succeeds(
          `s3 ${kind === "user" ? "user" : "key"} update ${accessKey} --secret-key ${secretKey}`,
        ))
      )
        return;
      life.endSecrets(accessKey);
      for (const [holder, parent] of life.state(parents))
        if (parent === accessKey) life.access.close({ holder });
      life.addCredential(accessKey, { accessKey, secretKey });
    },
  },
  {
    name: "delete a key",
    commands: ["s3 key delete"],
    async run(life, dice) {
      const [name, { word }] = pickPrincipal(life, dice, "key", "share", "account");
      if (await life.succeeds(`s3 key delete ${word} --yes`)) noteDeletion(life, name);
    },
  },
  {
    name: "rotate the cluster secret",
    commands: ["secret rotate", "tls rotate"],
    weight: 0.5,
    async run(life, dice) {
      // The copies of a second site use the root key.
      needs(life.west === null);
      const { east, shell, access } = life;
      const [former, name] = [east.root, dice.name("root_")];
      await shell.run(`${name}=$(root_key)`);
      await life.cairn("secret rotate --yes");
      await east.fetchRoot();
      if (east.root.accessKey === former.accessKey) return;
      life.addCredential(name, former, `"$${name}"`);
      access.grant({ holder: name });
      if (await life.succeeds(`s3 key delete "\${${name}%:*}" --yes`)) life.endSecrets(name);
      if (east.hasTls && (await life.succeeds("tls rotate --yes")))
        await life.cairn("tls rotate --finish --yes");
    },
  },
];

export const userSteps: readonly Step[] = [
  {
    name: "create a user",
    commands: ["s3 user create"],
    weight: 1.5,
    async run(life, dice) {
      const accessKey = dice.pick(
        "user",
        USERS.filter((name) => !life.notes.principals.has(name)),
      );
      const [secretKey, policy] = [dice.name("a-secret-"), pickPolicy(life, dice)];
      if (
        !(await life.succeeds(
          `s3 user create ${accessKey} --secret-key ${secretKey} --policy ${policy}`,
        ))
      )
        return;
      life.endSecrets(accessKey);
      notePrincipal(life, "user", { accessKey, secretKey });
      givePolicy(life, accessKey, policy);
    },
  },
  {
    name: "create a service account",
    commands: ["s3 key create"],
    async run(life, dice) {
      needs(life.notes.principals.size < PRINCIPALS_MAX);
      const [parent] = pickPrincipal(life, dice, "user", "key");
      const key = { accessKey: dice.name("account-"), secretKey: dice.name("a-secret-") };
      if (
        !(await life.succeeds(
          `s3 key create --parent ${parent} --access-key ${key.accessKey} --secret-key ${key.secretKey}`,
        ))
      )
        return;
      notePrincipal(life, "account", key);
      life.state(parents).set(key.accessKey, parent);
      life.access.link(key.accessKey, parent);
    },
  },
  {
    name: "disable a user",
    commands: ["s3 user disable"],
    weight: 1.5,
    async run(life, dice) {
      const [holder] = pickPrincipal(life, dice, "user");
      if (await life.succeeds(`s3 user disable ${holder}`)) life.access.close({ holder });
    },
  },
  {
    name: "enable a user",
    commands: ["s3 user enable"],
    weight: 0.5,
    async run(life, dice) {
      const [holder] = pickPrincipal(life, dice, "user");
      if (await mayHaveRun(life, `s3 user enable ${holder}`)) life.access.open({ holder });
    },
  },
  {
    name: "delete a user",
    commands: ["s3 user delete"],
    async run(life, dice) {
      const [name] = pickPrincipal(life, dice, "user");
      if (await life.succeeds(`s3 user delete ${name} --yes`)) noteDeletion(life, name);
    },
  },
  {
    name: "write a named policy",
    commands: ["s3 policy create", "s3 policy update"],
    async run(life, dice) {
      const [prefix, denied] = [pickPlace(life, dice), pickFolder(life, dice, "denied")];
      const Statement = [
        { Effect: "Allow", Action: "s3:*", Resource: `arn:aws:s3:::${prefix}*` },
        { Effect: "Deny", Action: "s3:GetObject", Resource: `arn:aws:s3:::${denied}*` },
      ];
      const text = shellQuote(JSON.stringify({ Version: "2012-10-17", Statement }));
      const verb = life.notes.policies.has(OWN_POLICY) ? "update" : "create";
      if (!(await mayHaveRun(life, `s3 policy ${verb} ${OWN_POLICY} -`, `<<< ${text}`))) return;
      life.notes.policies.add(OWN_POLICY);
      const holder = `policy ${OWN_POLICY}`;
      // As in MinIO, `BUCKET/*` covers the listing of the bucket.
      life.access.grant({ holder, prefix });
      life.access.open({ holder, rights: "r" });
    },
  },
  {
    name: "attach or detach a policy",
    commands: ["s3 policy attach", "s3 policy detach"],
    weight: 2,
    async run(life, dice) {
      const [[user], policy] = [pickPrincipal(life, dice, "user"), pickPolicy(life, dice)];
      const verb = dice.pick("verb", ["attach", "detach"]);
      if (!(await mayHaveRun(life, `s3 policy ${verb} ${policy} --user ${user}`))) return;
      if (verb === "attach") givePolicy(life, user, policy);
      else if (policy === OWN_POLICY) life.access.open({ holder: user, rights: "r" });
    },
  },
  {
    name: "put a user into a group",
    commands: ["s3 group create"],
    async run(life, dice) {
      const [[user], policy] = [pickPrincipal(life, dice, "user"), pickPolicy(life, dice)];
      const isNew = !life.notes.groups.has(GROUP);
      if (
        !(await mayHaveRun(
          life,
          `s3 group create ${GROUP} ${user}${isNew ? ` --policy ${policy}` : ""}`,
        ))
      )
        return;
      life.notes.groups.add(GROUP);
      life.access.link(user, GROUP);
      if (isNew) givePolicy(life, GROUP, policy);
    },
  },
  {
    name: "disable or enable a group",
    commands: ["s3 group update"],
    async run(life, dice) {
      const holder = dice.pick("group", life.notes.groups);
      if (dice.chance("disable", 0.7)) await life.cairn(`s3 group update ${holder} --disable`);
      else if (await mayHaveRun(life, `s3 group update ${holder} --enable`))
        life.access.open({ holder });
    },
  },
  {
    name: "delete a group or a policy",
    commands: ["s3 group delete", "s3 policy delete"],
    weight: 0.5,
    async run(life, dice) {
      const { groups, policies } = life.notes;
      const name = dice.pick("name", [...groups, ...policies]);
      const [noun, names] = name === GROUP ? ["group", groups] : ["policy", policies];
      if (await life.succeeds(`s3 ${noun} delete ${name} --yes`)) names.delete(name);
    },
  },
];
