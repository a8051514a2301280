/** Which receipt keys the log vouches for, as members come and go and the primary changes. */
import { expect, test } from "bun:test";
import { fromUtf8 } from "../../src/engine/base/bytes.ts";
import { publicKeyOf } from "../../src/engine/base/ed25519.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { type Task, toPromise } from "../../src/engine/host/task.ts";
import { signNote, vkeyOf } from "../../src/engine/log/format/note.ts";
import {
  openReceiptKeys,
  RECEIPT_KEYS_MAX,
  signReceiptKeys,
} from "../../src/engine/log/format/receipt-keys.ts";
import { ReceiptKeyList } from "../../src/engine/operations/log/receipt-key-list.ts";
import { headOf, LOG_KEY } from "../log/format/log-files.ts";
import { seedOf } from "../log/format/note-vectors.ts";

const { origin, vkey } = LOG_KEY;
const seed = seedOf(4);
const publicKey = (n: number): Uint8Array => publicKeyOf(seedOf(n));
const keyOf = (name: string, n: number): string =>
  vkeyOf(`${origin}/receipt/${name}`, 1, publicKey(n));

// biome-ignore lint/correctness/useYield: a task that has nothing to wait for
function* atOnce<T>(work: () => T): Task<T> {
  return work();
}

class Members {
  primary = "a";
  epoch = 1;
  receiptKeys: Record<string, Uint8Array> = { a: publicKey(10), b: publicKey(11) };
  /** If set, this stands for the primary's answer. */
  answer: string | null = null;
  writeCount = 0;
  readonly files = new Map<string, string>();
  readonly lists: Record<string, ReceiptKeyList> = { a: this.start("a"), b: this.start("b") };

  start(name: string): ReceiptKeyList {
    return new ReceiptKeyList({
      config: () => ({
        ...{ origin, epoch: this.epoch, receiptKeys: this.receiptKeys, self: nodeId(name) },
        logPublicKey: vkey.publicKey,
        logSeed: name === this.primary ? seed : null,
      }),
      load: () => atOnce(() => this.files.get(name) ?? null),
      store: (note) =>
        atOnce(() => {
          this.files.set(name, note);
          this.writeCount++;
        }),
      askPrimary: (offered) =>
        this.answer === null
          ? this.lists[this.primary]!.vouch(offered)
          : atOnce(() => this.answer!),
    });
  }

  async settle(): Promise<void> {
    for (const list of Object.values(this.lists))
      if (!list.isCurrent) await toPromise(list.refresh());
  }

  keysOn(name: string): string[] {
    return openReceiptKeys(this.files.get(name) ?? "", vkey).sort();
  }
}

test("a replaced member's key stays listed, also when the primary loses its directory", async () => {
  const members = new Members();
  await members.settle();
  members.receiptKeys = { a: publicKey(12), b: publicKey(11) };
  members.files.delete("a");
  members.lists["a"] = members.start("a");
  await members.settle();
  const all = [keyOf("a", 10), keyOf("a", 12), keyOf("b", 11)].sort();
  expect([members.keysOn("a"), members.keysOn("b")]).toEqual([all, all]);
});

test("a new primary learns the keys that only the old one had listed", async () => {
  const members = new Members();
  members.files.set("a", signReceiptKeys({ origin, seed }, [], [keyOf("gone", 13)]));
  await members.settle();
  members.files.delete("b");
  Object.assign(members, { primary: "b", epoch: 2 });
  await members.settle();
  expect(members.keysOn("b")).toContain(keyOf("gone", 13));
});

test("a restart with the same members writes nothing", async () => {
  const members = new Members();
  await members.settle();
  for (const name of ["a", "b"]) members.lists[name] = members.start(name);
  await members.settle();
  expect([members.writeCount, members.lists["b"]?.isCurrent]).toEqual([2, true]);
});

test("a list that the log did not sign adds no key and replaces no file", async () => {
  const members = new Members();
  const forged = signReceiptKeys({ origin, seed: seedOf(9) }, [], [keyOf("x", 13)]);
  members.files.set("a", "damaged");
  members.files.set("b", forged);
  await members.settle();
  const own = [keyOf("a", 10), keyOf("b", 11)];
  expect(members.keysOn("a")).toEqual(own);
  Object.assign(members, { answer: forged, epoch: 2 });
  await members.settle();
  expect([members.keysOn("b"), members.lists["b"]?.isCurrent]).toEqual([own, false]);
  await expect(toPromise(members.lists["b"]!.vouch(null))).rejects.toMatchObject({
    code: "NOT_READY",
  });
});

test("a full list drops the oldest retired key, and fits into a note with the longest names", () => {
  const log = { ...vkey, name: "o".repeat(200) };
  const keys = Array.from({ length: RECEIPT_KEYS_MAX + 1 }, (_, n) =>
    vkeyOf(`${log.name}/receipt/${String(n).padStart(32, "n")}`, 1, vkey.publicKey),
  );
  const note = signReceiptKeys({ origin: log.name, seed }, keys, keys.slice(0, 1));
  expect(openReceiptKeys(note, log)).toEqual([...keys.slice(2), keys[0]!]);
});

test("no other note of the log passes for a list, and no other type of key for a log's or a node's", () => {
  const signed = (body: string): string => signNote(body, { name: origin, type: 1, seed });
  expect(() => openReceiptKeys(fromUtf8(headOf(1)), vkey)).toThrow("first line");
  const list = signed(`${origin}/receipt-keys\n${vkeyOf("w", 4, vkey.publicKey)}\n`);
  expect(() => openReceiptKeys(list, vkey)).toThrow("is not of type 1");
  expect(() => openReceiptKeys(list, { ...vkey, type: 4 })).toThrow("type 4");
});
