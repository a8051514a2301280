/**
 * The requests of S3 that 0.9.0 does not know. It asks for and tells a report, and the access that its
 * settings name, as blocks of chunk 0. Block 0 has a byte that nobody reads, the release and the
 * capacity. Block 1 has the same, and then the digests.
 */
import { concatBytes, readU64be, u64be } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Future, Task } from "../../host/task.ts";
import { type Answer, refused, type WireRequest } from "../../wire/messages.ts";
import { record } from "../../wire/record.ts";
import { declaredDigests } from "../../wire/s3-messages.ts";
import { CHUNK_ZERO, type ReleaseVerdict } from "./release-probe.ts";

const [REPORT_INDEX, DECLARED_INDEX] = [0, 1];
const [RELEASE_AT, CAPACITY_AT, DIGESTS_AT] = [1, 2, 10];
const digestsRecord = record("declared access", { digests: declaredDigests });

type Call = (request: WireRequest) => Future<Answer>;

/** Whether 0.9.0 would close its link at this request of `Host.call`. */
export const isNewRequest = ({ kind }: WireRequest): boolean =>
  kind === "chunk.report" ||
  kind === "chunk.declared" ||
  kind === "chunk.room" ||
  kind.startsWith("requests.");

/** Gets the answer to such a request from a member of any release. */
export function* callAnyRelease(
  member: NodeId,
  verdictOn: Future<ReleaseVerdict>,
  request: WireRequest,
  call: Call,
): Task<Answer> {
  const verdict = yield* verdictOn;
  if (verdict === "current") return yield* call(request);
  if (verdict !== "previous") return refused("UNAVAILABLE", `${member} does not tell its release`);
  if (request.kind !== "chunk.report" && request.kind !== "chunk.declared")
    return refused("UNKNOWN_REQUEST", `${member} runs 0.9.0, which has no ${request.kind}`);
  const index = request.kind === "chunk.report" ? REPORT_INDEX : DECLARED_INDEX;
  const answer = yield* call({ kind: "chunk.read", id: CHUNK_ZERO, index });
  if (answer.kind !== "chunk.block" || answer.block === null) return answer;
  const { block } = answer;
  if (index === REPORT_INDEX) {
    const [release, capacityBytes] = [block[RELEASE_AT] ?? 0, readU64be(block, CAPACITY_AT) ?? 0];
    return { kind: "chunk.report-is", release, capacityBytes };
  }
  const told = block.subarray(DIGESTS_AT);
  const digests = told.length === 0 ? null : digestsRecord.decode(told).digests;
  return { kind: "chunk.declared-are", digests };
}

export const readsChunkZero = (body: WireRequest): boolean =>
  body.kind === "chunk.read" && body.id === CHUNK_ZERO;

/** Answers a read of chunk 0. `call` asks this node's own service. */
export function* answerChunkZero(body: WireRequest, call: Call): Task<Answer> {
  const report = yield* call({ kind: "chunk.report" });
  if (report.kind !== "chunk.report-is") return report;
  const parts = [Uint8Array.of(0, report.release), u64be(report.capacityBytes)];
  if (body.kind === "chunk.read" && body.index === DECLARED_INDEX) {
    const declared = yield* call({ kind: "chunk.declared" });
    if (declared.kind !== "chunk.declared-are") return declared;
    if (declared.digests !== null) parts.push(digestsRecord.encode({ digests: declared.digests }));
  }
  return { kind: "chunk.block", block: concatBytes(...parts) };
}
