/**
 * The two places of a watched copy. It brings one name of the target up to date with what the source
 * holds now, and never undoes a write of a target that copies back (docs/design/watch.md).
 */
import { EngineError } from "../../base/errors.ts";
import {
  COPIES_BACK_HEADER,
  ELSEWHERE_HEADER,
  MARK_HEADER,
  UNSENT_HEADER,
  UNSENT_PARAMETER,
  WRITTEN_HEADER,
} from "../../s3/feed/copies.ts";
import { lockUpdates, putAttribute, tagUpdates } from "../copier/attributes.ts";
import type { CopyPlan } from "../copier/copier.ts";
import { partCountOf } from "../copier/digests.ts";
import { copyBetweenStores, type RemoteObject } from "../copier/remote-copy.ts";
import { ENCRYPTION, storedHeadersOf } from "../copier/server-copy.ts";
import type { UploadTarget } from "../multipart.ts";
import { isOddKey } from "../other-store.ts";
import { HttpRefusal, type RetryPolicy } from "../retry.ts";
import { type Evidence, fateOf, wasDeletedInTarget } from "./fate.ts";
import { Kept } from "./kept.ts";
import { MARK_METADATA, Marks, placeId, viaOf } from "./marks.ts";
import {
  conditionOf,
  firstKeyOf,
  type Head,
  headOf,
  mustBeUnchanged,
  mustComeFrom,
  objectIn,
  type WatchedPlace,
} from "./place.ts";
import { SourceNote } from "./source-note.ts";

/** What has lost against the other site, and its name in the target's folder of kept objects. */
export type Conflict = {
  readonly name: string;
  readonly loser: "target's object" | "source's object" | "target's deletion" | "source's deletion";
  readonly keptAs: string;
};

export type PairPlan = Pick<CopyPlan, "keeps" | "deletesExtra" | "signal" | "report"> &
  Pick<UploadTarget, "headers"> & {
    readonly source: WatchedPlace;
    readonly target: WatchedPlace;
    /** The policy for the start, for each page of a listing, and for each part of a large object. */
    readonly retry: RetryPolicy;
    /** The ID of a new source that the operator wants the target to follow. */
    readonly acceptedSource: string | null;
    onConflict(conflict: Conflict): void;
  };

/** The refusal to touch an object that a new source has never had. */
export class HeldObject extends EngineError {}

export class Pair {
  readonly marks: Marks;
  readonly note: SourceNote;
  private readonly plan: PairPlan;
  private readonly kept: Kept;

  constructor(plan: PairPlan) {
    this.plan = plan;
    this.marks = new Marks(plan.source, plan.target);
    const encryption = plan.headers[ENCRYPTION];
    const headers = { ...this.marks.ofChange([]), ...(encryption && { [ENCRYPTION]: encryption }) };
    this.kept = new Kept(plan.target, plan.signal, headers);
    this.note = new SourceNote(plan.target, this.marks, headers);
  }

  /** Copies, changes or deletes the target's object. Throws S3_CONFLICT while that must wait for the other direction or the operator. */
  async update(name: string, evidence: Evidence): Promise<void> {
    const { source, target, keeps, report } = this.plan;
    const [from, to] = [objectIn(source, name), objectIn(target, name)];
    // The target is read first. If it has nothing unsent then, the source is at least as new.
    const has = await this.targetHeadOf(name);
    const wants = await headOf(from);
    if (wants === null) return this.remove(name, evidence, has);
    mustComeFrom(source, wants);
    if (has !== null && keeps === "all") return this.adopt(name, evidence, wants, has);
    if (has === null || !this.isSameContent(wants, has))
      return this.copy(name, evidence, wants, has);
    await this.adopt(name, evidence, wants, has);
    const copied = { from, to, wants, has, headers: this.marks.ofChange(evidence.via ?? []) };
    const updates = [...lockUpdates(copied), ...(await tagUpdates(copied))];
    if (updates.length === 0) return;
    if (!(await this.mayReturn(name, evidence, wants, has))) return;
    for (const each of updates) await putAttribute(copied, each);
    await report({ kind: "updated", name });
  }

  /** A comparison lets an object of the target stand for the source's. If it has no mark, only a note shows that later. */
  private async adopt(name: string, evidence: Evidence, wants: Head, has: Head): Promise<void> {
    const cameFromTarget = evidence.stance === "hold" || this.marks.isEcho(name, viaOf(wants));
    if (evidence.last !== null || cameFromTarget) return;
    if (this.marks.originOf(name, has) === "none") await this.note.leave();
  }

  private async targetHeadOf(name: string): Promise<Head | null> {
    const { target } = this.plan;
    const key = target.prefix + name;
    if (!isOddKey(key)) return headOf(objectIn(target, name));
    // Another store may answer a request for `/a` or `a//b` with another object, or call the key invalid.
    const listed = await firstKeyOf(target, name).catch((error: unknown) => {
      if (error instanceof HttpRefusal && error.code === "USAGE") return null;
      throw error;
    });
    return listed === key ? headOf(objectIn(target, name)) : null;
  }

  private cameFromHere(name: string, has: Head): boolean {
    return ["source", "earlier"].includes(this.marks.originOf(name, has));
  }

  /** Whether the other direction has yet to bring this object, or to bring it back after a restore. */
  private isUnsent(name: string, has: Head, { via }: Evidence): boolean {
    if (has[UNSENT_HEADER] !== "true") return false;
    const origin = this.marks.originOf(name, has);
    return origin === "earlier" ? via === null : origin !== "source";
  }

  /**
   * An object that came from the target goes back only if no change of it there is still to be sent. That
   * is so after an undo, or when the target has lost it. If both objects would go back, the later one does.
   */
  private async mayReturn(
    name: string,
    evidence: Evidence,
    wants: Head,
    has: Head | null,
  ): Promise<boolean> {
    const { client, bucket: path, prefix } = this.plan.target;
    if (!this.marks.isEcho(name, viaOf(wants))) return true;
    if (has !== null && this.cameFromHere(name, has) && isLater(wants, has)) return true;
    const query = { [UNSENT_PARAMETER]: prefix + name };
    const head = await client.headersOf({ method: "HEAD", path, query });
    if (head[UNSENT_HEADER] !== "false") throw newerInTarget(objectIn(this.plan.target, name));
    // In a ring, the target's next change may be on its way through another site.
    return evidence.last !== null || head[ELSEWHERE_HEADER] !== "true";
  }

  private isSameContent(wants: Head, has: Head): boolean {
    const given = { ...wants, ...this.plan.headers };
    const [wanted, kept] = [storedHeadersOf(given), storedHeadersOf(has)];
    return (
      hasSameData(wants, has) &&
      (ENCRYPTION in has || !(ENCRYPTION in given)) &&
      Object.keys({ ...wanted, ...kept }).every(
        (name) => name === MARK_METADATA || (wanted[name] ?? "") === (kept[name] ?? ""),
      )
    );
  }

  /** Applies the rule for destroying to the target's object. Returns false if that object stays. */
  private async makeWay(
    name: string,
    evidence: Evidence,
    wants: Head | null,
    has: Head,
  ): Promise<boolean> {
    const { source, target, acceptedSource, onConflict } = this.plan;
    const { marks, kept } = this;
    const to = objectIn(target, name);
    const obstacle = {
      ...{ origin: marks.originOf(name, has), etag: bareEtagOf(has) },
      ...{ writtenMs: marks.writtenMsOf(has), rivalMs: wants && Number(wants[WRITTEN_HEADER]) },
      ...{ isUnsent: this.isUnsent(name, has, evidence), mayLackMark: target.identity === null },
      wasSent: has[COPIES_BACK_HEADER] === "true" && has[UNSENT_HEADER] === "false",
    };
    const fate = fateOf(obstacle, evidence, acceptedSource === placeId(source));
    if (fate === "hold")
      throw new HeldObject(
        "S3_CONFLICT",
        `${JSON.stringify(to.path)} stays, since the source is new to this target`,
      );
    if (fate === "keep") {
      const keptAs = await kept.object(name, to, has.etag ?? "");
      onConflict({ name, loser: "target's object", keptAs });
    } else if (fate === "stay" && wants !== null) {
      const keptAs = await kept.object(name, objectIn(source, name), wants.etag ?? "");
      onConflict({ name, loser: "source's object", keptAs });
    } else if (fate === "stay" && evidence.last !== null)
      onConflict({ name, loser: "source's deletion", keptAs: await kept.deletion(name) });
    return fate !== "stay";
  }

  private async copy(
    name: string,
    evidence: Evidence,
    wants: Head,
    has: Head | null,
  ): Promise<void> {
    const { source, target, signal, report, onConflict } = this.plan;
    const to = objectIn(target, name);
    if (has !== null && this.isUnsent(name, has, evidence) && !isLater(wants, has))
      throw newerInTarget(to);
    // A target that is filled again has lost its own objects, and its changes wait for their return.
    const isRefill = evidence.stance === "merge" && evidence.via === null;
    if (!isRefill && !(await this.mayReturn(name, evidence, wants, has))) return;
    const isObstacle = has !== null && !hasSameData(wants, has);
    if (isObstacle && !(await this.makeWay(name, evidence, wants, has))) return;
    if (has === null && wasDeletedInTarget(evidence, bareEtagOf(wants)))
      onConflict({ name, loser: "target's deletion", keptAs: await this.kept.deletion(name) });
    const headers = { ...this.plan.headers };
    const { size, etag } = await copyBetweenStores(objectIn(source, name), {
      ...{ ...to, headers, conditions: conditionOf(target, has), signal, onBytes: () => {} },
      // The backlog tries a whole object again, which is too much for one failed part.
      ...(partCountOf(wants.etag ?? "") > 1 && { retry: this.plan.retry }),
      beforeWrite: async (head) => {
        mustComeFrom(source, head);
        // The target's object has not been judged against any other data.
        if (has !== null && !isObstacle && !hasSameData(head, has)) throw changedMeanwhile(name);
        const isReturn = this.marks.isEcho(name, viaOf(head));
        if (isReturn && head[MARK_HEADER] !== wants[MARK_HEADER]) throw newerInTarget(to);
        const via = evidence.via ?? (isReturn ? [] : viaOf(head));
        Object.assign(headers, this.marks.ofCopy(name, head, via));
      },
    });
    await report({ kind: "copied", from: name, to: name, size, etag });
  }

  private async remove(name: string, evidence: Evidence, has: Head | null): Promise<void> {
    const { source, target, deletesExtra, report } = this.plan;
    // The status of a HEAD proves no absence, since a proxy may have given it.
    if ((await firstKeyOf(source, name)) === source.prefix + name)
      throw new EngineError("S3_CONFLICT", `${JSON.stringify(name)} is listed, but was not found`);
    if (has === null || !deletesExtra) return;
    // Nor does a listing, if another bucket has given it.
    await mustBeUnchanged(source);
    const to = objectIn(target, name);
    if (this.isUnsent(name, has, evidence)) throw newerInTarget(to);
    if (!(await this.makeWay(name, evidence, null, has))) return;
    const headers = { ...this.marks.ofChange(evidence.via ?? []), ...conditionOf(target, has) };
    await to.client.headersOf({ method: "DELETE", path: to.path, headers });
    await report({ kind: "deleted", name });
  }
}

const bareEtagOf = ({ etag = "" }: Head): string => etag.replaceAll('"', "");

const hasSameData = (one: Head, other: Head): boolean =>
  one.etag === other.etag && one["content-length"] === other["content-length"];

/** Which of two concurrent writes wins. Both directions of a copy give the same answer. */
function isLater(one: Head, other: Head): boolean {
  const leadMs = Number(one[WRITTEN_HEADER]) - Number(other[WRITTEN_HEADER]);
  const textOf = (head: Head): string => JSON.stringify([head.etag, storedHeadersOf(head)]);
  return leadMs === 0 ? textOf(one) > textOf(other) : leadMs > 0;
}

const changedMeanwhile = (name: string): EngineError =>
  new EngineError("S3_CONFLICT", `${JSON.stringify(name)} has changed while it was copied`);

const newerInTarget = ({ path }: RemoteObject): EngineError =>
  new EngineError(
    "S3_CONFLICT",
    `${JSON.stringify(path)} has changed in the target, whose own sync has yet to copy it`,
  );
