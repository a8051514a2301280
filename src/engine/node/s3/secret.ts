/**
 * Gives the cluster secret of `operations` a real node's file and clock.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { ensureSecret, readSecret, replaceSecret } from "../../config/cluster-secret.ts";
import type { NodeConfig } from "../../config/config.ts";
import { futureOf, toPromise } from "../../host/task.ts";
import { ClusterSecret, SECRET_CHECK_MS } from "../../operations/cluster-secret.ts";
import { attempt } from "../../operations/tasks.ts";
import { afterRest } from "../../os/beat.ts";
import { random } from "../../os/random.ts";
import type { S3Node } from "../../s3/service/node.ts";

export const clusterSecretOf = (
  node: NodeConfig,
  table: () => S3Node | null,
  logLine: (text: string) => void,
): ClusterSecret =>
  new ClusterSecret({
    self: node.self.name,
    seed: node.seed,
    isNeeded: node.listen.s3 !== null || node.tls?.auto != null,
    random,
    members: () => node.members,
    table,
    file: {
      read: () => readSecret(node.dir),
      ensure: (secret) => ensureSecret(node.dir, secret),
      *replace(secret, older) {
        const aside = yield* futureOf(replaceSecret(node.dir, secret, older));
        if (aside !== null) logLine(`cluster.secret was not this cluster's, and is now ${aside}`);
      },
    },
  });

/** Keeps the node's secret current for as long as its S3 service is open. */
export async function followSecret(
  secret: ClusterSecret,
  open: () => S3Node | null,
): Promise<void> {
  for (let table = open(); table !== null; table = open()) {
    await toPromise(attempt(secret.follow(table)));
    await sleep(SECRET_CHECK_MS, undefined, { ref: false });
    await new Promise<void>(afterRest);
  }
}
