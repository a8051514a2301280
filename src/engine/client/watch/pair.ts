/**
 * The two places of a watched copy. For one name it gathers the facts, lets the table of `verdict.ts`
 * decide, and then acts (docs/design/watch.md).
 */
import { EngineError } from "../../base/errors.ts";
import { unreachable } from "../../base/invariant.ts";
import {
  BEHIND_HEADER,
  COPIES_BACK_HEADER,
  ELSEWHERE_HEADER,
  MARK_HEADER,
  STAMP_HEADER,
  UNSENT_HEADER,
  UNSENT_PARAMETER,
  WRITTEN_HEADER,
} from "../../s3/metadata/feed/copies.ts";
import { aclUpdates, lockUpdates, putAttribute, tagUpdates } from "../copier/attributes.ts";
import type { CopyPlan } from "../copier/copier.ts";
import { partCountOf } from "../copier/digests.ts";
import { copyBetweenStores, type RemoteObject } from "../copier/remote-copy.ts";
import { ENCRYPTION, storedHeadersOf } from "../copier/server-copy.ts";
import type { UploadTarget } from "../multipart.ts";
import { isOddKey } from "../other-store.ts";
import { HttpRefusal, type RetryPolicy } from "../retry.ts";
import type { Evidence } from "./evidence.ts";
import { Kept } from "./kept.ts";
import { Marks, viaOf } from "./marks.ts";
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
import { Removals } from "./removals.ts";
import { SourceNote } from "./source-note.ts";
import { type Facts, type TargetObject, type Verdict, verdictOf } from "./verdict.ts";
import type { Watermark } from "./watermark.ts";

/** What has lost against the other site, and its name in the target's folder of kept objects. */
export type Conflict = {
  readonly name: string;
  readonly loser: "target's object" | "source's object" | "target's deletion" | "source's deletion";
  readonly keptAs: string;
};

/** An object that only the target has and that stays, or one that the target had lost. */
export type Finding = { readonly kind: "spared" | "lost"; readonly name: string };

export type PairPlan = Pick<CopyPlan, "keeps" | "deletesExtra" | "signal" | "report"> &
  Pick<UploadTarget, "headers"> & {
    readonly source: WatchedPlace;
    readonly target: WatchedPlace;
    readonly watermark: Watermark;
    /** The policy for the start, for each page of a listing, and for each part of a large object. */
    readonly retry: RetryPolicy;
    /** The ID of a new source that the operator wants the target to follow. */
    readonly acceptedSource: string | null;
    onConflict(conflict: Conflict): void;
    onFinding(finding: Finding): void;
  };

/** The refusal to touch an object that a new source has never had. */
export class HeldObject extends EngineError {}

/** What both places have answered about a name, and the facts that follow from that. */
type Sight = {
  readonly name: string;
  readonly wants: Head | null;
  readonly has: Head | null;
  readonly facts: Facts;
  /** Gives the target's object the source's tags and locks. */
  amend(): Promise<void>;
};

export class Pair {
  readonly marks: Marks;
  readonly note: SourceNote;
  private readonly plan: PairPlan;
  private readonly kept: Kept;
  private readonly removals: Removals;

  constructor(plan: PairPlan) {
    this.plan = plan;
    this.marks = new Marks(plan.source, plan.target);
    const encryption = plan.headers[ENCRYPTION];
    const headers = { ...this.marks.ofChange([]), ...(encryption && { [ENCRYPTION]: encryption }) };
    this.kept = new Kept(plan.target, plan.signal, headers);
    this.removals = new Removals(plan.source, plan.target);
    this.note = new SourceNote(plan.target, this.marks, headers);
  }

  /** Copies, changes or deletes the target's object. Throws S3_CONFLICT while that must wait for the other direction or the operator. */
  async update(name: string, evidence: Evidence): Promise<void> {
    const sight = await this.gather(name, evidence);
    await this.act(sight, verdictOf(sight.facts));
  }

  private async gather(name: string, evidence: Evidence): Promise<Sight> {
    const { source, target, keeps, deletesExtra, acceptedSource } = this.plan;
    const [from, to] = [objectIn(source, name), objectIn(target, name)];
    // The target is read first. If it has nothing unsent then, the source is at least as new.
    const has = await this.targetHeadOf(name);
    const wants = await headOf(from);
    if (wants === null) await this.mustBeAbsent(name, has !== null && deletesExtra);
    else mustComeFrom(source, wants);
    const overwrites = keeps !== "all";
    const headers = this.marks.ofChange(evidence.last?.via ?? []);
    const both = wants && has && { from, to, wants, has, headers };
    const isAlike = both !== null && this.isSameContent(both.wants, both.has);
    const updates =
      isAlike && overwrites
        ? [...aclUpdates(both), ...lockUpdates(both), ...(await tagUpdates(both))]
        : [];
    const ofAlike = updates.length > 0 ? "attributes" : "none";
    const ofUnlike = both !== null && hasSameData(both.wants, both.has) ? "headers" : "data";
    const isRefilled = evidence.reason === "refill" && wants !== null && has === null;
    const facts: Facts = {
      ...evidence,
      source: wants && {
        etag: bareEtagOf(wants),
        writtenMs: Number(wants[WRITTEN_HEADER]),
        isEcho: this.marks.isEcho(name, viaOf(wants)),
        isRecentEcho: new Marks(target, source).originOf(name, wants) === "source",
      },
      target: has && (await this.targetObjectOf(name, has)),
      difference: isAlike ? ofAlike : ofUnlike,
      isSourceLater: both !== null && isLater(both.wants, both.has),
      outbox: null,
      wasReceived: false,
      removed: isRefilled ? await this.removals.of(name) : [],
      deletesExtra,
      overwrites,
      isAccepted: acceptedSource === this.marks.ownId,
    };
    const amend = async (): Promise<void> => {
      if (both !== null) for (const each of updates) await putAttribute(both, each);
    };
    return { name, wants, has, facts, amend };
  }

  private async act(sight: Sight, verdict: Verdict): Promise<void> {
    const { name, wants, has, facts } = sight;
    const { target, watermark, report, onConflict } = this.plan;
    const to = objectIn(target, name);
    switch (verdict) {
      case "none":
        return;
      case "ask": {
        const outbox = await this.outboxOf(name);
        const wasReceived = await watermark.covers(Number(wants?.[STAMP_HEADER]));
        return this.act(sight, verdictOf({ ...facts, outbox, wasReceived }));
      }
      case "wait":
        throw newerInTarget(to);
      case "hold":
        throw new HeldObject(
          "S3_CONFLICT",
          `${JSON.stringify(to.path)} stays, since the source is new to this target`,
        );
      case "adopt":
        // What another copy has brought to the source may come from a site that still sends to the target.
        if (wants !== null && has !== null && viaOf(wants).length === 0) this.note.adopt(has);
        return;
      case "amend":
        await sight.amend();
        return report({ kind: "updated", name });
      case "follow":
        return this.follow(sight);
      case "displace": {
        const keptAs = await this.kept.object(name, to, has?.etag ?? "");
        onConflict({ name, loser: "target's object", keptAs });
        return this.follow(sight);
      }
      case "revive":
        // A rebuilt bucket lacks the object too, and another store may fail to tell whether it is one.
        if ((await mustBeUnchanged(target)).history === target.history)
          onConflict({ name, loser: "target's deletion", keptAs: await this.kept.deletion(name) });
        return this.follow(sight);
      case "stay":
        return this.keepLoser(sight);
      default:
        return unreachable(verdict);
    }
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

  private async targetObjectOf(name: string, has: Head): Promise<TargetObject> {
    return {
      etag: bareEtagOf(has),
      writtenMs: this.marks.writtenMsOf(has),
      origin: await this.note.originOf(name, has),
      isSent: has[COPIES_BACK_HEADER] === "true" ? has[UNSENT_HEADER] === "false" : null,
      cannotBeMarked: this.marks.lacksRoom(name, has),
    };
  }

  private async mustBeAbsent(name: string, mayDelete: boolean): Promise<void> {
    const { source } = this.plan;
    // The status of a HEAD proves no absence, since a proxy may have given it.
    if ((await firstKeyOf(source, name)) === source.prefix + name)
      throw new EngineError("S3_CONFLICT", `${JSON.stringify(name)} is listed, but was not found`);
    // Nor does a listing, if another bucket has given it.
    if (mayDelete) await mustBeUnchanged(source);
  }

  private async outboxOf(name: string): Promise<Facts["outbox"]> {
    const { client, bucket: path, prefix, identity } = this.plan.target;
    if (identity === null) return "empty";
    const query = { [UNSENT_PARAMETER]: prefix + name };
    const head = await client.headersOf({ method: "HEAD", path, query });
    if (head[UNSENT_HEADER] !== "false") return "waiting";
    if (head[BEHIND_HEADER] === "true") return "behind";
    return head[ELSEWHERE_HEADER] === "true" ? "elsewhere" : "empty";
  }

  private isSameContent(wants: Head, has: Head): boolean {
    const given = { ...wants, ...this.plan.headers };
    const [wanted, kept] = [storedHeadersOf(given), storedHeadersOf(has)];
    return (
      hasSameData(wants, has) &&
      (ENCRYPTION in has || !(ENCRYPTION in given)) &&
      Object.keys({ ...wanted, ...kept }).every(
        (name) => (wanted[name] ?? "") === (kept[name] ?? ""),
      )
    );
  }

  /** Keeps the source's object or deletion, which has lost against the target's object. */
  private async keepLoser({ name, wants, facts }: Sight): Promise<void> {
    const { source, onConflict, onFinding } = this.plan;
    if (wants !== null) {
      const keptAs = await this.kept.object(name, objectIn(source, name), wants.etag ?? "");
      onConflict({ name, loser: "source's object", keptAs });
    } else if (facts.last !== null)
      onConflict({ name, loser: "source's deletion", keptAs: await this.kept.deletion(name) });
    else onFinding({ kind: "spared", name });
  }

  private async follow(sight: Sight): Promise<void> {
    const { name, wants, has, facts } = sight;
    const { target, report } = this.plan;
    if (wants !== null) return this.copy(sight, wants);
    const { client, path } = objectIn(target, name);
    const headers = { ...this.marks.ofChange(facts.last?.via ?? []), ...conditionOf(target, has) };
    await client.headersOf({ method: "DELETE", path, headers });
    await report({ kind: "deleted", name });
  }

  private async copy({ name, has, facts }: Sight, wants: Head): Promise<void> {
    const { source, target, signal, report, onFinding } = this.plan;
    const to = objectIn(target, name);
    const headers = { ...this.plan.headers };
    const { size, etag } = await copyBetweenStores(objectIn(source, name), {
      ...to,
      headers,
      conditions: conditionOf(target, has),
      signal,
      onBytes: () => {},
      // The backlog tries a whole object again, which is too much for one failed part.
      ...(partCountOf(wants.etag ?? "") > 1 && { retry: this.plan.retry }),
      beforeWrite: async (head) => {
        mustComeFrom(source, head);
        // The target's object was not kept aside, since the source had its data.
        if (facts.difference === "headers" && !hasSameData(head, wants))
          throw changedMeanwhile(name);
        const isReturn = this.marks.isEcho(name, viaOf(head));
        if (isReturn && head[MARK_HEADER] !== wants[MARK_HEADER]) throw newerInTarget(to);
        const via = facts.last?.via ?? (isReturn ? [] : viaOf(head));
        Object.assign(headers, this.marks.ofCopy(name, head, via));
      },
    });
    await report({ kind: "copied", from: name, to: name, size, etag });
    if (facts.reason === "check") onFinding({ kind: "lost", name });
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
    `${JSON.stringify(path)} has a change in the target that is not sent; \`cairn s3 status\` there says why`,
  );
