/**
 * The marks by which the CSI driver tells a Kubernetes from its copies (docs/design/csi.md). Each is a retired
 * name that no volume can have, and a site's greatest counts, so a late request changes nothing.
 */
import type { AdminHandlers } from "../../../admin/admin.ts";
import { mustHaveVolumeGrants } from "../../../admin/volume-access.ts";
import { fromUtf8 } from "../../../base/bytes.ts";
import { EngineError } from "../../../base/errors.ts";
import { originOf, SITE_MARK } from "../../../csi/ownership.ts";
import { shortDigest } from "../../../csi/requests.ts";
import { toPromise } from "../../../host/task.ts";
import { expectKind } from "../../../kv/api/routes.ts";
import type { NodeParts } from "../../../operations/deps.ts";
import { prefixEnd, replicatedKeys } from "../../../store/keys.ts";
import { claimStatus } from "../../../volume/assignment/rules.ts";

type Parts = Pick<NodeParts, "ask" | "replica">;
type Claimed = Parameters<typeof originOf>[0];
type Reads = AdminHandlers<"GET /volumes" | "GET /volumes/:name">;

const MARKER = "!site:";
const SITE_DIGITS = 16;

/** The beginning of the markers of a volume's Kubernetes, or null if it has none. */
function markerOf(volume: Claimed): string | null {
  const { site } = originOf(volume);
  return site === null ? null : `${MARKER}${shortDigest(site).slice(0, SITE_DIGITS)}:`;
}

/** What follows `marker` in each retired name that begins with it, in order. */
function markersAfter({ replica }: Parts, marker: string): string[] {
  const prefix = replicatedKeys.volumeRetired(marker);
  return replica.chosen((view) =>
    Array.from(view.range(prefix, prefixEnd(prefix)), ({ key }) =>
      fromUtf8(key.subarray(prefix.length)),
    ),
  );
}

/** Adds the marks to the reads that a quorum has confirmed, and the route that raises one. */
export function siteMarkHandlers(
  reads: Reads,
  parts: () => Parts,
): Reads & AdminHandlers<"POST /csi/site-mark"> {
  const marked = (volume: Claimed): object => {
    const marker = markerOf(volume);
    if (marker === null) return volume;
    return { ...volume, siteMark: markersAfter(parts(), marker).at(-1) ?? "" };
  };
  return {
    async "GET /volumes"(call) {
      const answer = await reads["GET /volumes"](call);
      if (call.query.get("consistency") === null || !("volumes" in answer)) return answer;
      return { ...answer, volumes: answer.volumes.map(marked) } as typeof answer;
    },
    async "GET /volumes/:name"(call) {
      const answer = await reads["GET /volumes/:name"](call);
      if (call.query.get("consistency") === null || !("name" in answer)) return answer;
      return marked(answer) as typeof answer;
    },
    async "POST /csi/site-mark"({ caller, body: { name, mark }, timeoutMs }) {
      mustHaveVolumeGrants(caller, "POST /volumes/:name/set", name, {});
      if (!SITE_MARK.test(mark))
        throw new EngineError("USAGE", `${JSON.stringify(mark)} is no mark of a Kubernetes`);
      const { ask } = parts();
      const listed = await toPromise(
        ask({ kind: "volume.list", local: false, stored: [] }, timeoutMs),
      );
      const { maps } = expectKind(listed, "volume.maps");
      const markers = new Map(maps.map((map) => [map.name, markerOf(claimStatus(map))]));
      const marker = markers.get(name);
      if (marker == null)
        throw new EngineError(
          "NOT_FOUND",
          `no Kubernetes has a volume named ${JSON.stringify(name)}`,
        );
      const retire = async (name: string, isRetired: boolean): Promise<void> => {
        const answer = await toPromise(ask({ kind: "volume.retire", name, isRetired }, timeoutMs));
        expectKind(answer, "volume.name");
      };
      const before = markersAfter(parts(), MARKER).map((rest) => MARKER + rest);
      await retire(marker + mark, true);
      // The site's older marks go, and so do those of sites that have no volume left.
      for (const each of before) {
        const isOrphan = !markers.values().some((kept) => kept !== null && each.startsWith(kept));
        if (isOrphan || (each.startsWith(marker) && each < marker + mark))
          await retire(each, false);
      }
      return {};
    },
  };
}
