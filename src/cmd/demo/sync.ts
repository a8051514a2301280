/**
 * The store sync part of the demo. A node is killed, and the others keep writing until the versions
 * that it needs are trimmed. When restarted, it copies another node's store automatically. At the
 * end every node must list the same keys, versions and values.
 */

import { setTimeout } from "node:timers/promises";
import { utf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import type { NodeId } from "../../engine/base/ids.ts";
import { sizeText } from "../../engine/base/text.ts";
import { callAdminPort } from "../../engine/calls/admin-client.ts";
import type { JsonFields } from "../../engine/calls/http-answer.ts";
import { type ClientCluster, type ClientNode, namedNode } from "../../engine/client/cluster.ts";
import { encodeKey, requestKv } from "../../engine/client/kv.ts";
import { IDEMPOTENT_RETRY_CODES } from "../../engine/operations/round-robin.ts";
import { random } from "../../engine/os/random.ts";
import { PATIENCE_MS } from "./patience.ts";
import type { DemoStage } from "./s3.ts";

/** Values are large enough for the store sync to take a visible moment. */
const VALUE_BYTES = 16 * 1_024;
/** Concurrent writers. They are few, because writes that share a Paxos proposal produce only one version. */
const LANES = 4;
const ASK_EVERY_MS = 20;
const PAGE_COUNT = 128;

export type SyncReport = {
  readonly node: string;
  /** The number of Paxos versions that the node lacked and that its peers had trimmed. */
  readonly missed: number;
  readonly from: string;
  readonly bytes: number;
  readonly afterMs: number;
  readonly keys: number;
};

type Gap = { readonly last: number; readonly first: number; readonly written: number };

export async function showSync(stage: DemoStage, victim: NodeId): Promise<SyncReport> {
  const { client } = stage.cluster;
  const node = namedNode(client, victim);
  const others = { ...client, nodes: client.nodes.filter(({ id }) => id !== victim) };
  stage.act(
    `4  kill -9 ${victim} once more; the others write until what it needs next is trimmed away`,
  );
  const { last } = await paxosOf(node);
  stage.cluster.kill(victim);
  const gap = await writePast(stage, others, last);
  stage.say(
    `   ${gap.written} values written; ${victim} ends at version ${gap.last}, the others begin at ${gap.first}`,
  );
  stage.act(`5  ${await stage.cluster.revive(victim)}`);
  const { from, bytes, afterMs } = await awaitSync(stage, node, others);
  stage.say(
    `   ${victim} copied ${sizeText(bytes)} of ${from}'s store and is ready, ${afterMs} ms after its start`,
  );
  const keys = await sameKeys(client);
  stage.say(
    `   ${client.nodes.map(({ id }) => id).join(", ")} list the same ${keys} keys, versions and values`,
  );
  return { node: victim, missed: gap.first - gap.last - 1, from, bytes, afterMs, keys };
}

/** Writes until the others have trimmed the version that the dead node needs next. */
async function writePast(stage: DemoStage, others: ClientCluster, last: number): Promise<Gap> {
  const { signal } = stage;
  const deadline = performance.now() + PATIENCE_MS;
  let written = 0;
  let isOver = false;
  const lane = async (): Promise<void> => {
    while (!isOver && !signal.aborted) {
      const body = random(VALUE_BYTES);
      await requestKv(
        others,
        {
          method: "PUT",
          path: encodeKey(utf8(`demo/${String(written++).padStart(5, "0")}`)),
          body,
        },
        PATIENCE_MS,
      ).catch((error: unknown) => {
        // A busy machine may change its leader, and it does not matter whether this write arrived.
        if (!(error instanceof EngineError && IDEMPOTENT_RETRY_CODES.includes(error.code)))
          throw error;
      });
    }
  };
  const lanes = Promise.all(Array.from({ length: LANES }, lane));
  // Without writers nothing is trimmed, so the loop below ends with their error.
  lanes.catch(() => {
    isOver = true;
  });
  try {
    for (let isReported = false; ; await setTimeout(ASK_EVERY_MS, undefined, { signal })) {
      const views = await Promise.all(others.nodes.map(paxosOf));
      const first = Math.max(...views.map((view) => view.first));
      if (first > last + 1 || isOver) {
        isOver = true;
        await lanes;
        return { last, first, written };
      }
      const waitMs = Math.max(...views.map((view) => view.waitMs));
      if (waitMs > 0 && !isReported)
        stage.say(
          `   a new leader trims nothing for ${Math.ceil(waitMs / 1_000)} s: the previous leader's holds may still be live`,
        );
      isReported ||= waitMs > 0;
      if (performance.now() > deadline)
        throw new EngineError(
          "TIMEOUT",
          `timed out after ${PATIENCE_MS} ms waiting for versions up to ${last + 1} to be trimmed; the first is ${first}`,
        );
    }
  } finally {
    isOver = true;
  }
}

/** Waits until the node is ready and has caught up. Returns the provider, size and duration of its store sync. */
async function awaitSync(
  stage: DemoStage,
  node: ClientNode,
  others: ClientCluster,
): Promise<Pick<SyncReport, "from" | "bytes" | "afterMs">> {
  const startMs = performance.now();
  let phase = "";
  let from = "";
  let bytes = 0;
  for (;;) {
    const status = await callAdminPort(node, "GET /status", PATIENCE_MS).catch(() => null);
    if (status?.sync?.synchronizing) {
      const { provider, copy } = status.sync;
      if (status.sync.phase !== phase)
        stage.say(`   ${node.id}: ${status.sync.phase}${provider ? `, from ${provider}` : ""}`);
      phase = status.sync.phase;
      from = provider ?? from;
      bytes = Math.max(bytes, copy?.progress?.bytesDone ?? 0);
    }
    if (
      status?.ready &&
      (await paxosOf(node)).applied >=
        Math.max(...(await Promise.all(others.nodes.map(paxosOf))).map((view) => view.applied))
    )
      return { from, bytes, afterMs: Math.round(performance.now() - startMs) };
    if (performance.now() > startMs + PATIENCE_MS)
      throw new EngineError(
        "TIMEOUT",
        `timed out after ${PATIENCE_MS} ms waiting for ${node.id} to sync; it is ${phase || "silent"}`,
      );
    await setTimeout(ASK_EVERY_MS, undefined, { signal: stage.signal });
  }
}

/**
 * Compares every node's local state, page by page, and returns the number of keys. Throws
 * DIFFERENCES.
 */
async function sameKeys({ name, vkey, nodes }: ClientCluster): Promise<number> {
  let keys = 0;
  for (let after: string | null = ""; after !== null;) {
    const path = `?${new URLSearchParams({ prefix: "demo/", consistency: "local", limit: String(PAGE_COUNT), ...(after === "" ? {} : { after }) })}`;
    const pages = await Promise.all(
      nodes.map(
        async (node) =>
          (
            await requestKv(
              { name, vkey, nodes: [node], trust: node.trust },
              { method: "GET", path },
              PATIENCE_MS,
            )
          ).body,
      ),
    );
    const texts = pages.map((page) => new TextDecoder().decode(page));
    const different = texts.findIndex((text) => text !== texts[0]);
    if (different >= 0)
      throw new EngineError(
        "DIFFERENCES",
        `${nodes[0]?.id} and ${nodes[different]?.id} differ in the keys after ${JSON.stringify(after)}`,
      );
    const rows: string[] = (texts[0] ?? "").split("\n").filter((line) => line !== "");
    keys += rows.length;
    after =
      rows.length < PAGE_COUNT
        ? null
        : String((JSON.parse(rows.at(-1) ?? "{}") as JsonFields)["key"]);
  }
  return keys;
}

async function paxosOf(
  node: ClientNode,
): Promise<Record<"first" | "last" | "applied" | "waitMs", number>> {
  const { paxos } = await callAdminPort(node, "GET /status", PATIENCE_MS);
  if (paxos === null) throw new EngineError("NOT_READY", `the store of ${node.id} is not open`);
  return { ...paxos, waitMs: paxos.trim?.waitMs ?? 0 };
}
