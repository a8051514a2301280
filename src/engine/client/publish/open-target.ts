/**
 * Opens a target of publishing by its kind.
 */
import type { PublishTarget, S3Access } from "../../node/config/publish-config.ts";
import type { Patience } from "../s3-prefix.ts";
import type { Target } from "./copy.ts";
import { dirTarget } from "./dir-target.ts";
import { S3Target } from "./s3-target.ts";

export const openTarget = (target: PublishTarget, s3: S3Access, patience: Patience): Target =>
  target.kind === "dir"
    ? dirTarget(target.name, target.path, patience)
    : new S3Target(target, s3, patience);
