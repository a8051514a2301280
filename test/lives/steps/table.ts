/** All steps, by topic. A life has the first topic and a few of the others. */
import type { Step } from "../life.ts";
import { accidentSteps } from "./accidents.ts";
import { backupSteps } from "./backups.ts";
import { bucketSteps, publishingSteps } from "./buckets.ts";
import { upgrade } from "./founding.ts";
import { keySteps, userSteps } from "./identities.ts";
import { memberSteps, restartSteps } from "./members.ts";
import { objectSteps } from "./objects.ts";
import { importSteps } from "./old-store.ts";
import { sealSteps } from "./sealing.ts";
import { siteSteps } from "./second-site.ts";
import { settingSteps } from "./settings.ts";
import { storeSteps } from "./store.ts";
import { volumeSteps } from "./volumes.ts";

export type Topic = {
  /** What clients store, who may use it, or what happens to the cluster. */
  readonly side: "data" | "access" | "operation";
  readonly steps: readonly Step[];
  /** The steps with which a life that has this topic begins, so that the others find something to act on. */
  readonly first?: readonly string[];
};

export const OBJECTS: Topic = {
  side: "data",
  steps: [...objectSteps, ...bucketSteps],
  first: ["create a bucket", ...Array.from({ length: 4 }, () => "put an object")],
};

export const TOPICS: Readonly<Record<string, Topic>> = {
  store: { side: "data", steps: storeSteps, first: ["put a key"] },
  volumes: { side: "data", steps: volumeSteps, first: ["create a volume", "write to a volume"] },
  publishing: {
    side: "access",
    steps: publishingSteps,
    first: ["create a key", "turn a website on"],
  },
  keys: { side: "access", steps: keySteps, first: ["create a key"] },
  users: { side: "access", steps: userSteps, first: ["create a user"] },
  restarts: { side: "operation", steps: [...restartSteps, ...settingSteps] },
  sealing: { side: "operation", steps: sealSteps, first: ["seal the nodes, or change their key"] },
  members: { side: "operation", steps: memberSteps },
  accidents: { side: "operation", steps: accidentSteps },
  backups: { side: "operation", steps: backupSteps, first: ["back up"] },
  imports: { side: "operation", steps: importSteps, first: ["import the old store"] },
  sites: { side: "operation", steps: siteSteps, first: ["set up a second site"] },
};

export const STEPS: readonly Step[] = [
  upgrade,
  ...[OBJECTS, ...Object.values(TOPICS)].flatMap(({ steps }) => steps),
];
