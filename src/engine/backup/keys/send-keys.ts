/**
 * The client of a restore of keys (docs/design/revisions.md). It only sends the commands, any of which it
 * may repeat. Until its last one has arrived, no key has changed.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { dataViewOf, equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { callAdminPort } from "../../calls/admin-client.ts";
import { tryEachNode } from "../../client/ask-in-turn.ts";
import type { ClientCluster } from "../../client/cluster.ts";
import { stepsOf } from "../../client/etcd-import.ts";
import { IMPORT_COUNT_MAX, kvCommandCodec } from "../../kv/commands.ts";
import type { RestoreCommand } from "../../kv/restore.ts";
import { IDEMPOTENT_RETRY_CODES } from "../../operations/round-robin.ts";
import { random } from "../../os/random.ts";
import type { ReportBytes } from "../progress.ts";
import { type KeysRestore, restoredEntries } from "./saved-keys.ts";

const IN_FLIGHT_MAX = 3;
const EARLIER_WAIT_MS = 200;

export type SendRestore = (
  command: RestoreCommand,
) => Promise<{ readonly revision: number; readonly more: boolean }>;

export const newRestoreId = (): bigint => dataViewOf(random(8)).getBigInt64(0);

export const restoreSender =
  (cluster: ClientCluster, timeoutMs: number): SendRestore =>
  (command) => {
    const body = { command: kvCommandCodec.encode(command).toBase64() };
    return tryEachNode(cluster, {
      timeoutMs,
      tryNext: IDEMPOTENT_RETRY_CODES,
      ask: (node, leftMs) => callAdminPort(node, "POST /store/restore", leftMs, { body }),
    });
  };

/** Yields the commands that stage all keys. If every key of the source is restored, so is every lease. */
export function* stageCommands(
  restore: KeysRestore,
  id: bigint,
): Generator<RestoreCommand & { kind: "restore-stage" }> {
  const { saved, target } = restore;
  for (const entries of stepsOf(restoredEntries(restore))) {
    const ids = new Set(entries.map(({ lease }) => lease).filter((lease) => lease !== 0n));
    yield { kind: "restore-stage", id, entries, leases: Array.from(ids, saved.leaseOf) };
  }
  if (saved.prefix.length > 0 || target.length > 0) return;
  for (const ids of Iterator.from(saved.leaseIds()).chunks(IMPORT_COUNT_MAX))
    yield { kind: "restore-stage", id, entries: [], leases: ids.map(saved.leaseOf) };
}

/** Replaces the keys under the target prefix, and returns the revision at which that took effect. */
export async function sendKeys(
  restore: KeysRestore,
  send: SendRestore,
  advance: ReportBytes,
): Promise<number> {
  const { saved, target: prefix } = restore;
  const [id, isCopy] = [newRestoreId(), !equalBytes(saved.prefix, prefix)];
  const begin = { id, prefix, sourceRevision: saved.revision, isCopy };
  const inFlight: Promise<unknown>[] = [];
  let keyCount = 0;
  try {
    while ((await send({ kind: "restore-begin", ...begin })).more) {
      advance(0);
      await sleep(EARLIER_WAIT_MS);
    }
    for (const command of stageCommands(restore, id)) {
      if (inFlight.length === IN_FLIGHT_MAX) await inFlight.shift();
      const sent = send(command);
      sent.catch(() => {}); // its error is thrown where it is awaited
      inFlight.push(sent);
      keyCount += command.entries.length;
      advance(command.entries.reduce((sum, { key, value }) => sum + key.length + value.length, 0));
    }
    await Promise.all(inFlight);
    advance(0);
  } catch (error) {
    // If this fails too, the leader drops the staged keys later.
    await send({ kind: "restore-drop", id }).catch(() => {});
    throw withHint(error, "no key has changed");
  }
  try {
    return (await send({ kind: "restore-switch", id, keyCount })).revision;
  } catch (error) {
    throw withHint(error, "either all keys are restored, or none");
  }
}

/** Adds to a failure of the cluster what has become of the keys. */
function withHint(error: unknown, outcome: string): unknown {
  if (!(error instanceof EngineError)) return error;
  const { code, message, row } = error;
  if (code === "KV_CONDITION")
    return new EngineError(code, message, {
      hint: "no key has changed; run it again, while no other restore runs",
    });
  const hint = `${outcome}; run the command again once \`cairn doctor\` finds no problem`;
  return row.retryable ? new EngineError(code, message, { cause: error, hint }) : error;
}
