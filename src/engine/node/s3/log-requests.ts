/**
 * The log's side of what audited buckets ask of a member: adding leaves, and finding them.
 */
import { EngineError } from "../../base/errors.ts";
import { proofText } from "../../log/api/reads.ts";
import { LogReader } from "../../log/format/reader.ts";
import { publishedCount } from "../../log/merge/find.ts";
import { mergeRows } from "../../log/merge/records.ts";
import { type Answer, type RequestOf, refused, type WireRequest } from "../../wire/messages.ts";
import type { LogPort } from "../log/log-port.ts";

type ForLog = RequestOf<"chunk.log-add" | "chunk.log-find">;

export const isAuditRequest = (body: WireRequest): body is ForLog =>
  body.kind.startsWith("chunk.log-");

export async function answerAuditRequest(port: LogPort | null, body: ForLog): Promise<Answer> {
  if (port === null) return refused("NOT_READY", "the log is not open");
  const { self, storages, frontends } = port.node.merge;
  if (!(body.kind === "chunk.log-add" ? storages : frontends).includes(self))
    return refused("NOT_READY", `${self} does not have this role in the log`);
  try {
    if (body.kind === "chunk.log-find")
      return port.guard?.(() => find(port, body)) ?? find(port, body);
    const answer = await port.ask({ kind: "add", bundle: body.bundle, receipts: "batch" });
    return answer.kind === "refused" ? answer : { kind: "chunk.ack" };
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return refused(error.code, error.message);
  }
}

function find({ node, disk }: LogPort, { hashes, proves }: RequestOf<"chunk.log-find">): Answer {
  using snap = disk.snapshot();
  const { merge } = node;
  const { count, index } = publishedCount(snap, merge, hashes);
  const head = proves && count > 0 ? mergeRows.published(snap, merge.log) : null;
  const proof = head && proofText(new LogReader(snap, merge.log), index, head);
  return { kind: "chunk.log-has", count, proof: proof ?? "" };
}
