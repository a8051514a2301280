/**
 * The client of an import or a rollback of keys (docs/design/revisions.md). It only sends the commands, any of which it
 * may repeat. Until its last one has arrived, no key has changed.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { dataViewOf, equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { callAdminPort } from "../../calls/admin-client.ts";
import { tryEachNode } from "../../client/ask-in-turn.ts";
import type { ClientCluster } from "../../client/cluster.ts";
import { IMPORT_COUNT_MAX, type KvEntry, kvCommandCodec } from "../../kv/commands.ts";
import type { RestoreCommand } from "../../kv/restore.ts";
import { NO_BYTES } from "../../kv/schema.ts";
import { IDEMPOTENT_RETRY_CODES } from "../../operations/round-robin.ts";
import { random } from "../../os/random.ts";
import type { ReportBytes } from "../progress.ts";
import {
  type ComparedKey,
  isSent,
  KeyComparison,
  type KeysRestore,
  type LivePage,
  restoredEntries,
} from "./saved-keys.ts";

const IN_FLIGHT_MAX = 3;
const EARLIER_WAIT_MS = 200;
const STEP_BYTES = 768 * 1_024;

export type SendRestore = (
  command: RestoreCommand,
) => Promise<{ readonly revision: number; readonly more: boolean }>;

const newRestoreId = (): bigint => dataViewOf(random(8)).getBigInt64(0);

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

/** Cuts keys into batches for one command each. */
export function* stepsOf(entries: Iterable<KvEntry>): Generator<KvEntry[]> {
  let step: KvEntry[] = [];
  let bytes = 0;
  for (const entry of entries) {
    const size = 4 * entry.key.length + entry.value.length;
    if (step.length === IMPORT_COUNT_MAX || (step.length > 0 && bytes + size > STEP_BYTES)) {
      yield step;
      step = [];
      bytes = 0;
    }
    step.push(entry);
    bytes += size;
  }
  if (step.length > 0) yield step;
}

type Payload<Kind> = Omit<RestoreCommand & { kind: Kind }, "id">;
/** The commands of a restore up to its switch, without their ID. The first begins it. */
export type RestoreSteps = AsyncIterable<RestoreStep> | Iterable<RestoreStep>;
export type RestoreStep = Payload<"restore-begin"> | Payload<"restore-stage">;

const beginningOf = ({ saved, target }: KeysRestore, comparedAt: number | null): RestoreStep => ({
  kind: "restore-begin",
  prefix: target,
  sourceRevision: saved.revision,
  isCopy: !equalBytes(saved.prefix, target),
  comparedAt,
});

/** Yields the steps that import saved keys. If every key of the source is imported, so is every lease. */
export function* importSteps(restore: KeysRestore): Generator<RestoreStep> {
  const { saved, target: prefix } = restore;
  yield beginningOf(restore, null);
  for (const entries of stepsOf(restoredEntries(restore))) {
    const ids = new Set(entries.map(({ lease }) => lease).filter((lease) => lease !== 0n));
    yield { kind: "restore-stage", entries, leases: Array.from(ids, saved.leaseOf) };
  }
  if (saved.prefix.length > 0 || prefix.length > 0) return;
  for (const ids of Iterator.from(saved.leaseIds()).chunks(IMPORT_COUNT_MAX))
    yield { kind: "restore-stage", entries: [], leases: ids.map(saved.leaseOf) };
}

function* differenceSteps(compared: Generator<ComparedKey>): Generator<RestoreStep> {
  const wanted = compared.filter(isSent).map(({ key, value }) => ({
    ...{ key, value: value ?? NO_BYTES, version: value === null ? 0 : 1 },
    ...{ createRevision: 0, modRevision: 0, lease: 0n },
  }));
  for (const entries of stepsOf(wanted)) yield { kind: "restore-stage", entries, leases: [] };
}

/** Yields the steps that send the keys which differ from the cluster's, as it compares them. */
export async function* rollbackSteps(
  restore: KeysRestore,
  live: AsyncIterable<LivePage> | Iterable<LivePage>,
): AsyncGenerator<RestoreStep> {
  const comparison = new KeyComparison(restore);
  for await (const { keys, revision } of live) {
    // Repeating it tells the leader that the client is alive, while no key differs.
    yield beginningOf(restore, revision);
    yield* differenceSteps(comparison.with(keys));
  }
  yield* differenceSteps(comparison.added());
}

/** Sends the steps and the switch, and returns the revision at which the keys took effect. */
export async function sendKeys(
  steps: RestoreSteps,
  send: SendRestore,
  advance: ReportBytes,
): Promise<number> {
  const id = newRestoreId();
  const inFlight: Promise<unknown>[] = [];
  let keyCount = 0;
  let outcome = "no key has changed";
  try {
    for await (const step of steps) {
      advance(0);
      if (step.kind === "restore-begin") {
        while ((await send({ ...step, id })).more) {
          advance(0);
          await sleep(EARLIER_WAIT_MS);
        }
        continue;
      }
      if (inFlight.length === IN_FLIGHT_MAX) await inFlight.shift();
      const sent = send({ ...step, id });
      sent.catch(() => {}); // its error is thrown where it is awaited
      inFlight.push(sent);
      keyCount += step.entries.length;
      advance(step.entries.reduce((sum, { key, value }) => sum + key.length + value.length, 0));
    }
    await Promise.all(inFlight);
    for (;;) {
      advance(0);
      outcome = "either all keys are restored, or none";
      const { revision, more } = await send({ kind: "restore-switch", id, keyCount });
      if (!more) return revision;
    }
  } catch (error) {
    // If this fails too, the leader drops the staged keys later.
    await send({ kind: "restore-drop", id }).catch(() => {});
    throw withHint(error, outcome);
  }
}

/** Adds to a failure of the cluster what has become of the keys. */
function withHint(error: unknown, outcome: string): unknown {
  if (!(error instanceof EngineError)) return error;
  const { code, message, row } = error;
  const hint = `${outcome}; run the command again once \`cairn doctor\` finds no problem`;
  return row.retryable ? new EngineError(code, message, { cause: error, hint }) : error;
}
