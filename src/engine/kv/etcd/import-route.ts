/**
 * The admin port's routes for `cairn kv import --from-etcd`, and for a restore of keys (docs/http-api.md).
 */

import { fromBase64, lenientText } from "../../base/bytes.ts";
import { EngineError, unlessFailed } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { type KvCommand, kvCommandCodec } from "../commands.ts";
import type { RevisionStore } from "./store.ts";

const BEGIN_LENGTH_MAX = 4_096;

function commandIn(base64: string, kinds: readonly string[]): KvCommand {
  try {
    const command = kvCommandCodec.decode(fromBase64(base64) ?? new Uint8Array(0));
    if (kinds.includes(command.kind)) return command;
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
  }
  throw new EngineError("USAGE", "command is not a step of an import");
}

type StepResult = { readonly revision: number; readonly more: boolean };

/** Runs one step of an import, which must be resent if `more` is set. May throw a KvFault. */
export const importStep = (store: RevisionStore, base64: string): Promise<StepResult> =>
  runStep(store, commandIn(base64, ["begin-import", "import"]));

/** Runs one command of a restore in the same way. */
export async function restoreStep(store: RevisionStore, base64: string): Promise<StepResult> {
  const kinds = ["restore-begin", "restore-stage", "restore-switch", "restore-drop"];
  return await runStep(store, commandIn(base64, kinds));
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

async function runStep(store: RevisionStore, command: KvCommand): Promise<StepResult> {
  await store.open();
  const result = await store.command(command);
  invariant(result.kind === "done", "a step of an import is done or fails");
  return { revision: result.revision, more: result.more };
}
