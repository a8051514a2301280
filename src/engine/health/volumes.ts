/**
 * What the health model makes of the volumes' statuses: their overviews, and their problems. Pure.
 */
import type { VolumeAnswer } from "../admin/answers.ts";
import { pluralized } from "../base/text.ts";
import { DEFAULT_MIRRORS } from "../volume/map.ts";
import { type ObservedVolume, type Problem, roughDuration } from "./overview.ts";

/** More unhealthy volumes than this are counted, not named. */
export const VOLUME_PROBLEMS_MAX = 5;

export function volumesOf(volumes: readonly VolumeAnswer[]): ObservedVolume[] {
  const rank = ({ state }: ObservedVolume): number => ["degraded", "ok"].indexOf(state);
  return volumes
    .map(({ name, state, reason, sizeBytes, allocatedBytes, owner, mirrors, ...volume }) => ({
      name,
      state,
      reason,
      sizeBytes,
      allocatedBytes,
      owner,
      writeQuorum: volume.writeQuorum,
      wantedMirrors: volume.wantedMirrors,
      missingMirrors: volume.missingMirrors ?? 0,
      mirrors: mirrors.map(({ node, state, reason, resync }) => {
        const { changedBytes = 0, sentBytes = 0 } = resync ?? {};
        return {
          node,
          state,
          reason,
          resync: state === "resyncing" ? { changedBytes, sentBytes } : null,
        };
      }),
    }))
    .sort((a, b) => rank(a) - rank(b));
}

export function volumeProblem(gist: string, text = gist, name = ""): Problem {
  const fix = `see \`cairn volume ${name === "" ? "list" : `status ${name}`}\` and "Failures" in docs/volumes.md`;
  return { check: "volumes", node: null, text, gist, fix };
}

type CountedVolume = Pick<VolumeAnswer, "name" | "wantedMirrors" | "missingMirrors"> & {
  readonly mirrors: { readonly length: number };
};

/** Says that a volume has too few mirrors, and what gives it more. It is null if the volume has enough. */
export function mirrorShortage(volume: CountedVolume): { text: string; fix: string } | null {
  const { name, mirrors, wantedMirrors, missingMirrors = 0 } = volume;
  if (missingMirrors === 0) return null;
  const has = `it has ${pluralized(mirrors.length, "mirror")}`;
  if (typeof wantedMirrors === "number")
    return {
      text: `${has}, and wants ${wantedMirrors}`,
      fix: `mirrors are added by themselves on nodes that are up and have room; to make do with fewer, run \`cairn volume set ${name} --mirrors ${mirrors.length}\``,
    };
  return {
    text: `${has}, and no number of mirrors is set for it`,
    fix: `run \`cairn volume set ${name} --mirrors ${DEFAULT_MIRRORS}\` to have more added, or name the number that is enough`,
  };
}

/** Says how late a scheduled snapshot is, and why. */
export const overdueText = ({
  lateMs,
  reason,
}: NonNullable<VolumeAnswer["overdueSnapshot"]>): string =>
  `overdue by ${roughDuration(lateMs)}: ${reason}`;

export function overdueSnapshotProblems(volumes: readonly VolumeAnswer[]): Problem[] {
  const problems = volumes.flatMap(({ name, overdueSnapshot }) =>
    overdueSnapshot == null
      ? []
      : {
          ...volumeProblem(
            `a scheduled snapshot of volume ${name} is overdue`,
            `the scheduled snapshot of volume ${name} is ${overdueText(overdueSnapshot)}`,
          ),
          fix: `it is taken once that cause has ended; \`cairn volume snapshot list ${name}\` shows the space that snapshots hold, and \`cairn volume set ${name} --snapshot-schedule off\` ends the schedule, which can also keep fewer`,
        },
  );
  const moreCount = problems.length - VOLUME_PROBLEMS_MAX;
  if (moreCount <= 0) return problems;
  const more = `${pluralized(moreCount, "more volume")} with an overdue snapshot`;
  return [
    ...problems.slice(0, VOLUME_PROBLEMS_MAX),
    volumeProblem("more snapshots are overdue", more),
  ];
}

/** `removed` are the nodes that have a mirror, and are no longer members. */
export function volumeProblems(
  volumes: readonly (CountedVolume & Pick<ObservedVolume, "state" | "reason" | "mirrors">)[],
  removed: readonly string[] = [],
): Problem[] {
  const unhealthy = volumes.filter(({ state }) => state !== "ok");
  const problems = unhealthy.slice(0, VOLUME_PROBLEMS_MAX).map((volume) => {
    const mirrors = volume.mirrors
      .filter(({ state }) => state !== "clean")
      .map(({ node, state }) => `the mirror on ${node} is ${state}`);
    const gist = `volume ${volume.name} is ${volume.state}`;
    const shortage = volume.reason === null && mirrors.length === 0 ? mirrorShortage(volume) : null;
    if (shortage !== null)
      return { ...volumeProblem(gist, `${gist}: ${shortage.text}`), fix: shortage.fix };
    const why = volume.reason ?? (mirrors.join(", ") || "a mirror does not answer");
    const gone = volume.mirrors.find(({ node }) => removed.includes(node));
    if (volume.reason === null && gone !== undefined)
      return {
        ...volumeProblem(gist, `${gist}: ${why}`),
        fix: `${gone.node} has been removed, and its mirror is replaced once a member without one is up and has room; to make do with fewer, run \`cairn volume mirror remove ${volume.name} ${gone.node}\``,
      };
    return volumeProblem(gist, `${gist}: ${why}`, volume.name);
  });
  const moreCount = unhealthy.length - problems.length;
  if (moreCount > 0)
    problems.push(
      volumeProblem(
        "more volumes have problems",
        `${pluralized(moreCount, "more volume")} with problems`,
      ),
    );
  return problems;
}
