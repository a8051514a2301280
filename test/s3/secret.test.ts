/**
 * The row of the cluster secret, and the commands that change it. `fixtures/formats/s3-v3-secret` is
 * that row after one rotation. Its keys protect nothing.
 */
import { expect, test } from "bun:test";
import fixture from "../../fixtures/formats/s3-v3-secret/row.json";
import { futureOf, toPromise } from "../../src/engine/host/task.ts";
import { reseal } from "../../src/engine/s3/api/data/reseal.ts";
import {
  decryptOwnSecret,
  keyringFor,
  secretRowOf,
} from "../../src/engine/s3/api/data/secret-row.ts";
import type { S3Deps } from "../../src/engine/s3/chunks/deps.ts";
import type { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import { objectRow, rowKeys, secretRow } from "../../src/engine/s3/metadata/schema.ts";
import { DATA_KEY_CONTEXT, Keyring } from "../../src/engine/s3/policy/keys.ts";
import { seal } from "../../src/engine/s3/protocol/cipher.ts";
import type { WireRequest } from "../../src/engine/wire/messages.ts";
import { randomBytes } from "./cluster.ts";
import { inBucket, Master, MEMBERS } from "./master.ts";

const old = new Keyring(randomBytes(32));
const next = new Keyring(randomBytes(32), [old.secret]);

test("a member's identity opens the stored row, and the old secret does not", () => {
  const row = secretRow.decode(Uint8Array.fromHex(fixture.row));
  const oldSecret = Uint8Array.fromHex(fixture.oldSecret);
  const secret = decryptOwnSecret(row, MEMBERS[0]!, Uint8Array.fromHex(fixture.identity));
  const keyring = keyringFor(row, [oldSecret, secret]);
  expect([keyring?.root.accessKey, keyring?.older]).toEqual([fixture.rootKey, [oldSecret]]);
  expect(keyringFor(row, [oldSecret, decryptOwnSecret(row, MEMBERS[0]!, oldSecret)])).toBeNull();
});

test("a secret is set only in place of the current one", () => {
  const master = new Master();
  const set = (keyring: Keyring, replaces: string | null): string => {
    const row = secretRowOf(keyring, [], randomBytes);
    return master.run({ kind: "set-secret", replaces, ...row, oldRoot: null }).error;
  };
  master.upgrade();
  expect([set(old, null), set(next, null), set(next, old.id), set(old, old.id)]).toEqual([
    "",
    "PreconditionFailed",
    "",
    "PreconditionFailed",
  ]);
});

test("resealing shuts the old secret out, and leaves an object alone that is replaced meanwhile", async () => {
  const master = new Master();
  master.upgrade();
  const put = (name: string, sealingKey: Uint8Array): Uint8Array => {
    const dataKey = randomBytes(32);
    const sealedKey = seal(sealingKey, DATA_KEY_CONTEXT, dataKey, randomBytes);
    master.put(name, { encryption: { isCustomer: false, sealedKey } });
    return dataKey;
  };
  const opened = (name: string, keyring: Keyring): Uint8Array | null => {
    const row = master.rows.get(rowKeys.current(inBucket.bucketId, name), objectRow);
    return keyring.open("data", DATA_KEY_CONTEXT, row!.encryption!.sealedKey);
  };
  const kept = put("kept", old.sealingKey("data"));
  let replaced = put("replaced", old.sealingKey("data"));
  const deps = {
    read: (work: (rows: S3Rows) => unknown) => work(master.rows),
    timeMs: () => 0,
    monotonicMs: () => 0,
    ask(body: WireRequest) {
      if (body.kind === "table.read") return futureOf(Promise.resolve({ kind: "table.version" }));
      replaced = put("replaced", next.sealingKey("data"));
      return futureOf(Promise.resolve(master.ask(body)));
    },
  } as unknown as S3Deps;
  const table = { deps, clock: { presentMs: () => futureOf(Promise.resolve(0)) } };
  await toPromise(reseal(table, () => next, randomBytes, { keys: 0, objects: 0 }));
  expect(opened("kept", old)).toBeNull();
  expect(opened("kept", new Keyring(next.secret))?.toHex()).toBe(kept.toHex());
  expect(opened("replaced", next)?.toHex()).toBe(replaced.toHex());
});
