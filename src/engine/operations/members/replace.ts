/**
 * What `cairn node replace` asks of the cluster (docs/operations.md). One proposal, committed without
 * the member's vote, swaps the disk that the plan names for the new one. The driver prepares the new
 * directory between `confirmReplacement` and `commitReplacement`.
 */
import type { BodyOf } from "../../admin/table.ts";
import { EngineError } from "../../base/errors.ts";
import { majorityAmong } from "../../base/majority.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { CommandDeps } from "../deps.ts";
import { callAnyNode } from "../round-robin.ts";
import { statusesOf } from "../statuses.ts";
import { attempt } from "../tasks.ts";
import { filterNodes, type NoPromptDeps } from "../waiting.ts";
import { fetchVolumes, mirrorImpactText, volumesOn } from "./held-volumes.ts";
import { amendMember, rolesForMap } from "./log-roles.ts";
import {
  fetchMembers,
  type MapMember,
  memberNamesText,
  nextRank,
  requireSameDisk,
  votersIn,
} from "./members-now.ts";
import type { Role } from "./roles.ts";
import { untilStored } from "./stored.ts";

const AGAIN_MS = 50;
const REJOIN_AGAIN_MS = 250;
const NO_MAJORITY_CODES = ["UNAVAILABLE", "TIMEOUT", "PAXOS_NO_QUORUM", "NOT_READY"];
/** The timeout for listing volumes, after which the plan omits its sentence about mirrors. */
const LIST_MS = 3_000;

export type ReplacementPlan = {
  readonly id: string;
  readonly members: readonly MapMember[];
  /** The node's entry in the cluster map, or null if `node recover` removed it. */
  readonly member: MapMember | null;
};

type NewDirectory = {
  readonly dir: string;
  /** The machine that the node moves to. */
  readonly host?: string | undefined;
  readonly isNewIdentity: boolean;
  /** An extra sentence for the confirmation prompt, with a leading space. */
  readonly remark?: string;
};

/** The new disk's ID, the node's keys, and its addresses if it moves. */
export type NewDisk = Omit<BodyOf<"POST /members/change">, "what" | "id" | "rank" | "was">;

/** Plans a disk replacement, and changes nothing. Throws NODE_RUNNING, UNKNOWN_NODE or PAXOS_NO_QUORUM. */
export function* planReplacement(deps: NoPromptDeps, id: string): Task<ReplacementPlan> {
  yield* mustBeStopped(deps, id);
  const others = without(deps, id);
  const members = yield* fetchMembers(others);
  const member = members.find((each) => each.id === id) ?? null;
  if (member === null && !deps.cluster.nodes.some((node) => node.id === id))
    throw new EngineError(
      "UNKNOWN_NODE",
      `${id} is not a member; the members are ${memberNamesText(members)}`,
    );
  yield* mustBeMajority(others, votersIn(members), id);
  return { id, members, member };
}

/** Plans the return of a survivor after `node recover`. The recovered member may only just have been started, so this waits for it. */
export function* planRejoin(deps: NoPromptDeps, id: string): Task<ReplacementPlan> {
  const untilMs = deps.monotonicMs() + deps.timeoutMs;
  for (; ; yield* sleep(deps, REJOIN_AGAIN_MS, "recovered")) {
    const plan = yield* attempt(planReplacement(deps, id));
    if (!(plan instanceof EngineError)) return plan;
    if (!NO_MAJORITY_CODES.includes(plan.code)) throw plan;
    if (deps.monotonicMs() >= untilMs)
      throw new EngineError(plan.code, `nothing was changed: ${plan.message}`, {
        hint: "first run `cairn node recover DIR` for the survivor with the newest data, and start that node",
      });
  }
}

/** Shows the plan, and returns whether the operator agrees. It changes nothing. */
export function* confirmReplacement(
  deps: CommandDeps,
  plan: ReplacementPlan,
  directory: NewDirectory,
): Task<boolean> {
  const { id, members } = plan;
  const { host, remark = "" } = directory;
  const others = without(deps, id);
  const volumes = yield* attempt(
    fetchVolumes({ ...others, timeoutMs: Math.min(deps.timeoutMs, LIST_MS) }),
  );
  const mirrors = mirrorImpactText(
    id,
    volumes instanceof EngineError ? [] : volumesOn(volumes, id),
    "are copied from the other mirrors, as far as it has lost them",
  );
  const moves = host === undefined ? "" : ` It moves to ${host}.`;
  if (!(yield* deps.terminal.confirm(planText(plan, directory) + moves + remark + mirrors)))
    return false;
  // The member may have been replaced or started while the plan waited for its answer.
  yield* requireSameDisk(others, members, id);
  yield* mustBeStopped(deps, id);
  return true;
}

function planText({ id, member }: ReplacementPlan, { dir, isNewIdentity }: NewDirectory): string {
  const who = isNewIdentity
    ? "its identity is lost too, so a new one is created and written to the config.toml of every local or running member"
    : "its identity is kept";
  if (member === null)
    return `${id}, which is no longer a member, rejoins in ${dir} with an empty disk; ${who}.`;
  return `${id}, member ${member.number}, starts again in ${dir} with an empty disk; ${who}. The old disk (ID ${member.birth}) can never rejoin. The other members commit this change without ${id}.`;
}

/** Commits a member's new disk ID, and returns that store version. `roles` is needed if the node changes host. */
export function* commitReplacement(
  deps: NoPromptDeps,
  { id, members, member }: ReplacementPlan,
  disk: NewDisk,
  roles: readonly Role[] = [],
): Task<number> {
  const others = without(deps, id);
  // The other members rewrite a moved node's section in their configs, and take its roles from the
  // cluster.
  if (disk.isMoved) yield* amendMember(others, { id, roles: rolesForMap(roles) });
  const body = { ...changeOf(members, member), id, ...disk };
  const { version } = yield* callAnyNode(others, "POST /members/change", { body });
  // If only the leader had applied it, and its disk were lost, no member would count the new disk's vote.
  if (member !== null)
    yield* untilStored(others, votersIn(members), {
      version,
      action: `replaces the disk of ${id}`,
      caution: "no other disk may be lost",
    });
  return version;
}

const without = (deps: NoPromptDeps, id: string): NoPromptDeps =>
  filterNodes(deps, (node) => node.id !== id);

function* mustBeStopped(deps: NoPromptDeps, id: string): Task {
  const node = deps.cluster.nodes.find((each) => each.id === id);
  if (node === undefined) return;
  const status = yield* attempt(deps.admin(node, "GET /status", deps.timeoutMs));
  if (status instanceof EngineError) {
    if (status.code !== "UNAVAILABLE" && status.code !== "TIMEOUT") throw status;
  } else if (status.id === id)
    throw new EngineError("NODE_RUNNING", `${id} is running at ${node.admin}: stop it first`);
}

/** Builds the membership change: a disk replacement, or an addition if `node recover` had removed the node. */
function changeOf(
  members: readonly MapMember[],
  member: MapMember | null,
): Pick<BodyOf<"POST /members/change">, "what" | "rank" | "was"> {
  return member === null
    ? { what: "add", rank: nextRank(members) }
    : { what: "replace", rank: member.rank, was: member.birth };
}

/**
 * Throws PAXOS_NO_QUORUM unless a majority of voters is up without `id`, waiting out any election. A
 * successful read would not prove that, since leases may still be valid.
 */
function* mustBeMajority(deps: NoPromptDeps, members: readonly MapMember[], id: string): Task {
  const rest = members.flatMap((member) => (member.id === id ? [] : [member.id]));
  const wanted = majorityAmong(members.length);
  const untilMs = deps.monotonicMs() + deps.timeoutMs;
  let phases = yield* phasesOf(deps, rest);
  while (phases.size >= wanted) {
    const outside = [...phases].filter(([, phase]) => !["leading", "following"].includes(phase));
    if (phases.size - outside.length >= wanted) return;
    if (deps.monotonicMs() >= untilMs)
      throw new EngineError(
        "PAXOS_NO_QUORUM",
        `${wanted} members other than ${id} must agree to this, but ${outside.map(([each, phase]) => `${each} is still ${phase}`).join(", ")}`,
      );
    yield* sleep(deps, AGAIN_MS, "majority");
    phases = yield* phasesOf(deps, rest);
  }
  const silent = rest.filter((each) => !phases.has(each));
  const text = `${wanted} members other than ${id} must agree to this, but`;
  const way = "see `cairn help node recover`";
  if (silent.length === 0)
    throw new EngineError(
      "PAXOS_NO_QUORUM",
      `${text} there is only ${rest.join(", ")}. Start ${id}; if its disk is lost, ${way}`,
    );
  const lacking = `${silent.join(", ")} ${silent.length === 1 ? "is" : "are"} also down, and data held only by these disks could be lost`;
  throw new EngineError(
    "PAXOS_NO_QUORUM",
    `${text} ${lacking}. Start them; if their disks are lost too, ${way}`,
  );
}

/** Returns the Paxos phase of each of these nodes that replies. */
function* phasesOf(deps: NoPromptDeps, ids: readonly string[]): Task<Map<string, string>> {
  const answers = yield* statusesOf(deps, deps.cluster.nodes, deps.timeoutMs);
  return new Map(
    answers.flatMap(({ value }) =>
      value?.paxos != null && ids.includes(value.id) ? [[value.id, value.paxos.phase]] : [],
    ),
  );
}
