/** The store's keys, the tokens that open them, and the log. */
import { readFileSync } from "node:fs";
import { type Dice, needs } from "../dice.ts";
import type { Life, Step } from "../life.ts";
import type { Notes } from "../notes.ts";
import { KEY_PREFIXES } from "../promises/access.ts";
import { isRefused } from "../shell.ts";
import { pickPrincipal } from "./identities.ts";

const pickKey = (dice: Dice, question = "key"): string =>
  dice.pick(question, KEY_PREFIXES) + dice.pick(question, ["1", "2"]);

/** The end of the value of a key that has a lease. */
const LEASED = "-leased";
const hasLease = (value: string | null): boolean => value?.endsWith(LEASED) === true;

async function write(
  life: Life,
  words: string,
  values: Record<string, string | null>,
  rest = "",
): Promise<void> {
  const isDone = (await life.cairn(words, rest)).status === 0;
  const { keys } = life.notes;
  for (const [key, value] of Object.entries(values))
    keys.set(key, isDone ? [value] : [...(keys.get(key) ?? [null]), value]);
}

/** Runs a line that replaces the keys of a prefix by saved ones. `words` ends where the prefix belongs. */
export async function rollBack(
  life: Life,
  dice: Dice,
  saved: Notes["keys"],
  wordsFor: (prefix: string) => string,
): Promise<void> {
  const from = dice.pick("prefix", ["", ...KEY_PREFIXES]);
  const to = from !== "" && dice.chance("copy", 0.3) ? "drill/" : from;
  const ran = await life.cairn(`${wordsFor(from)}${to === from ? "" : ` --as ${to}`} --yes`);
  if (isRefused(ran)) return;
  const { keys } = life.notes;
  // An empty store may take the saved leases.
  const mayBeEmpty = keys.values().every((values) => values.includes(null));
  const names = [...saved.keys()].filter((key) => key.startsWith(from));
  for (const key of new Set([
    ...keys.keys(),
    ...names.map((name) => to + name.slice(from.length)),
  ])) {
    if (!key.startsWith(to)) continue;
    const present = keys.get(key) ?? [null];
    const wanted = (saved.get(from + key.slice(to.length)) ?? [null]).flatMap((value) =>
      hasLease(value) ? [null, ...(mayBeEmpty ? [value] : [])] : [value],
    );
    const restored = present.flatMap((value) => (hasLease(value) ? [value] : wanted));
    keys.set(key, [...new Set(ran.status === 0 ? restored : [...present, ...restored])]);
  }
}

const noSnapshots = (): { readonly file: string; readonly keys: Notes["keys"] }[] => [];

/** Runs a line that prints a token, which is a further credential of that name. */
async function noteToken(life: Life, dice: Dice, name: string, words: string): Promise<boolean> {
  const file = dice.name("token-");
  if ((await life.cairn(`${words} --json`, `> ${file}`)).status !== 0) return false;
  const { token } = JSON.parse(readFileSync(file, "utf8")) as { token: string };
  life.addCredential(name, token, `$(jq -r .token ${file})`);
  return true;
}

export const storeSteps: readonly Step[] = [
  {
    name: "put a key",
    commands: ["kv put"],
    weight: 2,
    run(life, dice) {
      const [key, name] = [pickKey(dice), dice.name("value-")];
      const value = dice.chance("lease", 0.3) ? name + LEASED : name;
      return write(life, `kv put ${key} ${value}${hasLease(value) ? " --ttl 1h" : ""}`, {
        [key]: value,
      });
    },
  },
  {
    name: "change two keys together",
    commands: ["kv txn"],
    run(life, dice) {
      const [first, second, value] = [
        pickKey(dice, "first"),
        pickKey(dice, "second"),
        dice.name("value-"),
      ];
      needs(first !== second);
      return write(life, `kv txn --put ${first}=${value} --put ${second}=${value}`, {
        [first]: value,
        [second]: value,
      });
    },
  },
  {
    name: "import a key",
    commands: ["kv import"],
    weight: 0.5,
    run(life, dice) {
      const [key, value] = [pickKey(dice), dice.name("value-")];
      return write(
        life,
        "kv import - --yes",
        { [key]: value },
        `<<< '${JSON.stringify({ key, value })}'`,
      );
    },
  },
  {
    name: "save a snapshot of the keys",
    prepares: true,
    commands: [],
    async run(life, dice) {
      const file = dice.name("snapshot-");
      // This is the stream that `etcdctl snapshot save` gets, in its JSON form.
      const request = `curl -fksS -d '{}' -H "Authorization: Bearer $CAIRN_TOKEN" ${life.east.url("admin")}/v3/maintenance/snapshot`;
      const line = `(set -o pipefail; ${request} | jq -r .result.blob | base64 -d > ${file})`;
      if ((await life.shell.run(line)).status === 0)
        life.state(noSnapshots).push({ file, keys: new Map(life.notes.keys) });
    },
  },
  {
    name: "import a snapshot of the keys",
    commands: ["kv import"],
    run(life, dice) {
      const { file, keys } = dice.pick("snapshot", life.state(noSnapshots), (each) => each.file);
      return rollBack(
        life,
        dice,
        keys,
        (prefix) => `kv import --from-snapshot ${file}${prefix && ` --prefix '${prefix}'`}`,
      );
    },
  },
  {
    name: "delete a key of the store",
    commands: ["kv delete"],
    run(life, dice) {
      const key = dice.pick("key", life.notes.keys.keys());
      return write(life, `kv delete ${key}`, { [key]: null });
    },
  },
  {
    name: "create a token",
    commands: ["token create"],
    async run(life, dice) {
      const [name, prefix] = [dice.name("app-"), `kv:${dice.pick("prefix", KEY_PREFIXES)}`];
      const rights = dice.pick("rights", ["r", "rw"]);
      if (
        !(await noteToken(life, dice, name, `token create ${name} --grant '${prefix}*:${rights}'`))
      )
        return;
      life.notes.principals.set(name, { kind: "token", word: name });
      life.access.grant({ holder: name, prefix, rights });
    },
  },
  {
    name: "rotate a token",
    commands: ["token rotate"],
    async run(life, dice) {
      const [name] = pickPrincipal(life, dice, "token");
      const former = life.credentialsOf(name);
      if (!(await noteToken(life, dice, name, `token rotate ${name}`))) return;
      if (!(await life.succeeds(`token rotate ${name} --finish`))) return;
      for (const credential of former) {
        life.notes.ended.add(credential.name);
        life.access.close({ credential: credential.name });
      }
    },
  },
  {
    name: "delete a token",
    commands: ["token delete"],
    async run(life, dice) {
      const [name] = pickPrincipal(life, dice, "token");
      if (!(await life.succeeds(`token delete ${name} --yes`))) return;
      life.notes.principals.delete(name);
      life.endSecrets(name);
    },
  },
  {
    name: "add an entry to the log",
    commands: ["log add"],
    weight: 2,
    async run(life, dice) {
      needs(life.east.isWhole);
      const entry = dice.name("entry-");
      if ((await life.cairn("log add - --wait signed", `<<< ${entry}`)).status === 0)
        life.notes.logEntries.add(entry);
    },
  },
];
