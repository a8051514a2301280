/**
 * The cluster secret of a simulated node. Its file is an entry of a map, which outlives the daemon.
 */

import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { sha256 } from "../../base/sha256.ts";
import { sleep } from "../../host/host.ts";
import { ClusterSecret } from "../../operations/cluster-secret.ts";
import { KEY_BYTES } from "../../s3/protocol/cipher.ts";
import { publicKeysOf } from "../../wire/identity.ts";
import type { SimS3Host } from "../s3/node.ts";

/** How long the replacement of the file takes, so that a crash can come first. */
const REPLACE_MS = 5;

const seedOf = (id: NodeId): Uint8Array => sha256(utf8(`the identity of ${id}`));

/** `run` names this run of the daemon, so that its random bytes are its own and the same in every replay. */
export function simulatedSecret(
  host: SimS3Host,
  files: Map<NodeId, Uint8Array>,
  run: string,
): ClusterSecret {
  const { self } = host;
  let drawCount = 0;
  const random = (length: number): Uint8Array =>
    sha256(utf8(`${self} ${run} ${drawCount++}`)).subarray(0, length);
  const secret = new ClusterSecret({
    self,
    seed: seedOf(self),
    isNeeded: true,
    random,
    members: () => host.members().map((name) => ({ name, key: publicKeysOf(seedOf(name)).key })),
    table: () => host.table,
    file: {
      read: () => files.get(self) ?? null,
      ensure: (given) => files.getOrInsertComputed(self, () => given ?? random(KEY_BYTES)),
      *replace(next) {
        yield* sleep(host, REPLACE_MS, "secret");
        files.set(self, next);
      },
    },
  });
  secret.load();
  host.answerSecret = (create) => secret.answer(create);
  return secret;
}
