/**
 * `cairn node run`: runs a node in the foreground, from its directory or from settings.
 */

import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { startOptions } from "../../engine/config/settings/start-options.ts";
import type { ReadyLine } from "../../engine/node/daemon/start.ts";
import type { MinioTranslation } from "../../engine/node/join/minio-settings.ts";
import { widenThreadPool } from "../../engine/os/thread-pool.ts";
import { becomeOwnerOf } from "../../engine/store/os/owner.ts";
import { type Context, command } from "../cli/spec.ts";
import { whenAborted, whenStdinEnds } from "../cli/until-aborted.ts";
import { versionLine } from "../cli/version.ts";
import { logFormatOption, logLevelOf, logLevelOption } from "./log-options.ts";
import { mistypedVariables } from "./mistyped-variables.ts";
import { withStartAdvice } from "./start-advice.ts";
import { readS3Presets, startSettingsOf, wantsConsole, wantsPublicAcls } from "./start-options.ts";

export const paranoidMaxOption = {
  name: "paranoid-max",
  type: "size",
  value: "SIZE",
  default: "256M",
  description: "with --paranoid: refuse to start if the store is larger than this",
} as const;

export const runOptions = [
  ...startOptions,
  {
    name: "no-merge",
    type: "flag",
    hasVariable: true,
    description: "on the primary: do not run the merge loop",
  },
  {
    name: "no-lease-expiry",
    type: "flag",
    description:
      "for a restore, while no client can reach the node: let no lease and no object expire",
  },
  {
    name: "paranoid",
    type: "flag",
    hasVariable: true,
    description:
      "mirror the replicated store in memory, compare every read, and stop at the first difference",
  },
  { ...paranoidMaxOption, hasVariable: true },
  { ...logLevelOption, hasVariable: true },
  { ...logFormatOption, hasVariable: true },
  { name: "stdin", type: "flag", description: "for a parent process: stop when stdin closes" },
] as const;
export type RunContext = Context<typeof runOptions>;

export const nodeRun = command({
  name: "node run",
  finishesUnread: true,
  summary: "Run a node in the foreground",
  details:
    "With --single, or with --name, --peers and --secret-file, the directory may be empty. The node then founds the cluster once all peers run and are empty. If they are a cluster already, it joins them, or takes the place of its own lost disk.\nA new cluster with --peers gets --tls auto, and a log token, so that only the admin token adds entries. `--tls off` and `--log-token-file=` leave those out. A node that joins takes what its cluster has, and needs its protections.\nAn option's variable counts if the option is not given: CAIRN_SECRET_FILE for --secret-file, and so on. CAIRN_SECRET, CAIRN_ADMIN_TOKEN, CAIRN_READ_TOKEN, CAIRN_LOG_TOKEN, CAIRN_SEAL_KEY, CAIRN_S3_SECRET_KEY and CAIRN_S3_IDENTITIES take the values themselves. Settings are written into config.toml, and stay there until an empty option removes them. A start that fails leaves them as they were. An empty variable does that too, except to tokens, TLS, the seal key and --listen.",
  args: [],
  options: runOptions,
  errors: [
    "NOT_FOUND",
    "NODE_RUNNING",
    "NODE_EXISTS",
    "BAD_OPTION",
    "BAD_CONFIG",
    "IDENTITY_MODE",
    "SEAL_KEY",
    "UNAVAILABLE",
    "STORE_CORRUPT",
    "STORE_TRUNCATED",
    "STORE_SYNC_FAILED",
    "CANNOT_LISTEN",
  ],
  examples: [
    "cairn node run --dir ./cluster/a",
    "cairn node run --dir ./data --single --s3-buckets docs,site:public",
    "cairn node run --dir /var/lib/cairn --name a --peers a=alpha,b=beta,c=gamma --secret-file /etc/cairn/secret",
  ],
  run: runNode,
});

/** Runs a node until it is stopped. For `cairn server`, `server` has the MinIO settings; `translate` rereads them. */
export async function runNode(
  ctx: RunContext,
  server?: MinioTranslation,
  translate?: () => Promise<MinioTranslation>,
): Promise<void> {
  widenThreadPool();
  const { CONFIG_FILE, loadNode } = await import("../../engine/config/config.ts");
  const { ALL_TOKEN_NAMES } = await import("../../engine/config/security-config.ts");
  const { startWithAutoRepair } = await import("../../engine/node/daemon/restarts.ts");
  const { mustBeFreePorts, restoreSettings, saveSettings } = await import(
    "../../engine/node/directory/failed-start.ts"
  );
  const { EventLog } = await import("../../engine/node/events/event-log.ts");
  const { consoleAddress } = await import("../../engine/node/join/listen.ts");
  const { watchPeers } = await import("../../engine/node/join/start.ts");
  const { previewNextStart } = await import("./next-start.ts");
  const { prepareFromOptions } = await import("./prepare.ts");
  const stdinEnd = ctx.options.stdin ? whenStdinEnds() : new Promise<null>(() => {});
  const stop = new AbortController();
  const { signal } = stop;
  void Promise.race([stdinEnd, whenAborted(ctx.signal)]).then(() => stop.abort());
  try {
    const given = await startSettingsOf(ctx.options);
    const presets = await readS3Presets(ctx.options, server?.presets);
    const hasPublicAcls = await wantsPublicAcls(ctx.options);
    becomeOwnerOf(given.dir, process.execPath);
    const secrets: (string | null)[] = [];
    const events = new EventLog({
      write: ctx.logLine,
      level: logLevelOf(ctx.options["log-level"]),
      format: ctx.options["log-format"],
      secrets,
    });
    for (const warning of [
      ...(server?.warnings ?? []),
      ...mistypedVariables(process.env, runOptions),
    ])
      events.warn(warning, {});
    if (process.env["CAIRN_S3_SECRET_KEY"] && presets?.key == null)
      events.warn("CAIRN_S3_SECRET_KEY makes no key without CAIRN_S3_ACCESS_KEY", {});
    const isNew = !existsSync(join(given.dir, CONFIG_FILE));
    if (isNew) mustBeFreePorts(Object.values(given.ports ?? {}));
    // A directory that cannot be read yet, as when it is sealed with another key, is reported below.
    const saved = isNew ? null : await saveSettings(given.dir).catch(() => null);
    const prepared = await prepareFromOptions(ctx.options, given, events, signal);
    if (prepared === null) return;
    const { node, settings } = prepared;
    const started = await saveSettings(node.dir);
    secrets.push(...ALL_TOKEN_NAMES.map((name) => node[name]));
    let announced: Promise<void> | undefined;
    const notify = (ready: ReadyLine): Promise<void> => {
      announced ??= ctx.answer(ready, JSON.stringify(ready));
      return announced;
    };
    const daemon = await startWithAutoRepair(() => loadNode(node.dir), {
      signal,
      merge: !ctx.options["no-merge"],
      keepsLeases: ctx.options["no-lease-expiry"],
      listed: settings.peers ?? undefined,
      hasPeersFile: Boolean(ctx.options["peers-file"]),
      presets,
      starting: await previewNextStart(ctx.options, settings, translate),
      minio: server?.mode,
      hasPublicAcls,
      console: wantsConsole(ctx.options, settings) ? consoleAddress(node) : undefined,
      leavesZone: "zone" in (settings.values["node"] ?? {}),
      paranoidBytesMax: ctx.options.paranoid ? ctx.options["paranoid-max"] : undefined,
      version: versionLine,
      logLine: events.logLine,
      events,
      onWait: (ready) => void notify(ready).catch(() => {}),
    }).catch(async (error: unknown) => {
      // The node was stopped while it waited for the others.
      if (announced !== undefined && signal.aborted) return null;
      if (saved !== null && (await restoreSettings(saved, started).catch(() => false)))
        events.warn("the start has failed, so config.toml keeps its earlier settings", {});
      throw error;
    });
    if (daemon === null) return;
    const { id, pid, admin } = daemon.ready;
    events.info("node started", { node: id, version: versionLine, pid, admin });
    const { s3, console } = daemon.ready;
    if (console !== null) events.info("console started", { console, s3: s3 ?? "" });
    try {
      await notify(daemon.ready);
      const checked = settings.peers && watchPeers(node, settings.peers, events, signal);
      const stopped = whenAborted(signal);
      await Promise.race([daemon.ended, stopped, Promise.all([checked, stopped])]);
    } finally {
      await daemon.close();
      events.flush();
      await daemon.ended.then(
        () => events.info("node stopped", { node: id }),
        (error: unknown) => {
          const code = error instanceof EngineError ? error.code : "FAILED";
          events.error("node stopped", { node: id, code });
        },
      );
    }
    await daemon.ended;
  } catch (error) {
    throw withStartAdvice(error, resolve(ctx.options.dir));
  } finally {
    stop.abort();
    // Reading stdin keeps the process alive, even if the node failed to start.
    process.stdin.pause();
  }
}
