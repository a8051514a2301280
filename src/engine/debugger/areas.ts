/**
 * The list of subsystems ("areas") available to scenarios and seed runs, in the order that help
 * shows them. Adding one takes one import and one line here.
 */

import { assignArea } from "./assignment/area.ts";
import { foundingArea } from "./founding/area.ts";
import { lifeArea } from "./life/area.ts";
import { logArea, mergeArea, promotionArea, witnessArea } from "./log/area.ts";
import { auditArea, intakeArea, nodeArea, slowArea } from "./node/area.ts";
import { accessArea, erasureArea, expiryArea, healingArea, s3Area } from "./s3/area.ts";
import { feedArea } from "./s3/feed-area.ts";
import { syncArea } from "./sync/area.ts";
import type { Area } from "./verbs/area.ts";
import { attachArea, snapshotArea, volumeArea } from "./volume/area.ts";

export const areas: readonly Area[] = [
  mergeArea,
  logArea,
  promotionArea,
  witnessArea,
  syncArea,
  s3Area,
  volumeArea,
  snapshotArea,
  attachArea,
  assignArea,
  nodeArea,
  auditArea,
  erasureArea,
  healingArea,
  expiryArea,
  accessArea,
  foundingArea,
  slowArea,
  intakeArea,
  feedArea,
  lifeArea,
];
