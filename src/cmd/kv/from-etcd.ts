/**
 * `cairn kv import --from-etcd` (docs/store.md). It is loaded only when it is used, with the protobuf library.
 */
import { createSecureContext } from "node:tls";
import { etcdSteps } from "../../engine/backup/keys/etcd-keys.ts";
import { restoreSender, sendKeys } from "../../engine/backup/keys/send-keys.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { EtcdSource } from "../../engine/client/etcd-source.ts";
import { CONFIG_LIMIT, readText } from "../../engine/os/read-whole.ts";
import type { Context } from "../cli/spec.ts";

type Paths = Readonly<Record<"ca" | "cert" | "key", string | undefined>>;

/** Parses etcd's URL. Without a scheme, a certificate option implies HTTPS, as it does for etcdctl. */
function urlOf(text: string, hasTls: boolean): URL {
  const url = URL.parse(text.includes("://") ? text : `${hasTls ? "https" : "http"}://${text}`);
  const schemes = hasTls ? ["https:"] : ["http:", "https:"];
  const isOne = url !== null && schemes.includes(url.protocol) && url.pathname === "/";
  if (isOne && !url.host.includes(",") && isEncoded(`${url.username}:${url.password}`)) return url;
  throw new EngineError(
    "BAD_OPTION",
    `--from-etcd: expected one URL, such as ${hasTls ? "https" : "http"}://HOST:2379, with a password in percent-encoding`,
  );
}

function isEncoded(text: string): boolean {
  try {
    decodeURIComponent(text);
    return true;
  } catch {
    return false;
  }
}

async function tlsOf(paths: Paths): Promise<Record<string, string>> {
  if ((paths.cert === undefined) !== (paths.key === undefined))
    throw new EngineError("USAGE", "pass both --etcd-cert and --etcd-key, or neither");
  const tls: Record<string, string> = {};
  for (const [name, path] of Object.entries(paths))
    if (path !== undefined) tls[name] = await readText(path, CONFIG_LIMIT);
  try {
    createSecureContext(tls);
  } catch (cause) {
    throw new EngineError(
      "BAD_OPTION",
      `the certificates for etcd are unusable: ${(cause as Error).message}`,
    );
  }
  return tls;
}

export async function importFromEtcd(
  ctx: Pick<Context, "cluster" | "timeoutMs" | "answer" | "logLine">,
  text: string,
  paths: Paths,
): Promise<void> {
  const { timeoutMs } = ctx;
  const tls = await tlsOf(paths);
  const url = urlOf(text, Object.keys(tls).length > 0);
  const cluster = await resolveCluster(ctx.cluster);
  using source = new EtcdSource({ url, tls, timeoutMs });
  const tally = { imported: 0, leases: 0, expired: 0, sourceRevision: 0 };
  const send = restoreSender(cluster, timeoutMs);
  const revision = await sendKeys(etcdSteps(source, tally), send, () => {});
  const done = { ...tally, revision };
  ctx.logLine(
    `copied revision ${done.sourceRevision} with ${done.leases} leases; the store is at revision ${done.revision}`,
  );
  if (done.expired > 0) ctx.logLine(`keys left out because their lease has ended: ${done.expired}`);
  const { header } = await source.call("range", { key: Uint8Array.of(0), count_only: true });
  const newest = Number((header as { revision?: unknown } | null)?.revision);
  if (newest > done.sourceRevision)
    ctx.logLine(
      `etcd has been written to since, up to revision ${newest}, and those writes are not copied`,
    );
  await ctx.answer(done, String(done.imported));
}
