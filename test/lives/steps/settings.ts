/** The cluster's settings, and access that the nodes' settings declare. Each change of that takes a restart of every node. */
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

const SHARED_KEY = "s3.changesKept";
const SHARED_DEFAULT = 1_000_000;

/** Every node must run the value that was set last, whatever has happened to the nodes since. */
async function checkSharedSetting(life: Life): Promise<void> {
  const line = `config get ${SHARED_KEY} --json`;
  const { status, stdout } = await life.cairn(line);
  const { value, others = [] } = status === 0 ? JSON.parse(stdout) : {};
  const expected = life.notes.settings.get(SHARED_KEY) ?? SHARED_DEFAULT;
  if (value !== expected || others.some(({ how }: { how: string }) => how !== "names"))
    life.fail(
      "reads back",
      "a setting is lost",
      `${SHARED_KEY} is not ${expected}: ${stdout}`,
      `cairn ${line}`,
    );
}

export const settingSteps: readonly Step[] = [
  {
    name: "set or reset a setting of the cluster",
    commands: ["config set", "config reset", "config get"],
    weight: 2,
    async run(life, dice) {
      needs(life.east.isWhole && (await life.has("config set")));
      await checkSharedSetting(life);
      const value = dice.pick("value", [2, 3, 4]) * SHARED_DEFAULT;
      const set = await life.cairn(`config set ${SHARED_KEY}=${value}`);
      // The command is refused until an upgrade is finalized.
      needs(!set.stderr.includes("node finalize"));
      life.notes.settings.set(SHARED_KEY, value);
      await checkSharedSetting(life);
      if (!dice.chance("mistake", 0.3)) return;
      // The files of a restored node have the value of its backup, which then counts again.
      const reset = await life.cairn(`config reset ${SHARED_KEY} --json`);
      const { value: left, source } = reset.status === 0 ? JSON.parse(reset.stdout) : {};
      life.notes.settings.set(SHARED_KEY, source === "files" ? left : SHARED_DEFAULT);
      await checkSharedSetting(life);
    },
  },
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
