/**
 * What `cairn doctor` and the page advise (docs/operations.md): the problems of the health model, and
 * what is wrong with the machines and settings, each with its fix. Pure.
 */

import type { AnswerTo } from "../admin/table.ts";
import { escapeLine } from "../base/text.ts";
import * as machines from "./machines.ts";
import type { DoctorFinding, Problem } from "./overview.ts";
import { LOG_SECONDARIES, quorumFix, quorumGist, quorumText } from "./quorums.ts";
import { checkClientPorts, checkReachability } from "./reachability.ts";
import { rekorFindings } from "./rekor.ts";
import { isOldRelease } from "./reports.ts";
import { checkSettings } from "./settings.ts";

type Survey = machines.Survey;
type Found = machines.CheckFinding;

export const WINDOW_MODE_WARNING =
  "in the mode window, unflushed writes are lost if the owner and the client's node die together, and a client that reconnects by itself is not told";

/** The findings by check, including the checks that found nothing. */
export function runDoctorChecks(survey: Survey): Readonly<Record<string, readonly Found[]>> {
  const shared = (name: Problem["check"]): Found[] =>
    survey.health.problems
      .filter(({ check }) => check === name)
      .map(({ node, text, gist, fix }) => ({ node, problem: text, gist, fix }));
  // Prefer the nodes' own link probes to the health model's problems, since they name addresses and
  // causes.
  const unreached = checkReachability(survey);
  const hasRefused = survey.nodes.some(({ error }) => isOldRelease(error));
  return {
    reachability: unreached.length > 0 || hasRefused ? unreached : shared("reachability"),
    health: [...shared("health"), ...refusedStarts(survey)],
    clocks: machines.checkClocks(survey),
    versions: machines.checkNodeVersions(survey),
    settings: checkSettings(survey),
    disk: [...shared("disk"), ...machines.checkSharedDisks(survey)],
    descriptors: machines.checkDescriptors(survey),
    "key-files": [...machines.checkKeyFiles(survey), ...machines.checkSeals(survey)],
    quorums: margins(survey),
    log: [...shared("log"), ...refusedTakeovers(survey), ...rekorFindings(survey)],
    volumes: [...shared("volumes"), ...answerModes(survey), ...lostClaims(survey)],
    s3: [
      ...shared("s3"),
      ...heldGarbage(survey),
      ...machines.leftoverAccess(survey),
      ...machines.failingProviders(survey),
      ...machines.checkRequests(survey),
    ],
    ports: [...machines.checkOpenPorts(survey), ...checkClientPorts(survey), ...shared("ports")],
  };
}

export const findingsIn = (checks: ReturnType<typeof runDoctorChecks>): DoctorFinding[] =>
  Object.entries(checks).flatMap(([check, all]) =>
    all.map(({ node, problem, fix }) => ({ check, node, problem, fix })),
  );

/** The summaries of all that `cairn status` and `cairn doctor` report, each once. */
export function findingSummaries(survey: Survey): string[] {
  const all = [...survey.health.problems, ...Object.values(runDoctorChecks(survey)).flat()];
  return [...new Set(all.map(({ gist }) => gist))];
}

/** Reports each quorum that is lost or cannot lose another node, except a working quorum of a single member. */
function margins({ health }: Survey): Found[] {
  return health.quorums.flatMap((quorum) => {
    const { members, unknown, loss } = quorum;
    // Members in an unknown state count as working here, since each is reported separately.
    const margin = quorum.margin + unknown.length;
    if (margin > 0 || (margin === 0 && members.length === 1)) return [];
    const effect = margin < 0 ? `so ${loss}` : `so after one more failure ${loss}`;
    return {
      node: null,
      problem: `${quorumText(quorum)}, ${effect}`,
      gist: quorumGist(quorum),
      fix: quorumFix(quorum),
    };
  });
}

/** Finds nodes that could not restart. A key with the wrong file mode is left to the check `key-files`. */
const refusedStarts = ({ nodes }: Survey): Found[] =>
  nodes.flatMap(({ id, facts }) => {
    if (facts?.start?.refusal == null || facts.start.refusal.code === "IDENTITY_MODE") return [];
    const problem = `could not start again: ${facts.start.refusal.text}`;
    const fix = "correct that file or setting before the node stops";
    return { node: id, problem, gist: `node ${id} could not start again`, fix };
  });

/**
 * Whether a node's witness policy differs from the primary's, which alone is known to work. Without a
 * primary, it is compared with every other node's.
 */
export function witnessPolicyDiffers(
  { facts }: machines.SurveyedNode,
  { nodes }: Survey,
  part: "quorum" | "urls",
): boolean {
  const own = facts?.takeover?.policyHashes?.[part];
  const primaries = nodes.filter(({ status }) => status?.roles.includes("primary"));
  const others = (primaries.length > 0 ? primaries : nodes).flatMap(
    (each) => each.facts?.takeover?.policyHashes?.[part] ?? [],
  );
  return own !== undefined && others.some((hash) => hash !== own);
}

function takeoverObstacle(node: machines.SurveyedNode, survey: Survey): string | null {
  return successorObstacle(node.facts?.takeover, {
    hasOtherPolicy: witnessPolicyDiffers(node, survey, "quorum"),
    areReachable: survey.nodes.some(({ facts }) => facts?.takeover?.reachesWitnesses),
  });
}

/** Returns why a node with this report could not sign as the log's primary, or null. */
export function successorObstacle(
  takeover: AnswerTo<"GET /doctor">["takeover"],
  witnesses: { readonly hasOtherPolicy: boolean; readonly areReachable: boolean },
): string | null {
  const { refusal, reachesWitnesses } = takeover ?? {};
  if (refusal != null) return refusal.text;
  if (witnesses.hasOtherPolicy) return "its witness policy has other keys or another quorum";
  // If no node reaches the witnesses, that is reported separately, and not blamed on this node.
  return reachesWitnesses === false && witnesses.areReachable
    ? "it reaches too few of its witnesses"
    : null;
}

/** Finds secondaries that could not take over the log. Skips those with neither automatic failover nor its key. */
const refusedTakeovers = (survey: Survey): Found[] =>
  survey.nodes.flatMap((node) => {
    const { id, status, facts } = node;
    const { isAutomatic, hasKey } = facts?.takeover ?? {};
    const why = takeoverObstacle(node, survey);
    if (why === null || !(isAutomatic || hasKey) || !status?.roles.includes("secondary")) return [];
    const problem = `could not take over the log: ${why}`;
    const fix =
      "correct that there: a successor needs the primary's log.key, its witness policy, and access to the witnesses";
    return { node: id, problem, gist: `node ${id} could not take over the log`, fix };
  });

/** The secondaries that would take over the log automatically. Empty if no quorum would remain without the primary. */
export function failoverCandidates(survey: Survey): string[] {
  const { nodes, health } = survey;
  const needed = health.quorums.filter(({ name }) => name === LOG_SECONDARIES || name === "Paxos");
  if (needed.some(({ margin }) => margin < 1)) return [];
  return nodes
    .filter(({ status }) => status?.ready && status.roles.includes("secondary"))
    .filter((node) => node.facts?.takeover?.isAutomatic && takeoverObstacle(node, survey) === null)
    .map(({ id }) => id);
}

const answerModes = ({ volumes }: Survey): Found[] =>
  (volumes ?? [])
    .filter(({ answer }) => answer === "window")
    .map(({ name }) => ({
      node: null,
      problem: `volume ${name}: ${WINDOW_MODE_WARNING}`,
      gist: `volume ${name} has the answer mode window`,
      fix: `run \`cairn volume set ${name} --answer applied\``,
    }));

/** A node that is behind may lack a new PersistentVolume, so only the leader's report counts. */
const lostClaims = ({ nodes, volumes }: Survey): Found[] => {
  const leader = nodes.find(({ status }) => status?.paxos?.isSettledLeader === true);
  return (volumes ?? [])
    .filter(({ name }) => leader?.facts?.lostClaims?.includes(name))
    .map(({ name, claim }) => ({
      node: null,
      problem: `volume ${name} has lost its claim${claim ? ` ${escapeLine(claim)}` : ""}: its Kubernetes has no PersistentVolume for it`,
      gist: `volume ${name} has lost its claim`,
      fix: `give it to a new claim (docs/kubernetes-volumes.md), keep it with \`cairn volume set ${name} --no-claim\`, or delete it with \`cairn volume delete ${name}\``,
    }));
};

/** Reports suspended garbage collection, but only if there are buckets, since every recovery suspends it. */
function heldGarbage({ s3 }: Survey): Found[] {
  if (s3 === null || !s3.isGcHeld || s3.buckets === 0) return [];
  return [
    {
      node: null,
      problem:
        "garbage collection is held since a restore, so deleting an object from before it frees no space",
      gist: "garbage collection is held",
      fix: "once you are sure that no newer store will be restored, run `cairn s3 gc --release`",
    },
  ];
}
