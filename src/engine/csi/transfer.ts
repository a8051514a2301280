/**
 * Gives volumes to another Kubernetes, as after a disaster. A transfer can be repeated.
 */
import { EngineError } from "../base/errors.ts";
import { escapeLine, shellQuote } from "../base/text.ts";
import type { CsiCluster } from "./cluster.ts";
import {
  assigningSite,
  type ClaimedVolume,
  isAssignedBy,
  mayHaveWriter,
  originOf,
  transferredOrigin,
} from "./ownership.ts";

/** Chooses one volume by its name, or all those of a Kubernetes. */
export type TransferChoice = { readonly name: string } | { readonly from: string };

/** Whether a machine of another Kubernetes has the volume. An operator's assignment stays. */
const isAssignedElsewhere = (volume: ClaimedVolume, to: string): boolean =>
  assigningSite(volume) !== null && !isAssignedBy(volume, { name: to, authority: "" });

async function chosenVolumes(
  cluster: CsiCluster,
  choice: TransferChoice,
): Promise<ClaimedVolume[]> {
  if ("name" in choice) {
    const found = await cluster.request("GET /volumes/:name", choice);
    if (found.needsAssignment === true) return [found];
    throw new EngineError("VOLUME_CONFLICT", `${found.name} has no claim`, {
      hint: "it belongs to the first Kubernetes whose pod uses it",
    });
  }
  const { volumes } = await cluster.request("GET /volumes", {});
  // A transfer that was interrupted has left an assignment of the former Kubernetes.
  const isChosen = (volume: ClaimedVolume): boolean =>
    [originOf(volume).site, assigningSite(volume)].includes(choice.from);
  const chosen = volumes.filter(isChosen);
  if (chosen.length > 0) return chosen;
  const sites = new Set(volumes.flatMap((each) => originOf(each).site ?? []));
  throw new EngineError("NOT_FOUND", `no volume belongs to ${choice.from}`, {
    hint: escapeLine(`the volumes belong to: ${[...sites].join(", ") || "no Kubernetes"}`),
  });
}

function checkAbandoned(volume: ClaimedVolume): void {
  const { name, assignment, state } = volume;
  if (assignment == null || !mayHaveWriter(volume)) return;
  const use = state === "suspended" ? "is suspended, and may be" : "is";
  throw new EngineError(
    "VOLUME_ASSIGNED",
    escapeLine(`${name} ${use} in use on ${assignment.machine}`),
    {
      hint: escapeLine(
        `stop that machine or its pods; to fail their disk instead, run \`cairn volume assign ${name} none --expected ${shellQuote(assignment.attachment)}\``,
      ),
    },
  );
}

/** Returns the names of the chosen volumes. Nothing changes if another Kubernetes still uses one of them. */
export async function transferVolumes(
  cluster: CsiCluster,
  choice: TransferChoice,
  to: string,
): Promise<string[]> {
  const volumes = await chosenVolumes(cluster, choice);
  for (const volume of volumes) if (isAssignedElsewhere(volume, to)) checkAbandoned(volume);
  for (const volume of volumes) {
    const { name, assignment } = volume;
    // The site changes first, so that the former one cannot assign the volume again.
    if (originOf(volume).site !== to) {
      const body = { claimOrigin: transferredOrigin(volume, to) };
      await cluster.request("POST /volumes/:name/set", { name, body });
    }
    if (assignment == null || !isAssignedElsewhere(volume, to)) continue;
    const body = { expected: assignment.attachment, attachment: null, machine: null };
    await cluster.request("POST /volumes/:name/assign", { name, body });
  }
  return volumes.map(({ name }) => name);
}
