/**
 * The answer to NBD's block status: one chunk for each meta context that the client has chosen.
 */
import { concatBytes, writeU32be } from "../../base/bytes.ts";
import { BLOCK_BYTES, HOLE, ZERO } from "../../wire/volume-messages.ts";
import type { Disk } from "../disk.ts";
import type { BlockRange, Extent } from "../runs.ts";
import { firstExtent } from "./first-extent.ts";
import type { NegotiatedOptions } from "./handshake.ts";
import { ALLOCATION, CHUNK, CHUNK_HEAD_BYTES, COMMAND_FLAG, putChunk } from "./protocol.ts";
import type { NbdRequest } from "./request.ts";

/** Fetches the changed-block status for an NBD meta context: kind 1 for changed blocks, and 0 for the others. */
export type FetchChanges = (context: string, ...rest: Parameters<Disk["extents"]>) => void;
type Sources = {
  readonly terms: NegotiatedOptions;
  readonly disk: Disk;
  readonly changes: FetchChanges | undefined;
};
type MetaContext = Pick<Disk, "extents"> & { readonly id: number; flagsOf(kind: number): number };

const allocationOf = (kind: number): number =>
  kind === HOLE ? ALLOCATION.hole | ALLOCATION.zero : kind === ZERO ? ALLOCATION.zero : 0;

/** Builds the reply to an NBD block status request. Calls back with it, or with null on an error. */
export function blockStatus(
  request: NbdRequest,
  range: BlockRange,
  { terms, disk, changes }: Sources,
  done: (reply: Uint8Array | null) => void,
): void {
  const contexts: MetaContext[] = (terms.changeContexts ?? []).map((name, at) => ({
    id: ALLOCATION.id + 1 + at,
    extents: (request, answer) => (changes ? changes(name, request, answer) : answer(null)),
    flagsOf: (kind) => kind,
  }));
  if (terms.hasContext)
    contexts.unshift({
      id: ALLOCATION.id,
      extents: disk.extents.bind(disk),
      flagsOf: allocationOf,
    });
  const chunks: Uint8Array[] = [];
  const askNext = (): void => {
    const context = contexts[chunks.length] as MetaContext;
    const isLast = chunks.length === contexts.length - 1;
    const take = (extents: readonly Extent[] | null): void => {
      if (extents !== null) chunks.push(chunkOf(request, context, extents, isLast));
      if (extents === null) done(null);
      else if (isLast) done(concatBytes(...chunks));
      else askNext();
    };
    if ((request.flags & COMMAND_FLAG.reqOne) === 0) context.extents(range, take);
    else firstExtent(context, range, take);
  };
  askNext();
}

function chunkOf(
  request: NbdRequest,
  { id, flagsOf }: MetaContext,
  extents: readonly Extent[],
  isLast: boolean,
): Uint8Array {
  const chunk = new Uint8Array(CHUNK_HEAD_BYTES + 4 + 8 * extents.length);
  putChunk(chunk, 0, request, CHUNK.blockStatus, chunk.length - CHUNK_HEAD_BYTES, isLast);
  writeU32be(chunk, CHUNK_HEAD_BYTES, id);
  let left = request.length;
  for (const [at, { kind, count }] of extents.entries()) {
    const head = at === 0 ? request.offset % BLOCK_BYTES : 0;
    const length = Math.min(left, count * BLOCK_BYTES - head);
    left -= length;
    writeU32be(chunk, CHUNK_HEAD_BYTES + 4 + 8 * at, length);
    writeU32be(chunk, CHUNK_HEAD_BYTES + 8 + 8 * at, flagsOf(kind));
  }
  return chunk;
}
