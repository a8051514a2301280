/** Access that the nodes' settings declare. Each change takes a restart of every node. */
import { ANYONE } from "../access-table.ts";
import { type Dice, needs } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import { newBucket } from "../notes.ts";
import { BUCKETS, noteBucket } from "./buckets.ts";
import { givePolicy, notePrincipal } from "./identities.ts";

const KEY = "app";
const USER = "carol";

export function declareKey(life: Life, dice: Dice): void {
  const key = { accessKey: KEY, secretKey: dice.name("a-secret-") };
  life.east.declared.key = key;
  life.endSecrets(KEY);
  notePrincipal(life, "key", key);
  life.access.grant({ holder: KEY });
}

export function declareUser(life: Life, dice: Dice): void {
  const [secret, policy] = [dice.name("a-secret-"), dice.pick("policy", ["readonly", "readwrite"])];
  life.east.declared.users.set(USER, { secret, policies: [policy] });
  life.endSecrets(USER);
  notePrincipal(life, "user", { accessKey: USER, secretKey: secret });
  givePolicy(life, USER, policy);
}

export function declareBucket(life: Life, name: string, isPublic: boolean): void {
  life.east.declared.buckets.set(name, isPublic);
  if (!life.notes.buckets.has(name)) noteBucket(life, name, newBucket());
  if (isPublic) life.access.grant({ holder: ANYONE, prefix: `${name}/`, rights: "r" });
}

/** The settings are applied to restored data, which may be older than they are. */
export function noteSettingsAnew(life: Life): void {
  const { key, users, buckets } = life.east.declared;
  const secrets = [key?.secretKey, ...Array.from(users.values(), ({ secret }) => secret)];
  for (const { name, principal, secret } of life.access.credentials) {
    if (secret === null || typeof secret === "string" || !secrets.includes(secret.secretKey))
      continue;
    life.notes.ended.delete(name);
    life.notes.principals.set(principal, {
      kind: principal === KEY ? "key" : "user",
      word: principal,
    });
    life.access.open({ holder: principal });
  }
  for (const [name, isPublic] of buckets) declareBucket(life, name, isPublic);
}

const change = (name: string, edit: (life: Life, dice: Dice) => void): Step => ({
  name,
  commands: ["node run", "server"],
  async run(life, dice) {
    needs(life.east.isWhole);
    edit(life, dice);
    await life.east.restart();
    life.closesLater = true;
  },
});

export const settingSteps: readonly Step[] = [
  change("declare a key, or its new secret", declareKey),
  change("declare a user, or its new secret", declareUser),
  change("declare a bucket, or change whether it is public", (life, dice) => {
    const name = dice.pick("bucket", BUCKETS);
    declareBucket(life, name, !life.east.declared.buckets.get(name));
  }),
  change("drop a user from the settings", (life) => {
    const { users } = life.east.declared;
    needs(users.delete(USER));
    life.access.close({ holder: USER });
  }),
];
