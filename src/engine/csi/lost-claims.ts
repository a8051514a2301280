/**
 * Finds the volumes that a Kubernetes no longer knows, as after a rollback of its keys. That works for the
 * Kubernetes whose etcd this cluster is. Its objects hold names and UIDs as plain text in every encoding.
 */
import { lenientText, utf8 } from "../base/bytes.ts";
import type { Task } from "../host/task.ts";
import { expectKind } from "../kv/api/routes.ts";
import type { NodeParts } from "../operations/deps.ts";
import { claimStatus } from "../volume/assignment/rules.ts";
import type { AnswerOf } from "../wire/messages.ts";
import { originOf } from "./ownership.ts";

const SYSTEM_NAMESPACE = "/registry/namespaces/kube-system";
const PERSISTENT_VOLUMES = "/registry/persistentvolumes/";
const CLAIMS = "/registry/persistentvolumeclaims/";
const FRESHNESS = { local: true, minVersion: 0 };

export function* volumesWithLostClaims({ ask }: Pick<NodeParts, "ask">): Task<string[]> {
  function* objectAt(key: string): Task<string | null> {
    const answer = yield* ask({ kind: "kv.read", key: utf8(key), ...FRESHNESS });
    const { value } = expectKind(answer, "kv.value");
    return value && lenientText(value);
  }
  const system = yield* objectAt(SYSTEM_NAMESPACE);
  if (system === null) return [];
  const { maps } = expectKind(
    yield* ask({ kind: "volume.list", local: true, stored: [] }),
    "volume.maps",
  );
  let lost: string[] = [];
  for (const map of maps) {
    const [{ name }, status] = [map, claimStatus(map)];
    const { site } = originOf(status);
    if (site === null || !system.includes(site)) continue;
    if ((yield* objectAt(PERSISTENT_VOLUMES + name)) !== null) continue;
    // A new volume has its claim's UID in its name, and is about to get its PersistentVolume.
    const claim = yield* objectAt(CLAIMS + (status.claim ?? ""));
    if (!claim?.includes(name.replace(/^pvc-/, ""))) lost.push(name);
  }
  // An operator may have given a PersistentVolume any name.
  const scan = {
    kind: "kv.scan",
    prefix: utf8(PERSISTENT_VOLUMES),
    limit: 0,
    ...FRESHNESS,
  } as const;
  for (let after: Uint8Array | null = null; lost.length > 0;) {
    const { rows, more }: AnswerOf<"kv.rows"> = expectKind(
      yield* ask({ ...scan, after }),
      "kv.rows",
    );
    const page = rows.map(({ value }) => lenientText(value)).join();
    lost = lost.filter((name) => !page.includes(name));
    if (!more) break;
    after = rows.at(-1)?.key ?? null;
  }
  return lost;
}
