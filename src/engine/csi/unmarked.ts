/**
 * Migrates the volumes that 0.9.0 has made, whose maps do not say to which Kubernetes they belong. The node
 * plugin marks those that it holds. The controller marks the others here, if their claims prove it.
 */
import { findVolume } from "./cluster.ts";
import type { ControllerDeps } from "./controller.ts";
import { unlessRefused } from "./errors.ts";
import { isBoundToFirstClaim } from "./kubernetes.ts";
import { isUnmarked, originInUseBy } from "./ownership.ts";
import { type RetryDeps, retryUntilDone } from "./retry.ts";

export function markBoundVolumes(
  deps: ControllerDeps & RetryDeps,
  until: AbortSignal,
): Promise<void> {
  const { cluster, kubernetes } = deps;
  return retryUntilDone(deps, "mark this Kubernetes' volumes", until, async () => {
    const { volumes } = await cluster.request("GET /volumes", {});
    for (const { name } of volumes.filter(isUnmarked)) {
      if (!(await isBoundToFirstClaim(kubernetes, name))) continue;
      const found = await findVolume(cluster, name);
      if (found === null || !isUnmarked(found)) continue;
      const body = { claimOrigin: originInUseBy(found, await kubernetes.site()) };
      await unlessRefused(cluster.request("POST /volumes/:name/set", { name, body }), "NOT_FOUND");
    }
  });
}
