/** Deliberate bugs that a suspend or a router's restart shows. */
import type { Mutant } from "../mutant.ts";

const OLD_CLOCK = ['(): SystemClock => «"CLOCK_BOOTTIME"»', '"CLOCK_MONOTONIC"'] as const;

export const smallSiteMutants: readonly Mutant[] = [
  { name: "site.leader-clock-stops-in-suspend", area: "sync", edits: [OLD_CLOCK] },
  { name: "site.owner-clock-stops-in-suspend", area: "volume", edits: [OLD_CLOCK] },
  {
    name: "site.volume-link-not-dialled-again",
    area: "volume",
    edits: [["this.sentRequest(ONE_WAY_ID);", "void 0;"]],
  },
];
