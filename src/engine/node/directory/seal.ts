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
import { readSealRecord, SEAL_FILE, writeSealRecord } from "../../config/seal/record.ts";
import { liesWithin, type SealSetting } from "../../config/seal/setting.ts";
import { runKeyCommand, sealKeysIn } from "../../config/seal/sources.ts";
import { openConfig, openText, sealConfig, sealText } from "../../config/seal/texts.ts";
import type { SealKey } from "../../config/seal/words.ts";
import { PUBLIC_CERT_FILES } from "../../config/security-config.ts";
import { lockFile } from "../../os/lock.ts";
import { CONFIG_LIMIT, readTextSync } from "../../os/read-whole.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { syncFolder } from "../../store/os/file-system.ts";
import type { EventLog } from "../events/event-log.ts";
import { OLD_CONFIG_FILE } from "./cluster-folder.ts";

type NamedFiles = Pick<NodeSettings, "dir"> &
  Partial<Pick<NodeSettings, "tls" | "tokenFiles" | "publicCerts">>;
/** A file's new text, or null for a temporary file that a killed write has left. */
type Change = { readonly path: string; readonly text: string | null };

/** Matches the node's own secret files, with their drafts, those that were set aside, and an editor's copies. */
const SECRET_NAME =
  /^(identity|log\.key|cluster\.secret|secret|authority\.key|node\.pem)(\.([0-9a-f]+|replaced-[0-9a-f]+|bak|old|orig)|~)?$/;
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

/** Lists the files that are not as `key` would seal them. Throws if one that the node needs does not open. */
function changesFor(node: NamedFiles, key: SealKey | null): Change[] {
  const { dir, tls, tokenFiles = [], publicCerts = [] } = node;
  const own = [...pathsIn(dir), ...pathsIn(join(dir, AUTO_TLS_FOLDER))];
  const isOwn = (name: string): boolean => SECRET_NAME.test(name) || CONFIG_NAME.test(name);
  const left = own.filter((path) => isOwn(/^\.(.+)\.tmp$/.exec(basename(path))?.[1] ?? ""));
  const publicKeys = publicCerts.flatMap((folder) =>
    PUBLIC_CERT_FILES.map(([, name]) => join(folder, name)),
  );
  const named = [...tokenFiles, ...publicKeys, ...(tls ? [tls.key, tls.clientKey] : [])];
  const paths = new Set([
    ...own.filter((path) => isOwn(basename(path))),
    // A restore leaves the former settings beside the directories that it makes.
    join(dirname(dir), OLD_CONFIG_FILE),
    ...named.filter((path) => liesWithin(dir, path)),
  ]);
  const needed = [CONFIG_FILE, ...KEY_FILES].map((name) => join(dir, name));
  const changes = [...paths].flatMap((path) => {
    try {
      // A link or a mount leads to a file that is kept elsewhere, and that others may read.
      const stat = lstatSync(path, { throwIfNoEntry: false });
      const isHere = stat?.isFile() === true && stat.dev === statSync(dir).dev;
      return isHere ? changeOf(dir, path, key) : [];
    } catch (error) {
      if (needed.includes(path)) throw error;
      return []; // such as a copy that an earlier key has sealed
    }
  });
  return [...left.map((path) => ({ path, text: null })), ...changes];
}

/** What the disk of a sealed node still gives away: files with a secret that was added since its start, and the key's file. */
type SealGaps = { readonly files: string[]; readonly keyOnSameDisk: string | null };

/** Returns null if the node is not sealed. */
export function sealGapsOf(node: NamedFiles): SealGaps | null {
  try {
    const [key, source] = [sealKeyOfDir(node.dir), readSealRecord(node.dir)?.source];
    if (key === null) return null;
    const files = changesFor(node, key).flatMap(({ path, text }) => (text === null ? [] : path));
    const isNear = source?.kind === "file" && statSync(source.name).dev === statSync(node.dir).dev;
    return { files, keyOnSameDisk: isNear ? source.name : null };
  } catch {
    return null; // the check of the next start reports a file that does not open
  }
}

/** Replaces or deletes a file, and then overwrites its former blocks, as far as the file system allows that. */
async function perform({ path, text }: Change): Promise<void> {
  const flags = constants.O_WRONLY | constants.O_NOFOLLOW;
  await using former = await open(path, flags).catch(() => null);
  if (text === null) await rm(path).then(() => syncFolder(dirname(path)));
  else await replaceFile(path, text, 0o600, statSync(path));
  const stat = await former?.stat();
  // With a further link, those blocks still belong to a file.
  if (former === null || stat?.nlink !== 0) return;
  await former.write(new Uint8Array(stat.size), 0, stat.size, 0);
  await former.sync();
}

/** Throws unless the next start can count on this key. */
function mustBeLasting({ tokenFiles = [] }: NamedFiles, { key, source }: SealSetting): void {
  if (source?.kind === "file" && tokenFiles.includes(source.name))
    throw new EngineError(
      "BAD_OPTION",
      `${source.name} holds a token, whose change would lock the node out: give the seal key a file of its own`,
    );
  if (source?.kind !== "command") return;
  const output = runKeyCommand(source.name, process.env);
  if (output instanceof EngineError) throw output;
  if (sealKeysIn(source, output)[0].id !== key.id)
    throw new EngineError("BAD_OPTION", "the seal key's command prints another key each time", {
      hint: "make a key once and store it, and let the command fetch that",
    });
}

/** Seals a directory with this setting, or unseals it for null. Throws NODE_RUNNING if that changes anything. */
export async function applySeal(
  node: NamedFiles,
  setting: SealSetting | null | undefined,
  events?: EventLog,
): Promise<void> {
  const { dir } = node;
  const found = readSealRecord(dir);
  if (setting === undefined || (found ?? setting) === null) return;
  const source = setting?.source?.kind === "command" ? null : (setting?.source ?? found?.source);
  const wanted = setting && { keyId: setting.key.id, source: source ?? null };
  const key = setting?.key ?? null;
  const isRecorded = Bun.deepEquals(found, wanted);
  if (isRecorded && changesFor(node, key).length === 0) return;
  await using _lock = await lockFile(join(dir, "lock.node"), { busy: "NODE_RUNNING" });
  if (setting !== null && !isRecorded) mustBeLasting(node, setting);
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
