/** Histories of one log that share their first entries, and the requests that offer them to a witness. */
import { fromUtf8, joinBytes, utf8 } from "../../../src/engine/base/bytes.ts";
import { signCheckpoint } from "../../../src/engine/log/format/checkpoint.ts";
import { vkeyOf } from "../../../src/engine/log/format/note.ts";
import { addCheckpointBody } from "../../../src/engine/log/format/witness.ts";
import { naiveLeaf, naiveProof, naiveRoot } from "../format/naive.ts";
import { keyOf, seedOf } from "../format/note-vectors.ts";

export const ORIGIN = "example.org/log";
export const LOG = keyOf(ORIGIN, 1, 1);
export const LOG_VKEY = vkeyOf(ORIGIN, 1, LOG.publicKey);

export class History {
  private readonly name: string;
  private readonly sharedCount: number;
  private readonly leaves: Uint8Array[] = [];
  private readonly notes = new Map<number, string>();

  constructor(name: string, sharedCount = 0) {
    this.name = name;
    this.sharedCount = sharedCount;
  }

  note(size: number): string {
    const sign = (): Uint8Array =>
      signCheckpoint({ origin: ORIGIN, size, root: naiveRoot(this.upTo(size)) }, seedOf(1));
    if (!this.notes.has(size)) this.notes.set(size, fromUtf8(sign()));
    return this.notes.get(size)!;
  }

  path(oldSize: number, size: number): Uint8Array {
    return joinBytes(oldSize === 0 || oldSize >= size ? [] : naiveProof(oldSize, this.upTo(size)));
  }

  request(oldSize: number, size: number): Uint8Array {
    return addCheckpointBody(oldSize, this.path(oldSize, size), this.note(size));
  }

  private upTo(size: number): Uint8Array[] {
    for (let at = this.leaves.length; at < size; at++)
      this.leaves.push(naiveLeaf(utf8(`${at < this.sharedCount ? "" : this.name} ${at}`)));
    return this.leaves.slice(0, size);
  }
}
