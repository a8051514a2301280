/**
 * The identities that a node's settings declare. They are tried on an empty directory at the start,
 * so that a mistake stops the node at once. An entry that conflicts with what the cluster has is left
 * out and reported, and holds up neither the other entries nor the node.
 */

import { fromUtf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { DROPPED_KEY_NAME } from "../metadata/dropped-key.ts";
import { PRESET_KEY_NAME, type S3Credentials } from "../policy/keys.ts";
import { applyDeclaration, type Declaration, declarationIn } from "./declaration.ts";
import { type AccountChange, type Directory, scratchDirectory } from "./directory.ts";
import { deleteIssuer, NEW_ISSUER, NEW_ROLE } from "./issuers.ts";

export type AppliedSettings = {
  /** Why entries were left out, each with the entry's path. */
  readonly conflicts: readonly string[];
  /** The users and service accounts that existed, and now have another secret or other rights. */
  readonly changed: readonly string[];
};

/** What an entry has if it does not say. Only being disabled by an operator is left as it is. */
const DEFAULTS = {
  policies: {},
  groups: { policies: [] },
  users: { policies: [], groups: [] },
  serviceAccounts: { policy: null, expires: null },
  issuers: { ...NEW_ISSUER, isKubernetes: false, isFromSettings: true },
  roles: { ...NEW_ROLE, isFromSettings: true },
} as const;
const SECTIONS = Object.keys(DEFAULTS) as (keyof typeof DEFAULTS)[];

/** Makes each entry what the settings say, one at a time. */
export function applySettings(directory: Directory, declaration: Declaration): AppliedSettings {
  const entriesOf = (section: keyof Declaration) =>
    Object.entries(declaration[section] ?? {}).map(([name, entry]) => ({ section, name, entry }));
  const steps = [
    ...SECTIONS.flatMap(entriesOf).filter(({ entry }) => entry !== null),
    ...SECTIONS.toReversed()
      .flatMap(entriesOf)
      .filter(({ entry }) => entry === null),
  ];
  const [conflicts, changed]: [string[], string[]] = [[], []];
  directory.declaredAccounts = Object.keys(declaration.serviceAccounts ?? {});
  for (const { section, name, entry } of steps)
    try {
      const isKey = section === "users" || section === "serviceAccounts";
      const before = isKey ? directory.find(name) : null;
      const fields: AccountChange | null = typeof entry === "object" ? entry : null;
      if (isKey && fields !== null && fields.secret === undefined)
        throw new EngineError("USAGE", "it needs a secret");
      if (section === "serviceAccounts" && fields !== null)
        prepareAccount(directory, declaration, name, fields.parent);
      const old = section === "groups" ? directory.groups.get(name) : before?.identity;
      // Settings never enable what an operator has disabled, as after a leak.
      const isShut = old?.isDisabled === true && before?.name !== DROPPED_KEY_NAME;
      const state = (isKey || section === "groups") && {
        isDisabled: isShut || fields?.isDisabled === true,
      };
      const marked = isKey && { name: PRESET_KEY_NAME };
      const whole =
        fields === null ? entry : { ...DEFAULTS[section], ...fields, ...state, ...marked };
      if (isShut && fields?.isDisabled === false)
        conflicts.push(`${section}.${name}: it stays disabled, since only --enable undoes that`);
      applyDeclaration(directory, { [section]: { [name]: whole } }, undefined);
      if (before !== null && !Bun.deepEquals(before, directory.find(name))) changed.push(name);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      conflicts.push(`${section}.${name}: ${error.message}`);
    }
  return { conflicts, changed };
}

/** Gives the settings' own key its secret. `accounts` are the service accounts that they declare. */
export function applySecret(
  directory: Directory,
  key: S3Credentials,
  accounts: readonly string[],
): void {
  const { keys, keyring, random } = directory;
  const { accessKey, secretKey: secret } = key;
  const row = keys.get(accessKey);
  if (row?.isRevoked !== false) return;
  const sealed = keyring.seal(key, random);
  const stored = keyring.open("access", accessKey, row.sealed);
  const isAsDropped =
    stored !== null && fromUtf8(stored).endsWith(`.${keyring.secretMarkOf(accessKey, sealed)}`);
  directory.declaredAccounts = accounts;
  if (isAsDropped) keys.set(accessKey, { ...row, sealed });
  else directory.setPlainKey(accessKey, { secret });
}

/**
 * Ends what settings have made and `isNamed` does not know, and returns its IDs. Roles and issuers are
 * deleted. Keys, users and service accounts keep their rows, so that settings can bring them back.
 */
export function endUnnamed(directory: Directory, isNamed: (id: string) => boolean): string[] {
  const { keys, roles, issuers, keyring, random } = directory;
  const ended: string[] = [];
  const ends = (id: string): boolean => !isNamed(id) && ended.push(id) > 0;
  for (const [accessKey, row] of keys.entries()) {
    const { name, isRevoked, identity } = row;
    const isInForce = name === PRESET_KEY_NAME && !isRevoked && !identity?.isDisabled;
    if (!isInForce || !ends(`key ${accessKey}`)) continue;
    // A key that stands alone also loses its secret, so that another name does not revive it. Only
    // the secret's mark stays, by which `applySecret` knows it again.
    const secretKey = `${random(32).toHex()}.${keyring.secretMarkOf(accessKey, row.sealed)}`;
    const change = identity
      ? { identity: { ...identity, isDisabled: true } }
      : { sealed: keyring.seal({ accessKey, secretKey }, random) };
    keys.set(accessKey, { ...row, ...change, name: DROPPED_KEY_NAME });
  }
  for (const [name, { isFromSettings }] of roles.entries())
    if (isFromSettings && ends(`role ${name}`)) roles.set(name, null);
  for (const [name, { isFromSettings }] of issuers.entries())
    if (isFromSettings && ends(`issuer ${name}`)) deleteIssuer(directory, name);
  return ended;
}

/** Deletes a service account that is to have another parent, so that it is made anew. */
function prepareAccount(
  directory: Directory,
  { users = {} }: Declaration,
  name: string,
  parent = "",
): void {
  // If that user was left out, the name is another key's, which may have more rights.
  if (Object.hasOwn(users, parent)) directory.user(parent);
  const old = directory.find(name)?.identity.parent;
  if (old && old !== parent) directory.deleteKey(name);
}

/** What editors and web pages leave in a file, and is hard to see. */
const PASTE_FAULTS: readonly (readonly [line: RegExp, cause: string])[] = [
  [/^\s*(```|~~~)/, "is a Markdown fence: remove it"],
  [/^ *\t\s*[^\s#]/, "is indented with a tab: use spaces"],
  [/^([^#]*:)? *[\u00a0\u2007\u202f]/, "has a non-breaking space: type a plain one"],
];

/** Names the first line with such a fault, and the fault. It never quotes the line, which may hold a secret. */
function pasteFaultIn(text: string): string | null {
  // JSON may be indented with tabs.
  const checked = /^\s*\{/.test(text) ? text.replaceAll("\t", " ") : text;
  for (const [at, line] of checked.split("\n").entries()) {
    const [, cause] = PASTE_FAULTS.find(([pattern]) => pattern.test(line)) ?? [];
    if (cause !== undefined) return `line ${at + 1} ${cause}`;
  }
  return null;
}

function parseYaml(text: string): unknown {
  try {
    return Bun.YAML.parse(text);
  } catch {
    // The parser's message may quote a secret.
    throw new EngineError("USAGE", "it is neither valid YAML nor JSON");
  }
}

const NAME_END = /(?<=[^\s:,[{\\"'])(?:["'] *:| *:(?=\s))/g;

/**
 * Refuses a mapping that has a name twice, of which the parser keeps only the last. So the text is
 * parsed again, with a number at the end of all that looks like a name.
 */
function checkNamesDiffer(text: string): void {
  const check = (value: unknown): void => {
    if (typeof value !== "object" || value === null) return;
    const seen = new Set<string>();
    for (const [key, inner] of Object.entries(value)) {
      const name = key.replace(/~\d+~/g, "");
      if (seen.has(name)) throw new EngineError("USAGE", `it has ${JSON.stringify(name)} twice`);
      seen.add(name);
      check(inner);
    }
  };
  try {
    check(Bun.YAML.parse(text.replace(NAME_END, (end, at) => `~${at}~${end}`)));
  } catch (error) {
    // The numbers break only rare forms, such as an alias for a name. Those stay unchecked.
    if (!(error instanceof SyntaxError)) throw error;
  }
}

/** Throws USAGE unless settings can be applied to an empty cluster. `ownKey` is their access key. */
export function checkSettings(declaration: Declaration, ownKey?: string): void {
  const directory = scratchDirectory(ownKey === undefined ? [] : [{ accessKey: ownKey }]);
  const [fault] = applySettings(directory, declaration).conflicts;
  if (fault !== undefined) throw new EngineError("USAGE", fault);
}

/**
 * Parses YAML or JSON, and adds the issuers and roles of `others`, which other settings have made.
 * `ownKey` is the access key of the same settings, which may be a parent. Throws BAD_OPTION.
 */
export function parseIdentities(
  text: string,
  ownKey: string | undefined,
  others: Declaration = {},
): Declaration {
  try {
    const own = declarationIn(parseYaml(text));
    const declaration = {
      ...own,
      ...(others.issuers && { issuers: { ...others.issuers, ...own.issuers } }),
      ...(others.roles && { roles: { ...others.roles, ...own.roles } }),
    };
    checkSettings(declaration, ownKey);
    checkNamesDiffer(text);
    return declaration;
  } catch (cause) {
    if (!(cause instanceof EngineError)) throw cause;
    // Such a fault may also parse, as a wrong name or value. Its message could then quote a secret.
    const problem = pasteFaultIn(text) ?? cause.message;
    const message = `--s3-identities-file or CAIRN_S3_IDENTITIES: ${problem}`;
    throw new EngineError("BAD_OPTION", message, { cause });
  }
}
