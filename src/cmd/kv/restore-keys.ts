/**
 * What `backup restore --only kv:PREFIX` and `kv import --from-snapshot` share (docs/backup.md): the
 * plan, the question and the result. It is loaded only when it is used, with the protobuf library.
 */

import { mustHaveRoom } from "../../engine/backup/keys/room.ts";
import {
  isImport,
  type KeysPlan,
  planImport,
  planRollback,
  type SavedKeys,
} from "../../engine/backup/keys/saved-keys.ts";
import {
  importSteps,
  restoreSender,
  rollbackSteps,
  sendKeys,
} from "../../engine/backup/keys/send-keys.ts";
import { openSnapshotFile, readSnapshotKeys } from "../../engine/backup/keys/snapshot-keys.ts";
import type { ReportBytes } from "../../engine/backup/progress.ts";
import { lenientText } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine, pluralized } from "../../engine/base/text.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { type ClientCluster, resolveCluster } from "../../engine/client/cluster.ts";
import { listIn, requestEtcd, revisionOf } from "../../engine/client/etcd.ts";
import { argumentBytes } from "../../engine/client/kv.ts";
import { keyText } from "../../engine/kv/api/line.ts";
import { KV_KEY_BYTES_MAX } from "../../engine/wire/paxos-messages.ts";
import { runInterruptible } from "../backup/options.ts";
import { createBackupProgress } from "../backup/progress.ts";
import type { Context } from "../cli/spec.ts";
import { livePagesOf, prefixBounds } from "./pages.ts";

type KeysContext = Pick<
  Context,
  "cluster" | "timeoutMs" | "answer" | "confirm" | "logLine" | "signal"
>;

type KeysRequest = {
  readonly prefix: string;
  readonly as: string | undefined;
  /** The source's name in sentences, and its fields in the JSON answer. */
  readonly source: string;
  readonly facts: object;
  read(prefix: Uint8Array, advance: ReportBytes): SavedKeys | Promise<SavedKeys>;
};

const AHEAD_NOTICE =
  "The store's revision rises above the source's, so every watcher of the store must list again.";
const KUBERNETES_PREFIX = "/registry/";
const KUBERNETES_ADVICE =
  "Stop kube-controller-manager first, and start it afterwards: it remembers deleted objects, and may delete them again.";

function prefixIn(text: string): Uint8Array {
  const bytes = argumentBytes("the prefix", text);
  if (bytes.length <= KV_KEY_BYTES_MAX) return bytes;
  throw new EngineError(
    "BAD_OPTION",
    `the prefix has ${bytes.length} bytes: at most ${KV_KEY_BYTES_MAX}`,
  );
}

/** An empty prefix is more likely a variable that was not set than an order to replace the whole store. */
const emptyPrefix = (option: string): EngineError =>
  new EngineError(
    "BAD_OPTION",
    `${option} is empty, so this would replace every key of the store`,
    {
      hint: `give a prefix, or leave out ${option}`,
    },
  );

const underText = (prefix: string): string =>
  prefix === "" ? "" : ` under ${JSON.stringify(prefix)}`;

function noteOnLeases(saved: SavedKeys): string {
  const [leased] = saved.entries();
  return leased === undefined ? "" : " that has no lease";
}

function planText(
  plan: KeysPlan,
  { prefix, as = prefix, source }: KeysRequest,
  { keepsRevisions, isAhead }: Readonly<Record<"keepsRevisions" | "isAhead", boolean>>,
): string {
  const lines = (["added", "changed", "deleted"] as const).flatMap((fate) => {
    const { count, examples } = plan[fate];
    const rest = count > examples.length ? [`and ${count - examples.length} more`] : [];
    const names = [...examples.map((key) => escapeLine(keyText(key))), ...rest];
    return [`  ${count} to be ${fate}`, ...names.map((name) => `    ${name}`)];
  });
  const liveKeys = [plan.changed, plan.deleted, plan.unchanged].flatMap(({ examples }) => examples);
  const hasKubernetes = liveKeys.some((key) => lenientText(key).startsWith(KUBERNETES_PREFIX));
  return [
    `This replaces the keys${underText(as)} by those${as === prefix ? "" : underText(prefix)} of ${source}:`,
    ...lines,
    `  ${plan.unchanged.count} with the same value`,
    ...(plan.leased.count > 0 ? [`  ${plan.leased.count} with a lease, which stay`] : []),
    keepsRevisions
      ? "The store is empty, so the keys keep their revisions and leases."
      : "Whatever is written there until then is replaced too. Saved keys with a lease do not return.",
    ...(isAhead && as === prefix ? [AHEAD_NOTICE] : []),
    ...(hasKubernetes ? [KUBERNETES_ADVICE] : []),
  ].join("\n");
}

export async function restoreKeys(
  ctx: KeysContext,
  cluster: ClientCluster,
  request: KeysRequest,
): Promise<void> {
  const { prefix, as = prefix, source } = request;
  if (as === "" && prefix !== "") throw emptyPrefix("--as");
  const [from, target] = [prefixIn(prefix), prefixIn(as)];
  const progress = createBackupProgress(ctx);
  const saved = await request.read(from, progress("reading"));
  const { timeoutMs } = ctx;
  const options = { timeoutMs, mayRepeat: true };
  const anyKey = { ...prefixBounds(new Uint8Array(0)), keys_only: true, limit: 1 };
  const found = await requestEtcd(cluster, "kv/range", anyKey, options);
  const keepsRevisions = isImport(saved, listIn(found, "kvs").length, revisionOf(found));
  if (!Iterator.from(saved.entries()).some(({ lease }) => keepsRevisions || lease === 0n))
    throw new EngineError(
      "NOT_FOUND",
      `${source} has no key${underText(prefix)}${noteOnLeases(saved)}`,
      {
        hint:
          prefix === ""
            ? "the store is left as it is"
            : "a prefix is the literal beginning of keys, without a star; `cairn kv delete --prefix PREFIX` empties one",
      },
    );
  const restore = { saved, target };
  const live = () => livePagesOf(cluster, target, timeoutMs);
  const plan = keepsRevisions
    ? planImport(restore, progress("comparing"))
    : await planRollback(restore, live(), progress("comparing"));
  const { dbSizeInUse = 0 } = await requestEtcd(cluster, "maintenance/status", {}, options);
  const { nodes } = await requestCluster(cluster, "GET /overview", timeoutMs);
  mustHaveRoom(plan.rowBytes, Number(dbSizeInUse), nodes);
  const isAhead = saved.revision > revisionOf(found);
  if (!(await ctx.confirm(planText(plan, request, { keepsRevisions, isAhead })))) return;
  // The keys are compared anew, since the question may have waited for longer than the history lasts.
  const steps = keepsRevisions ? importSteps(restore) : rollbackSteps(restore, live());
  const revision = await sendKeys(steps, restoreSender(cluster, timeoutMs), progress("sending"));
  const { added, changed, deleted, unchanged } = plan;
  const restored = added.count + changed.count + unchanged.count;
  const counts = { restored, added: added.count, changed: changed.count, deleted: deleted.count };
  await ctx.answer(
    { ...request.facts, kind: "kv", name: prefix, as, ...counts, revision },
    `restored ${pluralized(restored, "key")}${underText(as)} at revision ${revision}`,
  );
}

export async function importSnapshot(
  ctx: KeysContext,
  path: string,
  { prefix, as }: { readonly prefix: string | undefined; readonly as: string | undefined },
): Promise<void> {
  if (prefix === "") throw emptyPrefix("--prefix");
  using file = openSnapshotFile(path);
  const cluster = await resolveCluster(ctx.cluster);
  const request: KeysRequest = {
    prefix: prefix ?? "",
    as,
    source: `the snapshot ${path}`,
    facts: {},
    read: (from, advance) => readSnapshotKeys(file, from, advance),
  };
  await runInterruptible(ctx, () => restoreKeys(ctx, cluster, request));
}
