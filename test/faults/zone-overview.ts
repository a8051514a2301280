/** Waits for a state of a real cluster that has three zones. */
import type { Overview } from "../../src/engine/health/overview.ts";
import { eventually } from "../cluster/eventually.ts";
import type { SettingsCluster } from "../cluster/from-settings.ts";

export const overviewOnce = (
  live: SettingsCluster,
  via: string,
  holds: (overview: Overview) => boolean,
): Promise<Overview> =>
  eventually(
    async (): Promise<Overview> => {
      await Bun.sleep(500); // an overview asks every node
      return JSON.parse((await live.probe(via, "/overview")).text);
    },
    (overview) => overview.zones !== undefined && holds(overview),
    120_000,
    ({ problems, zones }) => JSON.stringify({ problems, zones }),
  );

export const isSafe = ({ state, zones }: Overview): boolean =>
  state === "healthy" && zones.length === 3 && zones.every(({ survives }) => survives);
