/**
 * What an import has left in Cairn, by which a later run tells a change in Cairn from one in the source
 * (docs/design/import.md). The records are rows of the store, so a backup has them.
 */
import { EngineError } from "../../base/errors.ts";
import { tryJsonObject } from "../../base/json-text.ts";
import { callAdminPort } from "../../calls/admin-client.ts";
import { IDEMPOTENT_RETRY_CODES } from "../../operations/round-robin.ts";
import { tryEachNode } from "../ask-in-turn.ts";
import type { ClientCluster } from "../cluster.ts";

/**
 * For each subject, the digests of the states in which an import may have left it. A killed run leaves
 * several, and a run that kept no record none.
 */
export type ImportRecord = Readonly<Record<string, readonly string[]>>;
export type ImportRecords = {
  /** Returns null if there is no such record. */
  read(name: string): Promise<ImportRecord | null>;
  write(name: string, record: ImportRecord): Promise<void>;
};

/** The name of an empty record which says that an import without a record may have brought this bucket. */
export const earlierRecordName = (bucket: string): string => `earlier/${bucket}`;

/** The digest of something that does not exist. */
export const ABSENT = "";

export const stateDigestOf = (meaning: string | null): string =>
  meaning === null ? ABSENT : Bun.SHA256.hash(meaning, "base64url").slice(0, 11);

const isRecord = (value: object | null): value is ImportRecord =>
  value !== null && Object.values(value).every(Array.isArray);

/** The records as a dry run sees them: what it writes stays in memory. */
export function withoutWrites(stored: ImportRecords): ImportRecords {
  const written = new Map<string, ImportRecord>();
  return {
    read: async (name) => written.get(name) ?? stored.read(name),
    write: async (name, record) => void written.set(name, record),
  };
}

export function recordsIn(cluster: ClientCluster, timeoutMs: number): ImportRecords {
  const ask = (body: { readonly name: string; readonly value?: string }) =>
    tryEachNode(cluster, {
      timeoutMs,
      tryNext: IDEMPOTENT_RETRY_CODES,
      ask: (node, leftMs) => callAdminPort(node, "POST /store/record", leftMs, { body }),
    });
  return {
    async read(name) {
      const { value } = await ask({ name });
      if (!value) return null;
      const record = tryJsonObject(value);
      if (isRecord(record)) return record;
      throw new EngineError("FAILED", `the store's record ${name} is no record of an import`);
    },
    write: async (name, record) => void (await ask({ name, value: JSON.stringify(record) })),
  };
}
