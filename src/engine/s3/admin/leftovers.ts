/**
 * Finds the keys and open buckets that a node's settings once created and no longer list
 * (docs/reference/settings.md). Each start and `doctor` report those that `dropped.ts` could not end.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import { shellQuote } from "../../base/text.ts";
import type { Task } from "../../host/task.ts";
import { findBucket } from "../api/call.ts";
import { type S3Deps, scanPages } from "../chunks/deps.ts";
import { issuerKeys, issuerRow, roleRow } from "../metadata/issuers.ts";
import type { S3Rows } from "../metadata/rows.ts";
import { keyRow, prefixes, presetRow, rowKeys, settingRow } from "../metadata/schema.ts";
import { ALL_RIGHTS, PRESET_KEY_NAME } from "../policy/keys.ts";
import { ACCESS_TRAITS, type Presets, traitSetting } from "./presets.ts";

/** The Compose file of 0.5.0 made this key with a published secret. */
const SAMPLE_KEY = "developer";
const GENERATED_KEY = /^CK[0-9A-F]{18}$/;
/** The maximum number of stale keys and rules in one report. The rest appear once these are fixed. */
const LEFTOVERS_MAX = 100;

/** A key or bucket rule that the settings no longer name. `id` is the same on every node. */
export type StalePreset = { readonly id: string; readonly problem: string; readonly fix: string };
export type StalePresetReport = {
  readonly leftovers: readonly StalePreset[];
  readonly named: readonly string[];
};

/** Reports the identities of the settings that a start could not apply. */
export const leftOut = (conflicts: readonly string[]): StalePreset[] =>
  conflicts.slice(0, LEFTOVERS_MAX).map((conflict) => ({
    id: `conflict ${conflict}`,
    problem: `the last start left out an entry of the settings: ${conflict}`,
    fix: "change the entry or what it conflicts with, and restart the node",
  }));

/** Finds keys and bucket rules left by earlier settings. It reads the local metadata, so it needs no quorum. */
export function* findStalePresets(
  deps: S3Deps,
  presets: Presets | undefined,
): Task<StalePresetReport> {
  const { key = null, buckets = [], identities } = presets ?? {};
  const named = new Set(
    buckets.flatMap(({ name, traits }) => traits.map((each) => `${each} ${name}`)),
  );
  if (key !== null) named.add(`key ${key.accessKey}`);
  for (const name of Object.keys({ ...identities?.users, ...identities?.serviceAccounts }))
    named.add(`key ${name}`);
  for (const what of ["issuer", "role"] as const)
    for (const name of Object.keys(identities?.[`${what}s`] ?? {})) named.add(`${what} ${name}`);
  const current = key && deps.read((rows) => rows.get(rowKeys.accessKey(key.accessKey), keyRow));
  const leftovers: StalePreset[] = [];
  const scan = (
    prefix: Uint8Array,
    find: (name: string, value: Uint8Array) => StalePreset[],
  ): Task =>
    scanPages(deps, prefix, function* (page) {
      const nameOf = (key: Uint8Array): string => fromUtf8(key.subarray(prefix.length));
      for (const found of page.flatMap((row) => find(nameOf(row.key), row.value)))
        if (!named.has(found.id) && leftovers.length < LEFTOVERS_MAX) leftovers.push(found);
    });
  yield* scan(prefixes.accessKey, (name, value) =>
    keyFromSettings(name, value, key === null ? null : (current?.createdMs ?? 0)),
  );
  yield* scan(prefixes.preset, (name, value) => deps.read((rows) => openingsOf(rows, name, value)));
  for (const [what, codec] of [
    ["issuer", issuerRow],
    ["role", roleRow],
  ] as const)
    yield* scan(issuerKeys[what](""), (name, value) =>
      codec.decode(value).isFromSettings ? [signInFromSettings(what, name)] : [],
    );
  return { leftovers, named: [...named] };
}

const signInFromSettings = (what: "issuer" | "role", name: string): StalePreset => ({
  id: `${what} ${name}`,
  problem: `the ${what} ${name} is from earlier settings, and still lets its subjects sign in`,
  fix:
    what === "role"
      ? `run \`cairn s3 role delete ${name}\`, or name it in the settings again`
      : `run \`cairn s3 issuer delete ${name}\`, or name it in the settings again`,
});

/**
 * Reports a key that came from settings. 0.5.0 did not name such keys, so they are recognised by a
 * chosen ID, full rights, and being older than their successor. `successorMs` is null if the
 * settings name no key, which may only mean that a variable has lost its value.
 */
function keyFromSettings(
  accessKey: string,
  value: Uint8Array,
  successorMs: number | null,
): StalePreset[] {
  const { name, grants, createdMs, isRevoked, identity, limits } = keyRow.decode(value);
  const looksPreset =
    name === null && grants.includes(ALL_RIGHTS) && !GENERATED_KEY.test(accessKey);
  const isLikely = looksPreset && (createdMs < (successorMs ?? 0) || accessKey === SAMPLE_KEY);
  if (isRevoked || (identity ?? limits)?.isDisabled || !(isLikely || name === PRESET_KEY_NAME))
    return [];
  const word = `${accessKey.startsWith("-") ? "-- " : ""}${shellQuote(accessKey)}`;
  const caution =
    successorMs === null && identity === null
      ? "the settings name no key now: if CAIRN_S3_ACCESS_KEY or its option is empty by mistake, set it again. If no application uses the key, "
      : "";
  return [
    {
      id: `key ${accessKey}`,
      problem: `the access key ${accessKey} ${isLikely ? "may be" : "is"} from earlier settings, and still works`,
      fix: `${caution}run \`cairn s3 key delete ${word}\`, which cannot be undone, or keep it with \`cairn s3 key update --name NAME ${word}\``,
    },
  ];
}

/** Reports a bucket's public and CORS rules that came from settings, unless an operator has changed them since. */
function openingsOf(rows: S3Rows, name: string, value: Uint8Array): StalePreset[] {
  const bucket = findBucket(rows, name);
  if (bucket === null) return [];
  const { openings } = presetRow.decode(value);
  return ACCESS_TRAITS.filter((opening) => openings.includes(opening)).flatMap((opening) => {
    const { name: setting, json } = traitSetting(opening, name);
    if (rows.get(rowKeys.setting(bucket.id, setting), settingRow)?.json !== json) return [];
    const who = opening === "public" ? "anyone read" : "pages of every origin call";
    return {
      id: `${opening} ${name}`,
      problem: `earlier settings still let ${who} the bucket ${name}`,
      fix: `run \`cairn s3 bucket ${setting} ${name} --delete\`, or list ${name}:${opening} in --s3-buckets again`,
    };
  });
}
