/**
 * Imports one bucket: it surveys both sides, copies, sets the settings, and compares
 * (docs/design/import.md).
 */

import { EngineError } from "../../base/errors.ts";
import { forEachConcurrent } from "../../base/in-order.ts";
import { pluralized, shellQuote, sizeText } from "../../base/text.ts";
import { UNKNOWN_KEYS_HEADER } from "../../s3/api/access/policy-operations.ts";
import { element, leaf } from "../../s3/api/body/xml.ts";
import { settingDigestOf } from "../../s3/api/buckets/if-setting.ts";
import { IF_SETTING_HEADER } from "../../s3/api/buckets/setting-json.ts";
import { configurationXml } from "../../s3/api/lock/operations.ts";
import { requestCluster } from "../ask-in-turn.ts";
import type { BucketListing } from "../copier/listing.ts";
import { isSameBucket } from "../other-store.ts";
import { HttpRefusal, withRetries } from "../retry.ts";
import type { S3Client } from "../s3.ts";
import { attempt, CHANGED_IN_CAIRN, type ImportJob } from "./job.ts";
import { ObjectImporter } from "./objects.ts";
import type { Origin } from "./origin.ts";
import { ABSENT, earlierRecordName, type ImportRecord } from "./record.ts";
import {
  ACCESS_SETTINGS,
  adaptSettings,
  type BucketSettings,
  changedSettings,
  denialsOf,
  readIfAny,
  readSettings,
  type SettingName,
  settingStateOf,
  strictestOf,
} from "./settings.ts";
import { SourceBucket } from "./source.ts";

const PARALLEL_KEY_COUNT = 32;
const VERSIONING_ON = element("VersioningConfiguration", leaf("Status", "Enabled"));
const LOCK_WITHOUT_DEFAULT = element("ObjectLockConfiguration", configurationXml(null));
const PUBLIC_GRANT = /\/groups\/global\/(All|Authenticated)Users/;

/** The entry of a bucket's record which says that Cairn had objects there before the first import. */
const OWN = "own";

export class BucketImporter {
  /** Whether the bucket in Cairn is known to be the source's, and not one that Cairn had before. */
  isImported = false;
  /** What earlier runs have left in the bucket in Cairn, or null if none has recorded that. */
  private record: ImportRecord | null = null;
  /** Whether no run has recorded the bucket, though it exists in Cairn or may have existed there. */
  private hasUnknownPast = false;
  /** The settings that were changed in Cairn, and no longer follow the source. */
  private readonly kept = new Set<SettingName>();
  private readonly job: ImportJob;
  private readonly bucket: string;
  private readonly origin: Origin;
  /** The sub-resources that the source's key may not read. */
  private readonly denied = new Set<SettingName | "acl">();
  /** The settings of the bucket in Cairn, or null while it does not exist. */
  private present: BucketSettings | null = null;
  private wanted: BucketSettings = {};
  private lifting: Promise<void> | null = null;

  constructor(job: ImportJob, bucket: string, origin: Origin) {
    this.job = job;
    this.bucket = bucket;
    this.origin = origin;
  }

  /** Throws if the bucket has to stay as it is. */
  async run(): Promise<void> {
    const { job, bucket } = this;
    await this.readBothSides();
    const source = new SourceBucket(this.origin, this.listingOf(job.source, this.wanted));
    const isShared = await this.survey(source);
    if (this.denied.size > 0) {
      const names = [...this.denied].join(", ");
      await job.report("difference", bucket, `the source's key may not read its ${names}`);
    }
    for (const name of this.kept) {
      const verb = this.statesLeftOf(name).length === 0 ? "may have been" : "was";
      const text = `its setting ${name} ${verb} changed ${CHANGED_IN_CAIRN}`;
      await job.report("difference", bucket, text);
    }
    await this.saveRecord(false);
    if (!job.isDryRun) await this.prepare();
    const objects = this.objects(source);
    await forEachConcurrent(objects.keys(), PARALLEL_KEY_COUNT, (key) => objects.update(key));
    for (const [loss, count] of objects.losses)
      await job.report("note", bucket, `${loss} in ${pluralized(count, "version")}`);
    await this.setSettings(objects.showsOldVersion);
    await this.saveRecord(true);
    if (job.isMinio && !isShared) await attempt(job, bucket, "quota", () => this.setQuota());
    await forEachConcurrent(objects.keys(), PARALLEL_KEY_COUNT, (key) => objects.compare(key));
  }

  private async readBothSides(): Promise<void> {
    const { job, bucket: path } = this;
    const record = await job.records.read(`bucket/${path}`);
    this.isImported = record !== null && !(OWN in record);
    const readOwn = (name: string) => readIfAny(job, job.target, { path, query: { [name]: "" } });
    const settings = await readSettings((name) => this.readSource(name));
    const { wanted, notes } = adaptSettings(settings, job.isMinio);
    this.wanted = wanted;
    for (const note of notes) await job.report("note", path, note);
    const [sourceAcl, targetAcl] = await Promise.all([this.readSource("acl"), readOwn("acl")]);
    if (typeof targetAcl === "string") this.present = await readSettings(readOwn);
    // A bucket that was deleted starts anew, except for its policy and what no run has been allowed to set.
    const lasting = Object.entries(record ?? {}).filter(
      ([name, states]) => name === "policy" || (name !== OWN && states.length === 0),
    );
    if (this.present !== null) this.record = record;
    else if (lasting.length > 0) this.record = Object.fromEntries(lasting);
    this.hasUnknownPast =
      record === null &&
      (this.present !== null || (await job.records.read(earlierRecordName(path))) !== null);
    this.keepDeniedSettings();
    this.keepChangedSettings();
    if (this.present && !job.isDryRun && (await isSameBucket(job.source, job.target, `${path}/`)))
      throw new EngineError("USAGE", "the source is this very bucket");
    const [wasPublic, isPublic] = [sourceAcl, targetAcl].map((acl) => PUBLIC_GRANT.test(acl ?? ""));
    if (isPublic && !wasPublic)
      throw new EngineError("S3_CONFLICT", "it is public in Cairn, and private in the source");
    if (wasPublic && !isPublic)
      await job.report("difference", path, "its public ACL is not copied");
  }

  private readSource(name: SettingName | "acl"): Promise<string | null> {
    const { job, bucket: path } = this;
    return readIfAny(job, job.source, { path, query: { [name]: "" } }).catch((error: unknown) => {
      if (!(error instanceof HttpRefusal) || error.answer.status !== 403) throw error;
      this.denied.add(name);
      return null;
    });
  }

  /** A setting that cannot be read stays as it is in Cairn. Only a policy's Allow goes, since it may be outdated. */
  private keepDeniedSettings(): void {
    for (const name of this.denied) {
      const kept = name === "acl" ? undefined : this.present?.[name];
      if (name === "acl" || kept === undefined) continue;
      const wanted = name === "policy" ? denialsOf(kept) : kept;
      if (wanted !== undefined) this.wanted[name] = wanted;
    }
  }

  /** Leaves what was changed in Cairn. Only an Allow that the source lacks goes, since it would expose the copies. */
  private keepChangedSettings(): void {
    const { wanted } = this;
    const present = this.present ?? {};
    if (this.job.overwrites) return;
    const differing = changedSettings(wanted, present);
    for (const name of ACCESS_SETTINGS.filter((each) => differing.includes(each))) {
      if (this.statesLeftOf(name).includes(settingStateOf(name, present[name]))) continue;
      const kept = name === "policy" ? strictestOf(present.policy, wanted.policy) : present[name];
      if (settingStateOf(name, kept) !== settingStateOf(name, wanted[name])) this.kept.add(name);
      if (kept === undefined) delete wanted[name];
      else wanted[name] = kept;
    }
  }

  /** The states in which earlier runs are known to have left a setting. A public access block only closes, so it may always come. */
  private statesLeftOf(name: SettingName): readonly string[] {
    const isUnknown = this.hasUnknownPast && name !== "publicAccessBlock";
    return this.record?.[name] ?? (isUnknown ? [] : [ABSENT]);
  }

  /** Records the states that the settings have, and before the run also those that they will go through. */
  private async saveRecord(isDone: boolean): Promise<void> {
    const { job, wanted } = this;
    const present = this.present ?? {};
    const due = isDone ? [] : changedSettings(wanted, present);
    const record: Record<string, readonly string[]> = this.isImported ? {} : { [OWN]: [] };
    for (const name of ACCESS_SETTINGS) {
      const old = present[name];
      const between = name === "policy" && old !== undefined ? denialsOf(old) : old;
      const texts = due.includes(name) ? [old, between, wanted[name]] : [old];
      // A state that the source did not give must not pass for its own at the next run.
      const isOwn =
        this.kept.has(name) ||
        (!due.includes(name) &&
          old !== undefined &&
          wanted[name] === undefined &&
          name !== "policy");
      record[name] = isOwn
        ? this.statesLeftOf(name)
        : [...new Set(texts.map((text) => settingStateOf(name, text)))];
    }
    if (Bun.deepEquals(record, this.record)) return;
    await job.records.write(`bucket/${this.bucket}`, record);
    this.record = record;
  }

  /** Counts the work. Returns whether the bucket in Cairn holds objects that are not the source's. */
  private async survey(source: SourceBucket): Promise<boolean> {
    const { job, bucket } = this;
    const [objects, wasRestored] = [this.objects(source), source.isRestored];
    const found = { keys: 0, writes: 0, bytes: 0, removals: 0, copies: 0, foreignKey: "" };
    const orphaned = { count: 0, key: "" };
    await forEachConcurrent(objects.keys(), PARALLEL_KEY_COUNT, async (histories) => {
      const { pairs, writes, removals, foreign, orphans } = await objects.survey(histories);
      found.keys += Math.sign(histories.source.length);
      found.writes += writes.length;
      for (const { size } of writes) found.bytes += size;
      found.removals += removals.length;
      found.copies += pairs.length;
      if (foreign.length > 0) found.foreignKey ||= histories.key;
      orphaned.count += orphans.length;
      if (orphans.length > 0) orphaned.key ||= histories.key;
    });
    // The keys before the one that showed the restore were judged without knowing of it.
    if (source.isRestored !== wasRestored) return this.survey(source);
    // An earlier release left no record, but its copies.
    this.isImported ||= found.foreignKey === "" || (this.record === null && found.copies > 0);
    if (orphaned.count > 0) await job.report("difference", bucket, this.orphansText(orphaned));
    if (found.keys === 0 && found.removals > 0)
      throw new EngineError("S3_CONFLICT", "the source is empty, and its copies are not removed");
    // The source's policy could expose the objects of others, and its lifecycle rules could delete them.
    const changed = changedSettings(this.wanted, this.present ?? {});
    if (!this.isImported)
      changed.push(...[...this.kept].filter((name) => this.statesLeftOf(name).length === 0));
    if (found.foreignKey !== "" && changed.length > 0)
      throw new EngineError(
        "S3_CONFLICT",
        `in Cairn it has other settings (${changed.join(", ")}), and objects that no import wrote from this source, such as ${JSON.stringify(found.foreignKey)}`,
      );
    job.tally.found += found.writes;
    job.tally.foundBytes += found.bytes;
    if (this.present === null) await job.report("change", bucket, "create the bucket");
    if (found.writes > 0)
      await job.report(
        "change",
        bucket,
        `copy ${pluralized(found.writes, "version")} (${sizeText(found.bytes)})`,
      );
    return found.foreignKey !== "";
  }

  private orphansText({ count, key }: { readonly count: number; readonly key: string }): string {
    const [url, bucket] = [this.origin.url, this.bucket].map(shellQuote);
    return [
      `Cairn keeps ${pluralized(count, "imported version")} that the source lacks, such as ${JSON.stringify(key)},`,
      "because the source may have been rebuilt or restored since, or be another store.",
      `To replace or delete such versions, run \`cairn s3 import ${url} ${bucket} --adopt\``,
    ].join(" ");
  }

  /** Gives the bucket what the copies need, and takes away what would expose or expire them. */
  private async prepare(): Promise<void> {
    const { job, bucket: path, wanted } = this;
    if (this.present === null)
      await withRetries(job.retry, () => job.target.headersOf({ method: "PUT", path }));
    this.present ??= {};
    const { present } = this;
    for (const name of changedSettings(wanted, present)) {
      if (name === "versioning" && present[name] === undefined) await this.put(name, VERSIONING_ON);
      if (name === "object-lock" && present[name] === undefined)
        await this.put(name, LOCK_WITHOUT_DEFAULT);
      if (name === "lifecycle" && present[name] !== undefined) await this.put(name, undefined);
      if (name === "policy" && present[name] !== undefined)
        await this.put(name, denialsOf(present[name]), present[name]);
    }
  }

  /** Lifts a suspension of versioning, under which a copy would replace a version. */
  private async beforeWrite(): Promise<void> {
    const suspended = this.present?.versioning;
    if (!suspended?.includes("Suspended")) return;
    // Without a setting of the source, the present one is put back.
    this.wanted.versioning ??= suspended;
    this.lifting ??= this.put("versioning", VERSIONING_ON);
    await this.lifting;
  }

  private async setSettings(showsOldVersion: boolean): Promise<void> {
    const { job, bucket, wanted } = this;
    let obstacle = showsOldVersion
      ? "it would expose a version that the source has replaced"
      : null;
    if (this.denied.has("publicAccessBlock")) obstacle = "the public access block is unknown";
    for (const name of changedSettings(wanted, this.present ?? {})) {
      const isSet = await attempt(job, bucket, `its setting ${name} was not copied`, async () => {
        if (name === "policy" && obstacle !== null) throw new EngineError("FAILED", obstacle);
        if (!job.isDryRun) await this.put(name, wanted[name]);
        await job.report("change", bucket, `${name in wanted ? "set" : "remove"} ${name}`);
      });
      if (!isSet && name === "publicAccessBlock") obstacle = "the public access block is missing";
    }
  }

  private async setQuota(): Promise<void> {
    const { job, bucket } = this;
    const request = { path: "minio/admin/v3/get-bucket-quota", query: { bucket } };
    const { size, quota } = JSON.parse((await readIfAny(job, job.source, request)) ?? "{}");
    const quotaBytes: number = size || quota;
    if (!quotaBytes) return;
    const { cluster, timeoutMs } = job;
    const query = { bucket, prefix: "", from: "" };
    const usage =
      this.present && (await requestCluster(cluster, "GET /s3/usage", timeoutMs, { query }));
    if (usage?.quotaBytes === quotaBytes) return;
    const body = { bucket, quotaBytes };
    for (let isSet = job.isDryRun; !isSet;)
      ({ isSet } = await requestCluster(cluster, "POST /s3/quota", timeoutMs, { body }));
    await job.report("change", bucket, `set a quota of ${sizeText(quotaBytes)}`);
  }

  /** Sets a setting, or deletes it if `body` is undefined. `old` is the document in Cairn from which it was made. */
  private async put(name: SettingName, body: string | undefined, old?: string): Promise<void> {
    const { job, bucket: path, present } = this;
    // MinIO's usual policies have actions without effect, which only this header lets pass.
    const isLenient = name === "policy" && (job.isMinio || old !== undefined);
    const headers = {
      ...(isLenient && { [UNKNOWN_KEYS_HEADER]: "true" }),
      ...(old !== undefined && { [IF_SETTING_HEADER]: settingDigestOf(old) }),
    };
    const request = {
      headers,
      ...(body === undefined ? { method: "DELETE" } : { method: "PUT", body }),
    };
    await withRetries(job.retry, () =>
      job.target.headersOf({ ...request, path, query: { [name]: "" } }),
    );
    if (present === null) return;
    if (body === undefined) delete present[name];
    else present[name] = body;
  }

  private listingOf(client: S3Client, { versioning }: BucketSettings): BucketListing {
    const { job, bucket } = this;
    return { client, bucket, hasVersions: versioning !== undefined, retry: job.retry };
  }

  private objects(source: SourceBucket): ObjectImporter {
    const { job, present } = this;
    return new ObjectImporter(job, {
      source,
      target: present && this.listingOf(job.target, present),
      hasDefaultRetention: present?.["object-lock"]?.includes("DefaultRetention") === true,
      beforeWrite: () => this.beforeWrite(),
    });
  }
}
