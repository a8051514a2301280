/** Where the restore of a backup without the log's key gets one. */
import { expect, test } from "bun:test";
import { vkeyIn } from "../../src/engine/backup/log.ts";
import { type KeySources, withSigningKey } from "../../src/engine/backup/log-key.ts";
import { RepositoryKeys } from "../../src/engine/backup/repository/keys.ts";
import type { Manifest } from "../../src/engine/backup/repository/manifest.ts";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import { publicKeyOf } from "../../src/engine/base/ed25519.ts";
import { type Checkpoint, signCheckpoint } from "../../src/engine/log/format/checkpoint.ts";
import { verifyCheckpoint } from "../../src/engine/log/format/log-key.ts";

const raw = new Uint8Array(32).fill(7);
const [seed, wrong] = [raw.toHex(), "08".repeat(32)];
const head = {
  origin: "example.org/log",
  size: 3,
  root: new Uint8Array(32),
} as unknown as Checkpoint;
const log = {
  origin: head.origin,
  key: publicKeyOf(raw).toHex(),
  checkpoint: fromUtf8(signCheckpoint(head, raw)),
  size: 3,
  list: [],
};
const manifestWith = (seed?: string) =>
  ({ time: "then", log: { ...log, seed } }) as unknown as Manifest;
const restored = (sources: Partial<KeySources>, master = 0) =>
  withSigningKey(
    {
      number: 1,
      manifest: manifestWith(),
      keys: new RepositoryKeys(new Uint8Array(32).fill(master)),
    },
    { given: undefined, newest: null, allowsNew: false, ...sources },
  );

test("the key comes from a file or a later backup, and must be the log's", () => {
  expect(restored({ given: seed })).toEqual({ ...log, seed });
  expect(restored({ newest: manifestWith(seed), allowsNew: true })).toEqual({ ...log, seed });
  expect(() => restored({ given: wrong, allowsNew: true })).toThrow("is not the key");
  expect(() => restored({ newest: manifestWith(wrong) })).toThrow("--log-key FILE");
});

test("a new key signs the same tree, and depends on the repository's secret", () => {
  const renewed = restored({ allowsNew: true });
  expect(verifyCheckpoint(utf8(renewed.checkpoint!), vkeyIn(renewed))).toEqual(head);
  expect(restored({ allowsNew: true })).toEqual(renewed);
  expect(new Set([log.key, renewed.key, restored({ allowsNew: true }, 1).key]).size).toBe(3);
});
