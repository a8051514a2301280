/**
 * The admin port's routes for an import or a rollback of keys, and for the records of `s3 import` (docs/http-api.md).
 */

import { fromBase64, lenientText, utf8 } from "../../base/bytes.ts";
import { EngineError, unlessFailed } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { clusterFormatOf } from "../../paxos/cluster/finalized.ts";
import { KV_VALUE_BYTES_MAX } from "../../wire/paxos-messages.ts";
import {
  type KvCommand,
  KvFault,
  type KvFaultCode,
  kvCommandCodec,
  RECORD_NAME_BYTES_MAX,
} from "../commands.ts";
import { ROLLBACK_CLUSTER_FORMAT } from "../schema.ts";
import { toEtcdError } from "./errors.ts";
import type { RevisionStore } from "./store.ts";

const BEGIN_LENGTH_MAX = 4_096;

function commandIn(base64: string, kinds: readonly string[]): KvCommand {
  try {
    const command = kvCommandCodec.decode(fromBase64(base64) ?? new Uint8Array(0));
    if (kinds.includes(command.kind)) return command;
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
  }
  throw new EngineError("USAGE", "command is not a step of a restore");
}

type StepResult = { readonly revision: number; readonly more: boolean };

const HINTS: Partial<Record<KvFaultCode, string>> = {
  "not-empty":
    "`cairn kv list` shows what the store has; move or delete those keys, or import into a new cluster",
  "not-finalized": "nothing has changed; finish the upgrade, and run the command again",
  "restore-lost": "no key has changed; run the command again, while no other restore runs",
  "restore-compacted": "no key has changed; run the command again",
};

function rethrowWithHint(cause: unknown): never {
  const hint = cause instanceof KvFault ? HINTS[cause.fault] : undefined;
  if (hint === undefined) throw cause;
  const { code, detail } = toEtcdError(cause);
  throw new EngineError(code, detail, { cause, hint });
}

/** Throws unless every member knows rollbacks and records. */
async function mustBeFinalized(store: RevisionStore): Promise<void> {
  if (store.view(clusterFormatOf) < ROLLBACK_CLUSTER_FORMAT) await store.catchUp();
  if (store.view(clusterFormatOf) < ROLLBACK_CLUSTER_FORMAT)
    rethrowWithHint(new KvFault("not-finalized"));
  await store.open();
}

/** Runs one command of a restore, which must be resent if `more` is set. May throw a KvFault. */
export async function restoreStep(store: RevisionStore, base64: string): Promise<StepResult> {
  const kinds = ["restore-begin", "restore-stage", "restore-switch", "restore-drop"];
  const command = commandIn(base64, kinds);
  await mustBeFinalized(store);
  const result = await store.command(command).catch(rethrowWithHint);
  invariant(result.kind === "done", "a step of a restore is done or fails");
  return { revision: result.revision, more: result.more };
}

/** What the record of requests says of a restore's command: its beginning and its switch, and no other. */
export function restoreFieldsOf(base64: string): Record<string, unknown> | null {
  // A longer command stages keys, and is not worth decoding twice.
  if (base64.length > BEGIN_LENGTH_MAX) return null;
  const command = unlessFailed(() => commandIn(base64, ["restore-begin", "restore-switch"]));
  if (command?.kind === "restore-switch") return { what: "switch", keyCount: command.keyCount };
  return command?.kind === "restore-begin"
    ? { what: "begin", name: lenientText(command.prefix) }
    : null;
}

/** Writes a record if there is a value, and otherwise reads it. */
export async function recordStep(
  store: RevisionStore,
  { name, value }: { readonly name: string; readonly value?: string | undefined },
): Promise<{ readonly value: string | null }> {
  const bytes = value === undefined ? null : utf8(value);
  if (utf8(name).length > RECORD_NAME_BYTES_MAX || (bytes?.length ?? 0) > KV_VALUE_BYTES_MAX)
    throw new EngineError(
      "USAGE",
      `a record's name has at most ${RECORD_NAME_BYTES_MAX} bytes, and its value ${KV_VALUE_BYTES_MAX}`,
    );
  await mustBeFinalized(store);
  const result = await store.command({ kind: "record", name, value: bytes });
  invariant(result.kind === "record", "a record is read or written");
  return { value: result.value && lenientText(result.value) };
}
