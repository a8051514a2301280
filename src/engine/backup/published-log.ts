/**
 * A published copy of the log, from which a restore takes the entries after its backup
 * (docs/design/backup.md). The copy is not trusted. The log's key must have signed its checkpoint,
 * and every file that is read is proven against that checkpoint.
 */
import { equalBytes } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import type { Hash } from "../base/ids.ts";
import { ProvenTiles } from "../client/log/proven-tiles.ts";
import type { Checkpoint } from "../log/format/checkpoint.ts";
import { verifyCheckpoint } from "../log/format/log-key.ts";
import { noteText, type Vkey } from "../log/format/note.ts";
import { TILE_WIDTH } from "../log/format/tile.ts";
import type { LogSource } from "../log/format/verify.ts";

export type PublishedLog = {
  /** The signed checkpoint up to which the copy is used. */
  readonly head: Checkpoint;
  /** The text of the checkpoint that the copy had when it was opened. */
  readonly note: string;
  bundle(n: number): Promise<Uint8Array>;
  /** Throws LOG_HEAD_FORK if `other` conflicts with the copy. A larger checkpoint cannot be compared, and passes. */
  mustAgreeWith(other: Checkpoint | null, otherName: string): Promise<void>;
  /**
   * Extends the copy to the checkpoint `later` if it has all the files for it, and otherwise returns it
   * unchanged. An interrupted publisher leaves such files, since it writes its checkpoint last.
   */
  extendedTo(later: Checkpoint | null): Promise<PublishedLog>;
  /** Whether the copy has a larger checkpoint by now. False if it no longer answers. */
  hasGrown(): Promise<boolean>;
};

export function mustHaveRoot(checkpoint: Checkpoint, root: Hash, otherName: string): void {
  if (equalBytes(checkpoint.root, root)) return;
  throw new EngineError(
    "LOG_HEAD_FORK",
    `the published copy is of another history than ${otherName}: at size ${checkpoint.size}, their roots are ${root.toHex()} and ${checkpoint.root.toHex()}`,
  );
}

/** Opens a published copy. Throws unless it has a checkpoint of this log and the tiles of its right edge. */
export async function openPublishedLog(source: LogSource, vkey: Vkey): Promise<PublishedLog> {
  const readHead = async (): Promise<Pick<PublishedLog, "head" | "note">> => {
    const bytes = await source.read("checkpoint");
    if (bytes === null) throw new EngineError("NOT_FOUND", "it has no file named checkpoint");
    return { head: verifyCheckpoint(bytes, vkey), note: noteText(bytes) };
  };
  const { head: own, note } = await readHead().catch(blameCopy);
  const copyOf = (tiles: ProvenTiles, { head } = tiles): PublishedLog => ({
    head,
    note,
    bundle: (n) => tiles.file("entries", n).catch(blameCopy),
    async mustAgreeWith(other, otherName) {
      if (other === null || other.size > head.size) return;
      const root = await tiles.compute((reader) => reader.rootAt(other.size)).catch(blameCopy);
      mustHaveRoot(other, root, otherName);
    },
    async extendedTo(later) {
      if (later === null || later.size <= head.size) return this;
      try {
        const longer = copyOf(await ProvenTiles.open(source, later));
        await longer.mustAgreeWith(head, "its own checkpoint");
        for (let n = Math.floor(head.size / TILE_WIDTH); n * TILE_WIDTH < later.size; n++)
          await longer.bundle(n);
        return longer;
      } catch (error) {
        // Missing or damaged files mean that the copy cannot be extended. A server's failure is
        // rethrown.
        if (error instanceof EngineError && !error.row.retryable) return this;
        throw error;
      }
    },
    hasGrown: () =>
      readHead().then(
        (newest) => newest.head.size > head.size,
        () => false,
      ),
  });
  return copyOf(await ProvenTiles.open(source, own).catch(blameCopy));
}

function blameCopy(cause: unknown): never {
  if (!(cause instanceof EngineError)) throw cause;
  throw new EngineError(cause.code, `the published copy: ${cause.message}`, { cause });
}
