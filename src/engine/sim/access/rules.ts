/**
 * Draws policies and grants from a small vocabulary, so that they often concern the same request, and
 * writes them as their documents.
 */
import { nextBelow, nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import {
  type ModelGrant,
  PRIVATE_BUCKET,
  PUBLIC_BUCKET,
  type Rule,
  type RuleCondition,
} from "./model.ts";

export const GROUPS = ["staff", "guests"];
export const POLICIES = ["first", "second", "third"];
/** A bucket that anybody may try to create. */
export const NEW_BUCKET = "fresh";
const FOLDERS = ["", "", "a/", "b/", "b/f/"];
const OBJECT_ACTIONS = ["GetObject", "GetObjectTagging", "PutObject", "DeleteObject"];
const CREATE_ACTIONS = ["CreateBucket", "PutBucketAcl", "PutBucketOwnershipControls"];
const ADMIN_ACTIONS = [
  "CreateUser",
  "DeleteUser",
  "ListUsers",
  "EnableUser",
  "GetGroup",
  "EnableGroup",
  "AddUserToGroup",
  "CreatePolicy",
  "AttachUserOrGroupPolicy",
  "CreateServiceAccount",
  "UpdateServiceAccount",
].map((action) => `admin:${action}`);
/** The actions that only a Deny can decide. */
const REVERSE_ACTIONS = ["admin:DisableUser", "admin:DisableGroup", "admin:RemoveUserFromGroup"];

/** Every deadline is a multiple of this, so that two of them are either equal or far apart. */
export const DEADLINE_STEP_MS = 5_000;

export const drawDeadline = (rng: Prng, nowMs: number): number =>
  (Math.floor(nowMs / DEADLINE_STEP_MS) + 1 + nextBelow(rng, 4)) * DEADLINE_STEP_MS;

export const drawSubset = <T>(rng: Prng, all: readonly T[], chance = 0.5): T[] =>
  all.filter(() => nextChance(rng, chance));

function drawSome(rng: Prng, all: readonly string[], chance: number): string[] {
  const some = drawSubset(rng, all, chance);
  return some.length > 0 ? some : [pickRandom(rng, all)];
}

/** A statement on objects or on listing, as a bucket's policy may have it. */
function drawDataRule(rng: Prng, nowMs: number, bucket: string): Rule {
  const isAllow = nextChance(rng, 0.65);
  const condition: RuleCondition | null = nextChance(rng, 0.15)
    ? { kind: "before", atMs: drawDeadline(rng, nowMs) }
    : null;
  const rule = { isAllow, bucket, condition, folder: pickRandom(rng, FOLDERS) };
  if (nextChance(rng, 0.1)) return { ...rule, actions: ["PutObject"], condition: { kind: "once" } };
  if (nextChance(rng, 0.3))
    return {
      ...rule,
      folder: null,
      actions: drawSome(rng, ["ListBucket", "ListenBucketNotification"], 0.7),
    };
  return { ...rule, actions: drawSome(rng, OBJECT_ACTIONS, isAllow ? 0.7 : 0.4) };
}

function drawNamedRule(rng: Prng, nowMs: number): Rule {
  const plain = { isAllow: true, bucket: "", folder: null, condition: null };
  const kind = nextBelow(rng, 10);
  if (kind < 2) return { ...plain, actions: drawSome(rng, ADMIN_ACTIONS, 0.7) };
  if (kind === 2) return { ...plain, isAllow: false, actions: drawSome(rng, REVERSE_ACTIONS, 0.7) };
  if (kind === 3)
    return { ...plain, bucket: NEW_BUCKET, actions: drawSome(rng, CREATE_ACTIONS, 0.6) };
  const rule = drawDataRule(rng, nowMs, nextChance(rng, 0.8) ? PRIVATE_BUCKET : PUBLIC_BUCKET);
  if (nextChance(rng, 0.75)) return rule;
  return { ...rule, condition: { kind: "group", group: pickRandom(rng, GROUPS) } };
}

/** A named or an inline policy. */
export const drawPolicy = (rng: Prng, nowMs: number): Rule[] =>
  Array.from({ length: 2 + nextBelow(rng, 4) }, () => drawNamedRule(rng, nowMs));

export const drawBucketPolicy = (rng: Prng, nowMs: number, keys: readonly string[]): Rule[] =>
  Array.from({ length: 1 + nextBelow(rng, 3) }, () => ({
    ...drawDataRule(rng, nowMs, PRIVATE_BUCKET),
    principal: nextChance(rng, 0.2) ? "*" : pickRandom(rng, keys),
  }));

export const drawGrants = (rng: Prng): ModelGrant[] =>
  Array.from({ length: 1 + nextBelow(rng, 2) }, () => ({
    bucket: nextChance(rng, 0.8) ? PRIVATE_BUCKET : PUBLIC_BUCKET,
    folder: pickRandom(rng, FOLDERS),
    rights: drawSome(rng, [..."rwld"], 0.6).join(""),
  }));

export const grantLine = ({ bucket, folder, rights }: ModelGrant): string =>
  `${bucket}${folder === "" ? "" : `/${folder}*`}:${rights}`;

function conditionOf(condition: RuleCondition): object {
  if (condition.kind === "once") return { Null: { "s3:if-none-match": "false" } };
  if (condition.kind === "group")
    return { "ForAnyValue:StringEquals": { "aws:groups": condition.group } };
  return { DateLessThan: { "aws:CurrentTime": new Date(condition.atMs).toISOString() } };
}

export const documentOf = (rules: readonly Rule[]): object => ({
  Version: "2012-10-17",
  Statement: rules.map(({ isAllow, actions, bucket, folder, condition, principal }) => ({
    Effect: isAllow ? "Allow" : "Deny",
    Principal: principal && { AWS: principal },
    Action: bucket === "" ? actions : actions.map((action) => `s3:${action}`),
    Resource:
      bucket === "" ? undefined : `arn:aws:s3:::${bucket}${folder === null ? "" : `/${folder}*`}`,
    Condition: condition === null ? undefined : conditionOf(condition),
  })),
});
