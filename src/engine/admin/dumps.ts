/**
 * Full scans of the store, which run in a worker thread (docs/design/lanes.md): the rows for a backup
 * (docs/design/backup.md), and the digest of them all.
 */
import { concatBytes, utf8, writeU32be } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { errorLine, jsonLine } from "../kv/api/line.ts";
import { KV_ROWS, kvBackupRows } from "../kv/current-rows.ts";
import type { LargeRead, LargeReads } from "../paxos/services/large-read.ts";
import { encodeBatch } from "../store/batch.ts";
import { digestInSteps } from "../store/diff.ts";
import { replicatedKeys } from "../store/keys.ts";
import { RowBlock } from "../store/row-block.ts";
import { scanStep } from "../store/steps.ts";
import { versionRangeOf } from "../store/versions.ts";
import type { ResponseLineOf } from "./table.ts";

const SCANS_PER_LINE = 64;
const NOTHING = new Uint8Array(0);

function frame(bytes: Uint8Array): Uint8Array {
  const framed = concatBytes(new Uint8Array(4), bytes);
  writeU32be(framed, 0, bytes.length);
  return framed;
}

const rowsRead: LargeRead<number, void> = {
  name: "dump.rows",
  spansOf: null,
  *run({ stored }, wanted) {
    const version = versionRangeOf(stored).last;
    if (version < wanted)
      throw new EngineError("NOT_READY", `version ${wanted} is decided, but ${version} is stored`);
    const block = new RowBlock();
    function* asStored(start: Uint8Array, to?: Uint8Array): Generator<Uint8Array> {
      for (let from: Uint8Array | null = start; from !== null;) {
        from = scanStep(stored, block, { from, to }, () => {});
        yield frame(block.encode());
      }
    }
    yield* asStored(NOTHING, KV_ROWS.from);
    for (const rows of kvBackupRows(stored)) yield frame(encodeBatch(rows, null));
    yield* asStored(KV_ROWS.end, replicatedKeys.version(0));
    yield* asStored(replicatedKeys.version(Number.MAX_SAFE_INTEGER));
    yield frame(utf8(JSON.stringify({ version })));
  },
};

const digestLine: (line: ResponseLineOf<"GET /store/digest">) => Uint8Array = jsonLine;

const digestRead: LargeRead<null, void> = {
  name: "dump.digest",
  spansOf: null,
  *run({ stored }) {
    const { first, last } = versionRangeOf(stored);
    yield digestLine({ first, last });
    const scans = digestInSteps(stored);
    for (let count = 1; ; count++) {
      const { done, value } = scans.next();
      if (done === true) return yield digestLine({ digest: value.toHex() });
      yield count % SCANS_PER_LINE === 0 ? digestLine({ read: value }) : undefined;
    }
  },
};

export const READS = [rowsRead, digestRead];

/** Passes on the pieces of a stream. An error becomes its last piece. */
async function* piecesOf(
  steps: AsyncIterable<Uint8Array | undefined>,
  pieceOf: (error: EngineError) => Uint8Array,
): AsyncGenerator<Uint8Array> {
  try {
    for await (const part of steps) yield part ?? NOTHING;
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    yield pieceOf(error);
  }
}

/**
 * Streams the store's rows for a backup, without the history of versions and keys. A frame is a length
 * and then a batch of rows. The last frame is JSON instead: the version, or an error, which is
 * NOT_READY if the store has not reached version `wanted`.
 */
export const backupRowFrames = (reads: LargeReads, wanted: number): AsyncGenerator<Uint8Array> =>
  piecesOf(reads(rowsRead, wanted), (error) => frame(errorLine(error)));

/** Streams the stored version range, the progress of the scan, and then the digest. */
export const digestLines = (reads: LargeReads): AsyncGenerator<Uint8Array> =>
  piecesOf(reads(digestRead, null), errorLine);
