/** Which data of objects a backup takes from the previous one, and what a full backup finds. */
import { expect, test } from "bun:test";
import { ChunkList } from "../../src/engine/backup/chunk-list.ts";
import { saveChunks } from "../../src/engine/backup/chunks.ts";
import { pieceFinder, readPieces } from "../../src/engine/backup/pieces.ts";
import { FullBackupCheck } from "../../src/engine/backup/recheck.ts";
import { BlobStore } from "../../src/engine/backup/repository/blobs.ts";
import { RepositoryKeys } from "../../src/engine/backup/repository/keys.ts";
import { readBlobList, writeBlobList } from "../../src/engine/backup/repository/lists.ts";
import type { Manifest } from "../../src/engine/backup/repository/manifest.ts";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import { PartList } from "../../src/engine/s3/metadata/manifest.ts";
import type { Encryption } from "../../src/engine/s3/metadata/schema.ts";
import { Master, PLAIN } from "../s3/master.ts";
import { MemoryTarget } from "./memory-target.ts";

const keys = new RepositoryKeys(new Uint8Array(32));
const keyOf = (byte: number): Encryption => ({
  isCustomer: false,
  sealedKey: new Uint8Array(60).fill(byte),
});

/** Every history gives out the same chunk IDs and stamps, as a cluster does that was put back. */
class History {
  readonly master = new Master();
  readonly stored = new Map<string, string>();

  /** Encrypted data differs from the text that its ETag is of. */
  private chunkOf(text: string, encryption: Encryption | null) {
    const data = `${encryption?.sealedKey[0]?.toString().repeat(28) ?? ""}${text}`;
    const chunk = this.master.newChunk(data.length);
    this.stored.set(chunk.id, data);
    return { chunk, etag: Bun.MD5.hash(text, "hex") };
  }

  put(key: string, text: string, encryption: Encryption | null = null): this {
    this.master.upgrade();
    expect(this.master.put(key, { ...this.chunkOf(text, encryption), encryption }).error).toBe("");
    return this;
  }

  upload(text: string, encryption: Encryption | null, completes: boolean): this {
    const { master } = this;
    master.upgrade();
    const upload = master.run({ kind: "begin", ...PLAIN, key: "k", encryption }).stamp;
    const { chunk, etag } = this.chunkOf(text, encryption);
    const named = { ...PLAIN, key: "k", upload };
    expect(master.run({ kind: "part", ...named, number: 1, chunk, etag }).error).toBe("");
    const part = { number: 1, size: text.length, etag, checksum: null, chunk: chunk.id };
    if (completes)
      expect(master.run({ kind: "complete", ...named, parts: PartList.of([part]) }).error).toBe("");
    return this;
  }

  chunks(): ChunkList {
    const chunks = new ChunkList();
    for (const { key, value } of this.master.storedRows()) chunks.addRow(key, value);
    return chunks;
  }
}

class Backups {
  readonly target = new MemoryTarget();
  previous: Pick<Manifest, "objects" | "cluster"> | null = null;

  /** Returns what it read from the cluster, and what the new backup restores. */
  async take(history: History, recheck: FullBackupCheck | null = null) {
    const blobs = await BlobStore.open(this.target, keys);
    const read: string[] = [];
    const lists = await saveChunks(history.chunks(), {
      blobs,
      keys,
      previous: this.previous,
      recheck,
      advance() {},
      async read(spans) {
        const texts = spans.map(({ id, from, to }) => history.stored.get(id)!.slice(from, to));
        read.push(...texts);
        return utf8(texts.join(""));
      },
    });
    await blobs.flush();
    this.previous = { cluster: "c", objects: { buckets: 1, count: 0, bytes: 0, ...lists } };
    const piecesOf = pieceFinder(blobs, this.previous);
    const restored: string[] = [];
    for (const chunk of history.chunks()) {
      const pieces = await Array.fromAsync(readPieces(blobs, await piecesOf(chunk)));
      restored.push(pieces.map(({ data }) => fromUtf8(data)).join(""));
    }
    return { read, restored };
  }
}

const WRITES: Record<string, (text: string, encryption: Encryption | null) => History> = {
  "an object": (text, encryption) => new History().put("k", text, encryption),
  "an older version": (text, encryption) => {
    const history = new History();
    history.master.setVersioning("Enabled");
    history.put("k", text, encryption).master.delete("k");
    return history;
  },
  "a multipart object": (text, encryption) => new History().upload(text, encryption, true),
  "an open upload": (text, encryption) => new History().upload(text, encryption, false),
};

for (const [what, write] of Object.entries(WRITES))
  test(`a chunk ID that is given out again does not stand for the old bytes of ${what}`, async () => {
    const backups = new Backups();
    await backups.take(write("old", null));
    expect(await backups.take(write("old", null))).toEqual({ read: [], restored: ["old"] });
    expect((await backups.take(write("new", null))).restored).toEqual(["new"]);
    await backups.take(write("same", keyOf(1)));
    expect((await backups.take(write("same", keyOf(2)))).restored).toEqual([
      `${"2".repeat(28)}same`,
    ]);
  });

test("a chunk that no row vouches for is read every time", async () => {
  const backups = new Backups();
  const key = "k".repeat(1_000);
  await backups.take(new History().put(key, "old"));
  expect((await backups.take(new History().put(key, "new"))).restored).toEqual(["new"]);
});

test("only new chunks are read, wherever others were deleted and however large they are", async () => {
  const backups = new Backups();
  const large = "abc".repeat(800_000);
  const history = new History().put("a", "one").put("b", large).put("c", "three").put("d", "four");
  await backups.take(history);
  for (const key of ["a", "c"]) history.master.delete(key);
  const { read, restored } = await backups.take(history.put("e", "five"));
  expect(read).toEqual(["five"]);
  expect(Bun.deepEquals(restored, [large, "four", "five"])).toBe(true);
});

test("after format 1, a full backup keeps the pieces that are right and reports the others", async () => {
  const backups = new Backups();
  const history = new History().put("a", "right").put("b", "newer");
  const blobs = await BlobStore.open(backups.target, keys);
  const ids = [...history.stored.keys()].map((id) => keys.idOfName(`chunk c ${id} 5 0`));
  await blobs.put(ids[0]!, utf8("right"));
  await blobs.put(ids[1]!, utf8("older"));
  const objects = { buckets: 1, count: 2, bytes: 10, list: await writeBlobList(blobs, ids) };
  await blobs.flush();
  backups.previous = { cluster: "c", objects };
  const recheck = new FullBackupCheck();
  expect((await backups.take(history, recheck)).restored).toEqual(["right", "newer"]);
  expect(recheck.warning()).toContain("other bytes than the cluster for 1 piece (chunk ");
  const saved = readBlobList(
    await BlobStore.open(backups.target, keys),
    backups.previous.objects.list,
  );
  expect(await Array.fromAsync(saved)).toEqual([ids[0]!, keys.idOf(utf8("newer"))]);
  expect((await backups.take(history)).read).toEqual([]);
});

test("a full backup finds bytes that changed although their rows did not", async () => {
  const backups = new Backups();
  const history = new History().put("a", "one").put("b", "two");
  await backups.take(history);
  history.stored.set([...history.stored.keys()][1]!, "TWO");
  const recheck = new FullBackupCheck();
  const both = ["one", "TWO"];
  expect(await backups.take(history, recheck)).toEqual({ read: both, restored: both });
  expect(recheck.wrongCount).toBe(1);
});

test("chunks are read again when the previous backup's packs are gone", async () => {
  const backups = new Backups();
  const history = new History().put("a", "one");
  await backups.take(history);
  for (const path of backups.target.paths("packs/")) await backups.target.remove(path);
  expect(await backups.take(history)).toEqual({ read: ["one"], restored: ["one"] });
});
