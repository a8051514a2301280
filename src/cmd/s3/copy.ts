/**
 * Turns two places and a command's options into work for the copier, by the aws CLI's rules for paths.
 */

import { statSync } from "node:fs";
import { resolve } from "node:path";
import { EngineError, type ErrorCode } from "../../engine/base/errors.ts";
import { BucketSide } from "../../engine/client/copier/bucket.ts";
import type { CopyPlan } from "../../engine/client/copier/copier.ts";
import { DirectorySide } from "../../engine/client/copier/directory.ts";
import { KnownEtags } from "../../engine/client/copier/known-etags.ts";
import type { Content, Side, Written } from "../../engine/client/copier/side.ts";
import { SourceDisks } from "../../engine/client/copier/source-disks.ts";
import { localError, statOrNull } from "../../engine/client/copier/walk.ts";
import { isSameBucket, OtherStore } from "../../engine/client/other-store.ts";
import { withRetries } from "../../engine/client/retry.ts";
import type { S3Client } from "../../engine/client/s3.ts";
import { stateFolder } from "../../engine/os/state-folder.ts";
import { retryPolicyOf } from "../cli/long-work.ts";
import { commandLineOf, Refusal } from "../cli/refusal.ts";
import type { AnyContext } from "../cli/spec.ts";
import { quoteIfUnsafe } from "./address.ts";
import { filterIn, headersIn, jobOf, rejectVersionId } from "./copy-options.ts";
import { displayOf, runCopier } from "./copy-output.ts";
import {
  type BucketPlace,
  corrected,
  folderOf,
  hasBucket,
  hasKeysBelow,
  isBucket,
  isFolderKey,
  keyInto,
  lastStep,
  overlap,
  type Place,
  type Places,
  type TypedPlaces,
} from "./places.ts";
import { hasAclsOn } from "./public.ts";
import { watchPlaces } from "./watch.ts";
import { refuseUnsentChanges } from "./watch-guards.ts";
import { printWatchUnit } from "./watch-unit.ts";

export type CopyVerb = "put" | "get" | "cp" | "mv" | "sync" | "mirror";
export type CopyRequest = Places & {
  readonly verb: CopyVerb;
  readonly typed: TypedPlaces;
  client(): Promise<S3Client>;
};

export const isSyncVerb = (verb: CopyVerb): boolean => verb === "sync" || verb === "mirror";
const isStream = (place: Place): boolean => !isBucket(place) && place.path === "-";
const usage = (message: string): EngineError => new EngineError("USAGE", message);

export async function copyPlaces(ctx: AnyContext, request: CopyRequest): Promise<void> {
  const { from, to, verb, typed } = request;
  const source = quoteIfUnsafe(typed.source);
  const found = isBucket(from) || isStream(from) ? null : statusOf(from.path);
  // As with cp and mc, --recursive makes no difference to a single file.
  const isTree = isSyncVerb(verb) || (ctx.options["recursive"] === true && !found?.isFile());
  if ((isTree || verb === "mv") && (isStream(from) || isStream(to)))
    throw usage(isTree ? "a copy of many files needs a directory" : "a move cannot use a pipe");
  // Other stores may ignore the condition that keeps a move from deleting a changed object.
  if (verb === "mv" && isBucket(from) && from.store !== undefined)
    throw usage("another store is only read, so it cannot be the source of a move");
  if (isTree && found?.isDirectory() === false)
    throw usage(`${source} is not a directory; \`s3 cp\` copies a single file`);
  await warnOfDroppedAcl(ctx, request);
  if (isTree) return copyTree(ctx, request);
  if (found?.isDirectory()) throw needsRecursive(typed, "USAGE");
  if (verb === "mv" && found?.isFile() === false) throw usage(`${source} is not a regular file`);
  if (!isBucket(from) && !found?.isFile() && isBucket(to) && isFolderKey(to))
    throw usage(`${source} has no file name to keep, so the target must be a whole BUCKET/KEY`);
  return copyOne(ctx, request);
}

/** Says that --acl will publish nothing. A key that may not read the bucket's settings is not told. */
async function warnOfDroppedAcl(ctx: AnyContext, { to, client }: CopyRequest): Promise<void> {
  const acl = ctx.options["acl"];
  if (typeof acl !== "string" || !acl.includes("-read") || acl.startsWith("bucket-owner")) return;
  if (!isBucket(to) || to.store !== undefined) return;
  const isOn = await hasAclsOn(await client(), to.bucket).catch((error: unknown) =>
    error instanceof EngineError ? true : Promise.reject(error),
  );
  if (!isOn)
    ctx.logLine(
      `${to.bucket} honours no ACL, so --acl publishes nothing; see \`cairn s3 bucket public --help\``,
    );
}

function statusOf(path: string): ReturnType<typeof statOrNull> {
  try {
    return statSync(path);
  } catch (cause) {
    throw localError(quoteIfUnsafe(path), cause);
  }
}

const needsRecursive = (typed: TypedPlaces, code: "USAGE" | "NOT_FOUND"): Refusal =>
  new Refusal(
    code,
    `${quoteIfUnsafe(typed.source)} is a directory, which needs --recursive`,
    typed.target === "-" ? [] : [corrected(typed, { option: "--recursive" })],
  );

/** What the options say about the copy and both of its sides. */
function settingsOf(ctx: AnyContext, verb: CopyVerb) {
  const { options, signal } = ctx;
  const display = displayOf(ctx);
  const { retry } = display;
  const versionId = options["version-id"];
  const compares = options["size-only"] ? "same-size" : "same-content";
  const keeps = options["no-overwrite"] ? "all" : isSyncVerb(verb) ? compares : "none";
  const deletesExtra = options["delete"] === true;
  const allowsEmptySource = options["allow-empty-source"] === true;
  const allowsNewSource = options["allow-new-source"] === true;
  const limit = options["max-delete"];
  const deletionsMax = typeof limit === "number" ? limit : undefined;
  const guards = { allowsEmptySource, allowsNewSource, deletionsMax };
  return {
    display,
    plan: { keeps, moves: verb === "mv", deletesExtra, ...guards },
    reading: {
      signal,
      retry,
      versionId: typeof versionId === "string" ? versionId : undefined,
      // A move would delete files outside the directory.
      followsLinks: verb !== "put" && verb !== "mv" && options["no-follow-symlinks"] !== true,
    },
    writing: {
      signal,
      retry,
      headers: headersIn(options),
      guessesType: verb !== "put",
      ifAbsent:
        options["if-absent"] === true ||
        (verb === "mirror" && !options["overwrite"] && !options["watch"]),
      isDurable: verb === "mv",
      mayBeMissing: true,
      removesDrafts: options["dry-run"] !== true,
    },
  } as const satisfies Record<string, object> & { plan: Partial<CopyPlan> };
}

/** What to check after a refusal of `--delete`, and the option that lifts it. */
const ADVICE_OF_REFUSAL: Partial<Record<ErrorCode, { check: string; option: string }>> = {
  EMPTY_SOURCE: {
    check: "check the source and the patterns; if those files are meant to go",
    option: "--allow-empty-source",
  },
  UNKNOWN_SOURCE: {
    check: "mount the source's disk; if its mounts have changed for good",
    option: "--allow-new-source",
  },
};

async function copyTree(ctx: AnyContext, request: CopyRequest): Promise<void> {
  const { from, to, verb, typed } = request;
  rejectVersionId(ctx.options["version-id"]);
  const watched = watchedPlaces(ctx, request);
  if (watched !== null && ctx.options["unit"] === true) return printWatchUnit(ctx, watched);
  if (isBucket(from) && isBucket(to) && overlap(from, to) && (await isOneStore(ctx, request, to)))
    throw usage(`${quoteIfUnsafe(typed.source)} and ${quoteIfUnsafe(typed.target)} overlap`);
  if (!isBucket(to) && statOrNull(to.path)?.isDirectory() === false)
    throw usage(`${quoteIfUnsafe(to.path)} is not a directory`);
  const clientOf = await clientsOf(ctx, request);
  if (isBucket(to)) await mustExist(ctx, clientOf(to), to.bucket);
  const { display, plan, reading, writing } = settingsOf(ctx, verb);
  const known = plan.keeps === "same-content" ? knownEtagsOf(ctx, request) : undefined;
  const sideOf = (place: Place, options: typeof reading | typeof writing): Side =>
    isBucket(place)
      ? new BucketSide(clientOf(place), folderOf(place), {
          mayBeMissing: plan.allowsEmptySource,
          ...options,
        })
      : new DirectorySide(place.path, { ...options, known });
  const given = filterIn(ctx, [from, to]);
  // The source folder's own marker has no key at the root of a bucket.
  const hasRootMarker = !isBucket(to) || to.key !== "";
  const accepts = (name: string): boolean => (hasRootMarker || name !== "") && given.accepts(name);
  const filter = { ...given, accepts };
  if (watched !== null && ctx.options["dry-run"] !== true)
    return watchPlaces(ctx, { ...watched, ...plan, filter, headers: writing.headers, clientOf });
  if (
    watched === null &&
    isBucket(from) &&
    isBucket(to) &&
    (plan.keeps !== "all" || plan.deletesExtra)
  )
    await refuseUnsentChanges(ctx, { from, to, clientOf });
  const sides = { source: sideOf(from, reading), target: sideOf(to, writing) };
  const disks = isBucket(from) ? undefined : new SourceDisks(from.path, stateFolder());
  const advice =
    verb === "mirror" && writing.ifAbsent ? "; only --overwrite replaces what differs" : "";
  await runCopier(
    ctx,
    // A watched copy has its own rules for deletions, so its dry run is not refused.
    {
      ...plan,
      ...sides,
      disks,
      filter,
      allowsEmptySource: plan.allowsEmptySource || watched !== null,
    },
    { display, hasSummary: true, advice },
    async (copier) => {
      let hasSeenAll = false;
      try {
        await copier.copyTree();
        hasSeenAll = copier.tally.failed === 0;
      } finally {
        if (ctx.options["dry-run"] !== true) await known?.save({ hasSeenAll });
      }
    },
  ).catch((error: unknown) => {
    if (!(error instanceof EngineError)) throw error;
    const refusal = ADVICE_OF_REFUSAL[error.code];
    if (refusal === undefined) throw error;
    const line = commandLineOf(corrected(typed, { option: refusal.option }));
    const hint = `${refusal.check}, run \`${line}\` once`;
    throw new EngineError(error.code, error.message, { hint });
  });
}

function knownEtagsOf(ctx: AnyContext, { from, to }: Places): KnownEtags | undefined {
  const [local, remote] = isBucket(from) ? [to, from] : [from, to];
  if (isBucket(local)) return undefined;
  return new KnownEtags(`${resolve(local.path)} ${jobOf(ctx, remote)}`, stateFolder());
}

/** The places of a line with --watch or --unit, or null for any other. */
function watchedPlaces(
  { options }: AnyContext,
  { from, to, typed }: CopyRequest,
): Record<keyof Places, BucketPlace> | null {
  if (options["watch"] !== true && options["unit"] !== true) return null;
  if (options["size-only"] === true)
    throw usage("--watch copies every change, so it cannot be used with --size-only");
  for (const name of ["allow-empty-source", "max-delete"])
    if ((options[name] ?? false) !== false)
      throw usage(`--watch follows each deletion, so it cannot be used with --${name}`);
  if (isBucket(from) && isBucket(to)) return { from, to };
  const directory = quoteIfUnsafe(isBucket(from) ? typed.target : typed.source);
  throw usage(
    `--watch copies between buckets; for the directory ${directory}, run \`s3 sync\` from a timer`,
  );
}

/** The client of each place in another store. There is only one, since it remembers which node answers. */
const otherStores = new WeakMap<BucketPlace, OtherStore>();

/** Returns the function that gives a place's client: the cluster's, or one for another store. */
async function clientsOf(
  ctx: AnyContext,
  request: CopyRequest,
): Promise<(place: BucketPlace) => S3Client> {
  const own = await request.client();
  return (place) => {
    const { store, bucket } = place;
    if (store === undefined) return own;
    return otherStores.getOrInsertComputed(
      place,
      () => new OtherStore(store, bucket, ctx.timeoutMs, own.trust),
    );
  };
}

/** Whether two places in buckets of the same name are in one store. A URL may lead to this cluster. */
async function isOneStore(
  ctx: AnyContext,
  request: CopyRequest,
  to: BucketPlace,
): Promise<boolean> {
  const { from } = request;
  if (!isBucket(from) || from.store === to.store) return true;
  if (ctx.options["dry-run"] === true) return false;
  const clientOf = await clientsOf(ctx, request);
  const folder = `${to.bucket}/${folderOf(to).prefix}`;
  const isSame = await withRetries(retryPolicyOf(ctx), async () => {
    // A read tries every node, and the probe's writes then go to the one that has answered.
    await hasBucket(clientOf(to), to.bucket);
    return isSameBucket(clientOf(from), clientOf(to), folder);
  });
  // A move onto itself would delete the only copy.
  if (isSame === null && request.verb === "mv")
    throw new EngineError(
      "S3_DENIED",
      "the keys may not begin and list an upload, which would show whether both buckets are the same; use `s3 cp`, and delete the source yourself",
    );
  return isSame === true;
}

/** Fails once for a missing bucket, instead of once for each file. A key may write without the right to ask. */
async function mustExist(ctx: AnyContext, client: S3Client, bucket: string): Promise<void> {
  if ((await withRetries(retryPolicyOf(ctx), () => hasBucket(client, bucket))) !== false) return;
  const name = quoteIfUnsafe(bucket);
  if (client instanceof OtherStore)
    throw new EngineError(
      "NOT_FOUND",
      `${client.url} has no bucket ${name}; create it there first`,
    );
  const advice = `\`cairn s3 bucket create ${name}\` makes it`;
  throw new EngineError("NOT_FOUND", `NoSuchBucket: there is no bucket ${name}; ${advice}`);
}

async function copyOne(ctx: AnyContext, request: CopyRequest): Promise<void> {
  const { from, to, verb, typed } = request;
  const fromName = isBucket(from) ? from.key : from.path;
  const name = lastStep(fromName);
  const isInto = isBucket(to)
    ? isFolderKey(to)
    : !isStream(to) && (to.path.endsWith("/") || statOrNull(to.path)?.isDirectory() === true);
  if (isBucket(from) && fromName === "")
    await mustExist(ctx, (await clientsOf(ctx, request))(from), from.bucket);
  if (fromName === "" || (name === "" && isInto)) throw needsRecursive(typed, "USAGE");
  const toName = isBucket(to) ? keyInto(to, name) : isInto ? name : to.path;
  const isSame = isBucket(from) && isBucket(to) && from.bucket === to.bucket && fromName === toName;
  if (isSame && (verb === "mv" || from.store !== to.store) && (await isOneStore(ctx, request, to)))
    throw usage(`${quoteIfUnsafe(typed.source)} is also the target`);
  const filter = filterIn(ctx);
  if (!filter.accepts(name)) return ctx.logLine(`skipped ${quoteIfUnsafe(typed.source)}: excluded`);
  const clientOf = await clientsOf(ctx, request);
  const { display, plan, reading, writing } = settingsOf(ctx, verb);
  const source = isBucket(from)
    ? new BucketSide(clientOf(from), { bucket: from.bucket, prefix: "" }, reading)
    : new DirectorySide(null, reading);
  const target = isBucket(to)
    ? new BucketSide(clientOf(to), { bucket: to.bucket, prefix: "" }, writing)
    : isStream(to)
      ? new StdoutSide(ctx)
      : new DirectorySide(isInto ? to.path : null, writing);
  const isStdoutTaken = isStream(to) && ctx.options["dry-run"] !== true;
  const shown = { display, hasSummary: false, isStdoutTaken };
  try {
    await runCopier(ctx, { ...plan, source, target, filter }, shown, async (copier) => {
      await copier.copyOne(fromName, toName);
      if (copier.tally.unchanged > 0 && ctx.options["quiet"] !== true)
        ctx.logLine(`skipped ${quoteIfUnsafe(target.placeOf(toName))}: it exists`);
    });
  } catch (error) {
    if (!(error instanceof EngineError) || error.code !== "NOT_FOUND") throw error;
    if (isBucket(to)) await mustExist(ctx, clientOf(to), to.bucket);
    const isFolder =
      isBucket(from) && !reading.versionId && (await hasKeysBelow(clientOf(from), from));
    throw isFolder ? needsRecursive(typed, "NOT_FOUND") : error;
  }
}

class StdoutSide extends DirectorySide {
  private readonly ctx: AnyContext;

  constructor(ctx: AnyContext) {
    super(null, { signal: ctx.signal });
    this.ctx = ctx;
  }

  override async find(): Promise<null> {
    return null;
  }

  override async write(
    _: string,
    content: Content,
    onBytes: (count: number) => void,
  ): Promise<Written> {
    for await (const piece of content.pieces) {
      this.ctx.signal.throwIfAborted();
      await this.ctx.answerBytes(piece);
      onBytes(piece.length);
    }
    return { size: content.size ?? 0 };
  }
}
