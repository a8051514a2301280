/**
 * What `backup restore --only kv:PREFIX` and `kv import --from-snapshot` share (docs/backup.md): the
 * plan, the question and the result. It is loaded only when it is used, with the protobuf library.
 */

import { type KeysPlan, planKeys, type SavedKeys } from "../../engine/backup/keys/saved-keys.ts";
import { newRestoreId, restoreSender, sendKeys } from "../../engine/backup/keys/send-keys.ts";
import { openSnapshotFile, readSnapshotKeys } from "../../engine/backup/keys/snapshot-keys.ts";
import type { ReportBytes } from "../../engine/backup/progress.ts";
import { lenientText } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine, pluralized } from "../../engine/base/text.ts";
import { type ClientCluster, resolveCluster } from "../../engine/client/cluster.ts";
import { argumentBytes } from "../../engine/client/kv.ts";
import { keyText } from "../../engine/kv/api/line.ts";
import { KV_KEY_BYTES_MAX } from "../../engine/wire/paxos-messages.ts";
import { runInterruptible } from "../backup/options.ts";
import { createBackupProgress } from "../backup/progress.ts";
import type { Context } from "../cli/spec.ts";
import { pairsUnder } from "./pages.ts";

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

function planText(plan: KeysPlan, { prefix, as = prefix, source }: KeysRequest): string {
  const lines = (["added", "changed", "deleted"] as const).flatMap((fate) => {
    const { count, examples } = plan[fate];
    const rest = count > examples.length ? [`and ${count - examples.length} more`] : [];
    const names = [...examples.map((key) => escapeLine(keyText(key))), ...rest];
    return [`  ${count} to be ${fate}`, ...names.map((name) => `    ${name}`)];
  });
  const liveKeys = [plan.changed, plan.deleted, plan.unchanged].flatMap(({ examples }) => examples);
  const hasKubernetes = liveKeys.some((key) => lenientText(key).startsWith(KUBERNETES_PREFIX));
  return [
    `This replaces all keys${underText(as)} by those${as === prefix ? "" : underText(prefix)} of ${source}:`,
    ...lines,
    `  ${plan.unchanged.count} with the same value`,
    "Whatever is written there until then is replaced too. Every watcher of the store must list again.",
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
  const [first] = saved.entries();
  if (first === undefined)
    throw new EngineError("NOT_FOUND", `${source} has no key${underText(prefix)}`, {
      hint:
        prefix === ""
          ? "the store is left as it is"
          : "a prefix is the literal beginning of keys, without a star; `cairn kv delete --prefix PREFIX` empties one",
    });
  const send = restoreSender(cluster, ctx.timeoutMs);
  // This drops nothing. A cluster that cannot restore refuses it, before the operator is asked.
  await send({ kind: "restore-drop", id: newRestoreId() });
  const restore = { saved, target };
  const live = pairsUnder(cluster, target, ctx.timeoutMs);
  const plan = await planKeys(restore, live, progress("comparing"));
  if (!(await ctx.confirm(planText(plan, request)))) return;
  const revision = await sendKeys(restore, send, progress("sending"));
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
