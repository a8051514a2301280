/**
 * `cairn s3`: the commands of the S3 service (docs/s3.md), in the order that help shows them.
 */

import type { CommandSpec } from "../cli/spec.ts";
import { s3Trace } from "../requests/trace.ts";
import { s3Access } from "./access.ts";
import { s3AllowReduced } from "./allow-reduced.ts";
import { s3Audit } from "./audit/audit.ts";
import { bucketAudit } from "./audit/bucket.ts";
import { s3History } from "./audit/history.ts";
import { s3Proof, s3Verify } from "./audit/proof.ts";
import { bucketCreate } from "./bucket/create.ts";
import { bucketDelete } from "./bucket/delete.ts";
import { bucketWebsite } from "./bucket/website.ts";
import { bucketClass, s3Coding } from "./coding.ts";
import { bucketExpire } from "./expire.ts";
import { identityCommands } from "./identities.ts";
import { s3Import } from "./import.ts";
import { issuerCommands } from "./issuers.ts";
import { keyCreate, keyList, keyRevoke, keyUpdate } from "./keys.ts";
import { bucketList, s3Head, s3Ls, s3Presign, s3Rm } from "./objects.ts";
import { s3Gc, s3Scrub, s3Status } from "./operate.ts";
import { bucketAcls, bucketPrivate, bucketPublic } from "./public.ts";
import { roleCommands } from "./roles.ts";
import { bucketCors, bucketLifecycle, bucketPolicy, bucketVersioning } from "./settings.ts";
import { bucketShare } from "./share.ts";
import { s3Skip } from "./skip.ts";
import { transferCommands } from "./transfer.ts";
import { bucketQuota, s3Du } from "./usage.ts";
import { s3Unwatch } from "./watch.ts";

export const s3Commands: readonly CommandSpec[] = [
  bucketCreate,
  bucketList,
  bucketDelete,
  bucketShare,
  bucketPublic,
  bucketPrivate,
  bucketAcls,
  bucketExpire,
  bucketVersioning,
  bucketPolicy,
  bucketLifecycle,
  bucketCors,
  bucketWebsite,
  bucketQuota,
  bucketClass,
  bucketAudit,
  s3Ls,
  s3Du,
  ...transferCommands,
  s3Import,
  s3Head,
  s3Rm,
  s3Presign,
  s3Access,
  s3Trace,
  s3Unwatch,
  s3Skip,
  s3Proof,
  s3Verify,
  s3Audit,
  s3History,
  keyCreate,
  keyList,
  keyUpdate,
  keyRevoke,
  ...identityCommands,
  ...issuerCommands,
  ...roleCommands,
  s3Status,
  s3Coding,
  s3AllowReduced,
  s3Gc,
  s3Scrub,
];
