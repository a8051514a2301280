/**
 * The log's signing key in backups (docs/reference/backup-rules.md). Often only the primary has it, so
 * a first backup that is made while the primary is down may lack it.
 */
import { join } from "node:path";
import { fromUtf8 } from "../base/bytes.ts";
import { publicKeyOf } from "../base/ed25519.ts";
import { EngineError } from "../base/errors.ts";
import type { ClientCluster } from "../client/cluster.ts";
import { LOG_KEY_FILE } from "../config/config.ts";
import { readSeedFile } from "../config/identity-file.ts";
import { originSchema } from "../config/settings/schemas.ts";
import { signCheckpoint } from "../log/format/checkpoint.ts";
import { savedHead } from "./log.ts";
import type { Manifest } from "./repository/manifest.ts";
import type { OpenBackup } from "./repository/repository.ts";

export const NO_LOG_KEY_ADVICE =
  "a restore of the whole cluster takes the key from a later backup, or needs --log-key FILE or --new-log-key";

/** The log's signing keys, in hex, from the node directories that this command can read. */
export const readLocalLogSeeds = ({ nodes }: ClientCluster): string[] =>
  nodes.flatMap(({ dir }) => {
    try {
      return dir === null ? [] : readSeedFile(join(dir, LOG_KEY_FILE)).toHex();
    } catch {
      return [];
    }
  });

/** The first of these private key seeds whose public key is `key`. All are in hex. */
export const findSeedForKey = (
  key: string,
  seeds: readonly (string | null | undefined)[],
): string | undefined =>
  seeds
    .filter((seed) => seed != null)
    .find((seed) => publicKeyOf(Uint8Array.fromHex(seed)).toHex() === key);

/** Throws unless `origin` is valid and differs from the saved log's. Witnesses know a log by origin, not by key. */
export function mustBeNewOrigin(origin: string, saved: Manifest["log"]): void {
  if (originSchema.parse(origin) !== null && origin !== saved.origin) return;
  throw new EngineError(
    "BAD_OPTION",
    `--new-log ${JSON.stringify(origin)}: expected ${originSchema.what}, other than ${saved.origin}`,
  );
}

export type KeySources = {
  readonly given: string | undefined;
  readonly newest: Manifest | null;
  readonly allowsNew: boolean;
};

/** Returns the saved log with its signing key filled in, or a new key if allowed. Throws BAD_OPTION or NOT_FOUND. */
export function withSigningKey(
  { manifest: { log, time }, number, keys }: Omit<OpenBackup, "blobs">,
  { given, newest, allowsNew }: KeySources,
): Manifest["log"] {
  if (given !== undefined && findSeedForKey(log.key, [given]) === undefined)
    throw new EngineError("BAD_OPTION", `--log-key is not the key of the log ${log.origin}`);
  const known = findSeedForKey(log.key, [log.seed, given, newest?.log.seed]);
  if (known !== undefined) return { ...log, seed: known };
  if (!allowsNew)
    throw new EngineError(
      "NOT_FOUND",
      `backup ${number} was made without log.key: pass the primary's file, or your copy of it, as --log-key FILE; if it is lost, pass --new-log-key`,
    );
  // The key comes from the repository's secret, so that an interrupted restore goes on with the same one.
  const seed = Uint8Array.fromHex(
    Bun.SHA256.hash(keys.idOfName(`log key ${log.key} ${time}`), "hex"),
  );
  const head = savedHead(log);
  const checkpoint = head && fromUtf8(signCheckpoint(head, seed));
  return { ...log, key: publicKeyOf(seed).toHex(), seed: seed.toHex(), checkpoint };
}
