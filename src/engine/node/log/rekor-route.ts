/**
 * The write route of Rekor v2 (docs/reference/rekor.md). It checks a request, adds its entry like any
 * other, and answers once this node has published a checkpoint with that entry.
 */
import { EngineError } from "../../base/errors.ts";
import { type HttpAnswer, type HttpRequest, jsonAnswer } from "../../http/types.ts";
import { encodeBundle } from "../../log/format/entry.ts";
import { LogReader } from "../../log/format/reader.ts";
import { rekorErrorAnswer, transparencyLogEntry } from "../../log/rekor/answers.ts";
import { type RekorEntry, rekorEntryOf } from "../../log/rekor/entry.ts";
import { refusalError } from "../../wire/messages.ts";
import { awaitEntries } from "./await-entries.ts";
import { guarded, type LogPort, mustAdmitAdd, turn } from "./log-port.ts";

export const REKOR_PATH = "api/v2/log/entries";
/** The body limit that Rekor has by default. */
const BODY_BYTES_MAX = 4 * 1_024 * 1_024;
/** The wait for a checkpoint. It outlasts a failover, and ends before the 30 s after which Rekor's own client gives up. */
const SIGNED_WAIT_MS = 25_000;
/** The wait for a switch that is under way, as it is for a moment after a cluster's first start. */
const SWITCH_WAIT_MS = 3_000;
const SWITCH_POLL_MS = 50;

export async function answerRekor(port: LogPort, request: HttpRequest): Promise<HttpAnswer> {
  try {
    return await createEntry(port, request);
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return rekorErrorAnswer(error.code, error.message);
  }
}

async function createEntry(port: LogPort, request: HttpRequest): Promise<HttpAnswer> {
  const { self, merge } = port.node;
  if (request.method !== "POST")
    throw new EngineError("HTTP_METHOD", `${request.method} is not allowed on this path: use POST`);
  mustAdmitAdd(port.node, request, {});
  if (!self.roles.includes("frontend"))
    throw new EngineError(
      "NOT_FOUND",
      `${self.name} publishes no checkpoints; ask ${merge.frontends.join(", ")}`,
    );
  await awaitSwitch(port, request.signal);
  port.kinds.mustTake("rekor");
  const entry = await checkedEntry(await request.body(BODY_BYTES_MAX, "HTTP_BODY_TOO_LARGE"));
  const bundle = encodeBundle([entry.body]);
  const added = await port.ask({ kind: "add", bundle, receipts: "batch" }, "rekor");
  if (added.kind === "refused") throw refusalError(added);
  if (added.kind !== "added")
    throw new EngineError("FAILED", `the storage role answered ${added.kind}`);
  const wait = { until: "signed", timeoutMs: SIGNED_WAIT_MS } as const;
  const found = await awaitEntries(port, request.signal, added.hashes, wait);
  const [index, head] = [found?.indexes[0], found?.head];
  if (index === undefined || !head)
    throw new EngineError(
      "TIMEOUT",
      "the entry is stored, but no checkpoint has it yet: send the request again",
    );
  const vkey = { name: merge.origin, type: 1, publicKey: merge.logPublicKey } as const;
  return guarded(port, () => {
    using snap = port.disk.snapshot();
    const reader = new LogReader(snap, merge.log);
    return jsonAnswer(201, transparencyLogEntry(entry, index, { vkey, head, reader }));
  });
}

async function awaitSwitch({ kinds }: LogPort, signal: AbortSignal): Promise<void> {
  const deadline = performance.now() + SWITCH_WAIT_MS;
  while (kinds.status().state === "switching" && performance.now() < deadline && !signal.aborted)
    await Bun.sleep(SWITCH_POLL_MS);
}

async function checkedEntry(body: Uint8Array): Promise<RekorEntry> {
  const steps = rekorEntryOf(body);
  for (let step = steps.next(); ; step = steps.next()) {
    if (step.done === true) return step.value;
    await turn();
  }
}
