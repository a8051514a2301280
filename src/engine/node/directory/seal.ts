/**
 * Brings the secrets of a node's directory under a seal key, under another one, or back into the clear
 * (docs/design/storage.md#sealed-secrets). Each file is replaced atomically and opens in either form, so a
 * kill loses nothing, and the next start goes on.
 */
import { constants, existsSync, lstatSync, readdirSync, statSync } from "node:fs";
import { open, rm } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { AUTO_TLS_FOLDER } from "../../config/auto-tls-files.ts";
import { CONFIG_FILE, type NodeSettings } from "../../config/config.ts";
import { KEY_FILES } from "../../config/contents.ts";
import { sealKeyOfDir } from "../../config/seal/keys.ts";
import { isOnSameMount, liesWithin, sharesDisk } from "../../config/seal/places.ts";
import { readSealRecord, SEAL_FILE, writeSealRecord } from "../../config/seal/record.ts";
import type { SealSetting } from "../../config/seal/setting.ts";
import { runKeyCommand, sealKeysIn } from "../../config/seal/sources.ts";
import { openConfig, openText, sealConfig, sealText } from "../../config/seal/texts.ts";
import { keyIdsIn, type SealKey } from "../../config/seal/words.ts";
import { PUBLIC_CERT_FILES } from "../../config/security-config.ts";
import { lockFile } from "../../os/lock.ts";
import { presentMounts } from "../../os/mounts.ts";
import { CONFIG_LIMIT, readTextSync } from "../../os/read-whole.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { syncFolder } from "../../store/os/file-system.ts";
import type { EventLog } from "../events/event-log.ts";
import { OLD_CONFIG_FILE } from "./cluster-folder.ts";

type NamedFiles = Pick<NodeSettings, "dir"> &
  Partial<Pick<NodeSettings, "tls" | "tokenFiles" | "publicCerts">> & {
    /** The further files with secrets that the start reads, such as that of `--s3-secret-key-file`. */
    readonly presetFiles?: readonly string[] | undefined;
  };
/** A file's new text, or null for a temporary file that a killed write has left. */
type Change = { readonly path: string; readonly text: string | null };

/** Matches the node's own secret files, with their drafts, those that were set aside, and an editor's copies. */
const SECRET_NAME =
  /^(identity|log\.key|cluster\.secret|settings\.copy|secret|authority\.key|node\.pem)(\.([0-9a-f]+|replaced-[0-9a-f]+|bak|old|orig)|~)?$/;
const CONFIG_NAME = /^(old-)?config\.toml(\.(bak|old|orig)|~)?$/;

const pathsIn = (folder: string): string[] =>
  existsSync(folder) ? readdirSync(folder).map((name) => join(folder, name)) : [];

function changeOf(dir: string, path: string, key: SealKey | null): Change[] {
  const before = readTextSync(path, CONFIG_LIMIT) ?? "";
  // A file that is not text would not come back as it was, and holds nothing that the node reads.
  if (before === "" || before.includes("\ufffd")) return [];
  const text = CONFIG_NAME.test(basename(path))
    ? sealConfig(key, path, openConfig(join(dir, CONFIG_FILE), before))
    : sealText(key, openText(path, before));
  return text === before ? [] : [{ path, text }];
}

/** A node's files that may have secrets. */
type SecretFiles = {
  /** The files that the node seals. */
  readonly here: readonly string[];
  /** The files outside the directory, and links and mounts in it. Others may read them, so they stay as they are. */
  readonly elsewhere: readonly string[];
  /** The temporary files that a killed write has left. */
  readonly left: readonly string[];
};

function secretFilesOf(node: NamedFiles): SecretFiles {
  const { dir, tls, tokenFiles = [], publicCerts = [], presetFiles = [] } = node;
  const all = [...pathsIn(dir), ...pathsIn(join(dir, AUTO_TLS_FOLDER))];
  const isOwn = (name: string): boolean => SECRET_NAME.test(name) || CONFIG_NAME.test(name);
  const left = all.filter((path) => isOwn(/^\.(.+)\.tmp$/.exec(basename(path))?.[1] ?? ""));
  // A restore leaves the former settings beside the directories that it makes.
  const own = [...all.filter((path) => isOwn(basename(path))), join(dirname(dir), OLD_CONFIG_FILE)];
  const publicKeys = publicCerts.flatMap((folder) =>
    PUBLIC_CERT_FILES.map(([, name]) => join(folder, name)),
  );
  const named = [...tokenFiles, ...publicKeys, ...(tls ? [tls.key, tls.clientKey] : [])];
  const mounts = presentMounts();
  const isHere = (path: string): boolean =>
    (own.includes(path) || (named.includes(path) && liesWithin(dir, path))) &&
    lstatSync(path).isFile() &&
    isOnSameMount(dir, path, mounts);
  const paths = [...new Set([...own, ...named, ...presetFiles])].filter(existsSync);
  const { here = [], elsewhere = [] } = Object.groupBy(paths, (path) =>
    isHere(path) ? "here" : "elsewhere",
  );
  return { here, elsewhere: elsewhere.filter((path) => basename(path) !== OLD_CONFIG_FILE), left };
}

/** Lists those of these files that are not as `key` would seal them. Throws if one that the node needs does not open. */
function changesIn(dir: string, paths: readonly string[], key: SealKey | null): Change[] {
  const needed = [CONFIG_FILE, ...KEY_FILES].map((name) => join(dir, name));
  return paths.flatMap((path) => {
    try {
      return changeOf(dir, path, key);
    } catch (error) {
      if (needed.includes(path)) throw error;
      return []; // such as a copy that an earlier key has sealed
    }
  });
}

function changesFor(node: NamedFiles, key: SealKey | null): Change[] {
  const { here, left } = secretFilesOf(node);
  return [...left.map((path) => ({ path, text: null })), ...changesIn(node.dir, here, key)];
}

/** Lists the files that need the key with this ID, and that the node cannot seal anew. */
function filesHolding(node: NamedFiles, keyId: string): string[] {
  return secretFilesOf(node).elsewhere.filter((path) => {
    try {
      return keyIdsIn(readTextSync(path, CONFIG_LIMIT) ?? "").includes(keyId);
    } catch {
      return false; // whoever reads that file reports it
    }
  });
}

/** What the disk of a sealed node still gives away, and what keeps the node from a new key. */
type SealGaps = {
  /** The files with a secret that was added since the start. */
  readonly files: string[];
  /** The secret files that the node does not seal: its own, and tokens on the same disk. */
  readonly skipped: string[];
  /** The files for whose sake the node has kept its key, although its start asked for another or for none. */
  readonly holding: string[];
  readonly keyOnSameDisk: string | null;
};

/** Returns null if the node is not sealed. `setting` is that of its start. */
export function sealGapsOf(node: NamedFiles, setting?: SealSetting | null): SealGaps | null {
  const { dir, tokenFiles = [], presetFiles = [] } = node;
  try {
    const [key, source] = [sealKeyOfDir(dir), readSealRecord(dir)?.source];
    if (key === null) return null;
    const { here, elsewhere } = secretFilesOf(node);
    const unsealedIn = (paths: readonly string[]): string[] =>
      changesIn(dir, paths, key).map(({ path }) => path);
    const isExposed = (path: string): boolean =>
      [...tokenFiles, ...presetFiles].includes(path)
        ? sharesDisk(dir, path)
        : [dir, join(dir, AUTO_TLS_FOLDER)].includes(dirname(path));
    const isKept = setting !== undefined && setting?.key.id !== key.id;
    const keyFile = source?.kind === "file" && existsSync(source.name) ? source.name : null;
    return {
      files: unsealedIn(here),
      skipped: unsealedIn(elsewhere.filter(isExposed)),
      holding: isKept ? filesHolding(node, key.id) : [],
      keyOnSameDisk: keyFile !== null && sharesDisk(dir, keyFile) ? keyFile : null,
    };
  } catch {
    return null; // the check of the next start reports a file that does not open
  }
}

/** Replaces or deletes a file by `change`, and then overwrites its former blocks, as far as the file system allows that. */
export async function erasingFormer(path: string, change: () => Promise<void>): Promise<void> {
  const flags = constants.O_WRONLY | constants.O_NOFOLLOW;
  await using former = await open(path, flags).catch(() => null);
  await change();
  const stat = await former?.stat();
  // With a further link, those blocks still belong to a file.
  if (former === null || stat?.nlink !== 0) return;
  await former.write(new Uint8Array(stat.size), 0, stat.size, 0);
  await former.sync();
}

const perform = ({ path, text }: Change): Promise<void> =>
  erasingFormer(path, () =>
    text === null
      ? rm(path).then(() => syncFolder(dirname(path)))
      : replaceFile(path, text, 0o600, statSync(path)),
  );

/** Throws unless the next start can count on this key. */
export function mustBeLasting(
  tokenFiles: readonly string[],
  { key, source }: SealSetting,
  env: NodeJS.ProcessEnv,
): void {
  if (source?.kind === "file" && tokenFiles.includes(source.name))
    throw new EngineError(
      "BAD_OPTION",
      `${source.name} holds a token, whose change would lock the node out: give the seal key a file of its own`,
    );
  if (source?.kind !== "command") return;
  const output = runKeyCommand(source.name, env);
  if (output instanceof EngineError) throw output;
  if (sealKeysIn(source, output)[0].id !== key.id)
    throw new EngineError("BAD_OPTION", "the seal key's command prints another key each time", {
      hint: "make a key once and store it, and let the command fetch that",
    });
}

/** Returns the setting that can take effect. The present key stays while a file needs it that the node cannot change. */
function possibleSetting(
  node: NamedFiles,
  asked: SealSetting | null,
  events?: EventLog,
): SealSetting | null {
  const key = sealKeyOfDir(node.dir);
  const holding = key === null || key.id === asked?.key.id ? [] : filesHolding(node, key.id);
  if (key === null || holding.length === 0) return asked;
  events?.warn("the seal key stays, since files that the node cannot change need it", {
    key: key.id,
    files: holding.join(),
    fix: "see `cairn doctor`",
  });
  return { key, source: asked?.source ?? null };
}

/** Seals a directory with this setting, or unseals it for null. Throws NODE_RUNNING if that changes anything. */
export async function applySeal(
  node: NamedFiles,
  asked: SealSetting | null | undefined,
  events?: EventLog,
): Promise<void> {
  const { dir } = node;
  const found = readSealRecord(dir);
  if (asked === undefined || (found ?? asked) === null) return;
  const setting = possibleSetting(node, asked, events);
  const source = setting?.source?.kind === "command" ? null : (setting?.source ?? found?.source);
  const wanted = setting && { keyId: setting.key.id, source: source ?? null };
  const key = setting?.key ?? null;
  const isRecorded = Bun.deepEquals(found, wanted);
  if (isRecorded && changesFor(node, key).length === 0) return;
  await using _lock = await lockFile(join(dir, "lock.node"), { busy: "NODE_RUNNING" });
  if (asked !== null && !isRecorded) mustBeLasting(node.tokenFiles ?? [], asked, process.env);
  const changes = changesFor(node, key);
  // The record names the previous key until no file needs that, so no start can leave it out too early.
  if (found === null && wanted !== null) await writeSealRecord(dir, wanted);
  for (const change of changes) await perform(change);
  if (wanted === null) await perform({ path: join(dir, SEAL_FILE), text: null });
  else if (found !== null && !isRecorded) await writeSealRecord(dir, wanted);
  if (wanted === null) events?.warn("secrets unsealed", { files: changes.length });
  else
    events?.info("secrets sealed", {
      key: wanted.keyId,
      previous: found?.keyId === wanted.keyId ? undefined : found?.keyId,
      files: changes.length,
    });
}
