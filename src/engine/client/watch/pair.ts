/**
 * The two places of a watched copy. It brings one name of the target up to date with what the source
 * holds now, and never undoes a write of a target that copies back (docs/design/watch.md).
 */

import type { IncomingHttpHeaders } from "node:http";
import { EngineError } from "../../base/errors.ts";
import {
  MARK_HEADER,
  markText,
  parseMark,
  UNSENT_HEADER,
  UNSENT_PARAMETER,
  WRITTEN_HEADER,
} from "../../s3/feed/copies.ts";
import { lockUpdates, putAttribute, tagUpdates } from "../copier/attributes.ts";
import type { BucketPrefix } from "../copier/bucket.ts";
import type { CopyEvent, CopyPlan } from "../copier/copier.ts";
import { listVersions } from "../copier/listing.ts";
import { copyBetweenStores, type RemoteObject } from "../copier/remote-copy.ts";
import { ENCRYPTION, storedHeadersOf } from "../copier/server-copy.ts";
import type { UploadTarget } from "../multipart.ts";
import type { S3Client } from "../s3.ts";
import type { Cause } from "./backlog.ts";

export type WatchedPlace = BucketPrefix & {
  readonly client: S3Client;
  /** The identity of the bucket, or null if its store is not Cairn. */
  readonly identity: string | null;
};

export type PairPlan = Pick<CopyPlan, "keeps" | "deletesExtra" | "signal" | "report"> &
  Pick<UploadTarget, "headers"> & { readonly source: WatchedPlace; readonly target: WatchedPlace };

type Head = IncomingHttpHeaders;

/** The name by which a mark knows a watched prefix of a bucket. */
const placeId = (identity: string | null, prefix: string): string =>
  Bun.SHA256.hash(`${identity}/${prefix}`, "hex").slice(0, 12);

const objectIn = ({ client, bucket, prefix }: WatchedPlace, name: string): RemoteObject => ({
  client,
  path: `${bucket}/${prefix}${name}`,
});

const headOf = ({ client, path }: RemoteObject): Promise<Head | null> =>
  client.headersOf({ method: "HEAD", path }).catch((error: unknown) => {
    if (error instanceof EngineError && error.code === "NOT_FOUND") return null;
    throw error;
  });

const viaOf = (head: Head): readonly string[] => parseMark(head[MARK_HEADER])?.via ?? [];

/** The first key that begins with `name` below the place, or null if the store's listing has none. */
export async function firstKeyOf(
  { client, bucket, prefix }: WatchedPlace,
  name = "",
): Promise<string | null> {
  const listing = listVersions({ client, bucket, hasVersions: false, pageSize: 1 }, prefix + name);
  return (await listing.next()).value?.key ?? null;
}

export class Pair {
  private readonly plan: PairPlan;
  private readonly ownId: string;

  constructor(plan: PairPlan) {
    this.plan = plan;
    this.ownId = placeId(plan.source.identity, plan.source.prefix);
  }

  /** Whether something that came through these places would return to one of them under this name. */
  isEcho(name: string, via: readonly string[]): boolean {
    const { identity, prefix } = this.plan.target;
    if (identity === null || via.length === 0) return false;
    const key = prefix + name;
    const folders = Array.from(key.matchAll(/\//g), ({ index }) => key.slice(0, index + 1));
    return ["", ...folders].some((folder) => via.includes(placeId(identity, folder)));
  }

  /** Copies, changes or deletes the target's object. Throws S3_CONFLICT while that must wait for the other direction. */
  async update(name: string, via: Cause["via"]): Promise<void> {
    const { source, target, keeps, report } = this.plan;
    const [from, to] = [objectIn(source, name), objectIn(target, name)];
    // The target is read first. If it has nothing unsent then, the source is at least as new.
    const has = await this.targetHeadOf(name);
    const wants = await headOf(from);
    const mark = { [MARK_HEADER]: markText({ writtenMs: 0, via: [...(via ?? []), this.ownId] }) };
    if (wants === null) return this.remove(name, has, mark);
    if (has !== null && keeps === "all") return;
    if (has === null || !this.isSameContent(wants, has)) {
      if (has !== null && this.isUnsent(has) && !isLater(wants, has)) throw newerInTarget(to);
      await this.refuseStaleReturn(name, wants, has);
      return report(await this.copy(name, via, wants, has));
    }
    const copied = { from, to, wants, has, headers: mark };
    const updates = [...lockUpdates(copied), ...(await tagUpdates(copied))];
    if (updates.length === 0) return;
    await this.refuseStaleReturn(name, wants, has);
    for (const each of updates) await putAttribute(copied, each);
    await report({ kind: "updated", name });
  }

  private async targetHeadOf(name: string): Promise<Head | null> {
    const { target } = this.plan;
    const key = target.prefix + name;
    // MinIO answers a request for `/a` with the object `a`.
    const isAlias = key.startsWith("/") && (await firstKeyOf(target, name)) !== key;
    return isAlias ? null : headOf(objectIn(target, name));
  }

  private cameFromHere(has: Head): boolean {
    return viaOf(has).includes(this.ownId);
  }

  private isUnsent(has: Head): boolean {
    return has[UNSENT_HEADER] === "true" && !this.cameFromHere(has);
  }

  /**
   * An object that came from the target goes back only if no change of it there is still to be sent. That
   * is so after an undo, or when the target has lost it. If both objects would go back, the later one does.
   */
  private async refuseStaleReturn(name: string, wants: Head, has: Head | null): Promise<void> {
    const { client, bucket: path, prefix } = this.plan.target;
    if (!this.isEcho(name, viaOf(wants))) return;
    if (has !== null && this.cameFromHere(has) && isLater(wants, has)) return;
    const query = { [UNSENT_PARAMETER]: prefix + name };
    if ((await client.headersOf({ method: "HEAD", path, query }))[UNSENT_HEADER] !== "false")
      throw newerInTarget(objectIn(this.plan.target, name));
  }

  private isSameContent(wants: Head, has: Head): boolean {
    const given = { ...wants, ...this.plan.headers };
    const [wanted, kept] = [storedHeadersOf(given), storedHeadersOf(has)];
    return (
      wants.etag === has.etag &&
      wants["content-length"] === has["content-length"] &&
      (ENCRYPTION in has || !(ENCRYPTION in given)) &&
      Object.keys({ ...wanted, ...kept }).every(
        (name) => (wanted[name] ?? "") === (kept[name] ?? ""),
      )
    );
  }

  /** The condition that the target still holds what was read. Only Cairn is known to accept it on every write. */
  private conditionOf(has: Head | null): UploadTarget["conditions"] {
    if (this.plan.target.identity === null) return {};
    return has === null ? { "if-none-match": "*" } : { "if-match": has.etag ?? "" };
  }

  private async copy(
    name: string,
    via: Cause["via"],
    wants: Head,
    has: Head | null,
  ): Promise<CopyEvent> {
    const { source, target, signal } = this.plan;
    const headers = { ...this.plan.headers };
    const { size, etag } = await copyBetweenStores(objectIn(source, name), {
      ...objectIn(target, name),
      ...{ headers, conditions: this.conditionOf(has), signal, onBytes: () => {} },
      beforeWrite: async (head) => {
        const isReturn = this.isEcho(name, viaOf(head));
        if (isReturn && head[MARK_HEADER] !== wants[MARK_HEADER])
          throw newerInTarget(objectIn(target, name));
        const places = [...(via ?? (isReturn ? [] : viaOf(head))), this.ownId];
        headers[MARK_HEADER] = markText({ writtenMs: Number(head[WRITTEN_HEADER]), via: places });
      },
    });
    return { kind: "copied", from: name, to: name, size, etag };
  }

  private async remove(name: string, has: Head | null, mark: object): Promise<void> {
    const { source, target, deletesExtra, report } = this.plan;
    // The status of a HEAD proves no absence, since a proxy may have given it.
    if ((await firstKeyOf(source, name)) === source.prefix + name)
      throw new EngineError("S3_CONFLICT", `${JSON.stringify(name)} is listed, but was not found`);
    if (has === null || !deletesExtra) return;
    const to = objectIn(target, name);
    if (this.isUnsent(has)) throw newerInTarget(to);
    const headers = { ...mark, ...this.conditionOf(has) };
    await to.client.headersOf({ method: "DELETE", path: to.path, headers });
    await report({ kind: "deleted", name });
  }
}

/** Which of two concurrent writes wins. Both directions of a copy give the same answer. */
function isLater(one: Head, other: Head): boolean {
  const leadMs = Number(one[WRITTEN_HEADER]) - Number(other[WRITTEN_HEADER]);
  const textOf = (head: Head): string => JSON.stringify([head.etag, storedHeadersOf(head)]);
  return leadMs === 0 ? textOf(one) > textOf(other) : leadMs > 0;
}

const newerInTarget = ({ path }: RemoteObject): EngineError =>
  new EngineError(
    "S3_CONFLICT",
    `${JSON.stringify(path)} has changed in the target, whose own sync has yet to copy it`,
  );
