/**
 * After a rotation, seals the stored access keys and data keys with the new cluster secret, so that
 * the old one opens nothing in the store. Nothing depends on its finishing: the keyring keeps the
 * older secrets. The root key's service accounts move to the new root key first.
 */

import type { Task } from "../../../host/task.ts";
import { commit, readBarrier, scanPages } from "../../chunks/deps.ts";
import { editIdentities } from "../../identity/edit.ts";
import { resealIssuers } from "../../identity/issuers.ts";
import { keyParts, prefixes } from "../../metadata/schema.ts";
import { SEALED_PREFIXES, sealedKeyIn } from "../../metadata/sealed.ts";
import { DATA_KEY_CONTEXT, type Keyring, type SealPurpose } from "../../policy/keys.ts";
import type { Random } from "../../protocol/cipher.ts";
import type { S3Node } from "../../service/node.ts";

export type ResealReport = { keys: number; objects: number; rootAccounts: string[] };

export function* reseal(
  table: S3Node,
  keyring: () => Keyring,
  random: Random,
  report: ResealReport,
): Task<void> {
  const { deps } = table;
  yield* readBarrier(deps);
  const editor = { table, keyring: keyring(), random };
  report.rootAccounts = yield* editIdentities(editor, "", (directory) => {
    resealIssuers(directory);
    return directory.adoptRootAccounts();
  });
  for (const prefix of SEALED_PREFIXES) {
    const purpose: SealPurpose = prefix === prefixes.accessKey ? "access" : "data";
    yield* scanPages(deps, prefix, function* (page) {
      const current = keyring();
      const items = page.flatMap(({ key, value }) => {
        const was = sealedKeyIn(key, value)?.sealed;
        const context = purpose === "access" ? keyParts.name(key) : DATA_KEY_CONTEXT;
        const now = was && current.resealed(purpose, context, was, random);
        return was && now ? { key, was, now } : [];
      });
      if (items.length > 0) yield* commit(deps, { kind: "reseal", items });
      report[purpose === "access" ? "keys" : "objects"] += items.length;
    });
  }
}
