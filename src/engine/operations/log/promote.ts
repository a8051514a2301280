/**
 * `cairn log promote`: checks that a secondary could sign, shows the plan, and asks it to take over
 * (docs/design/promotion.md). The node does the work, and the other nodes follow by themselves.
 */
import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { PromoteResult } from "../../log/api/promote.ts";
import type { AdminNode } from "../admin-calls.ts";
import type { CommandDeps } from "../deps.ts";
import { statusesOf } from "../statuses.ts";
import { mergeViewOf, type NodeView } from "./view.ts";

/** The timeout for a status request. A running node replies within milliseconds. */
const STATUS_MS = 2_000;
/** How long `cairn log promote` waits for the other running nodes to follow the new primary. */
const FOLLOW_MS = 10_000;
const ASK_EVERY_MS = 100;

/** The operator's copy of the log's key. */
export type KeyDelivery = {
  /** Throws if the key cannot be sent to the node confidentially. */
  check(): void;
  /** Returns the key in hex if it goes with the request, or puts it into the node's directory. */
  deliver(): Task<string | undefined>;
};

export type PromotionOptions = {
  /** The node to promote. */
  readonly node: AdminNode;
  /** The new backupquorum. By default it is unchanged. */
  readonly backupquorum: number | undefined;
  readonly key: KeyDelivery | null;
};

export type Promotion =
  | (Omit<PromoteResult, "size"> & { readonly changed: false })
  | (PromoteResult & { readonly was: string; readonly changed: true });

export const promotionText = (done: Promotion): string =>
  done.changed
    ? `${done.primary} is the primary of epoch ${done.epoch}, and continues from ${done.size} signed entries`
    : `${done.primary} is the primary already, in epoch ${done.epoch}`;

/** Promotes a node to the log's primary. Returns null if the operator declines. */
export function* promoteLog(deps: CommandDeps, request: PromotionOptions): Task<Promotion | null> {
  const { cluster, terminal, timeoutMs } = deps;
  const { node, key } = request;
  const answers = yield* statusesOf(deps, cluster.nodes, Math.min(timeoutMs, STATUS_MS));
  const own = answers.find((each) => each.node.admin === node.admin);
  if (own?.error) throw own.error;
  const log = own?.value.log;
  if (log == null)
    throw new EngineError("UNAVAILABLE", `${node.id} cannot be promoted now: its log is not open`);
  const { epoch, primary, backupquorum: before } = log;
  const backupquorum = request.backupquorum ?? before;
  if (primary === node.id && backupquorum === before)
    return { primary, epoch, backupquorum, changed: false };
  const { nodes, merge, epoch: newestEpoch } = mergeViewOf(answers);
  const targets = merge?.publish?.map(({ target }) => target) ?? [];
  const plan = { id: node.id, primary, epoch, backupquorum, nodes, targets };
  mustBePossible(plan, request.backupquorum !== undefined, newestEpoch ?? epoch);
  key?.check();
  if (!(yield* terminal.confirm(planText(plan)))) return null;

  const body = { epoch, backupquorum, key: key === null ? undefined : yield* key.deliver() };
  const done = yield* deps.admin(node, "POST /log/promote", timeoutMs, { body });
  const behind = yield* untilFollowed(deps, nodes, epoch);
  if (behind.length > 0)
    terminal.logLine(
      `not yet following the new primary: ${behind.join(", ")}; their output says why`,
    );
  return { primary: node.id, backupquorum, ...done, was: primary, changed: true };
}

type Plan = {
  readonly id: string;
  readonly primary: string;
  readonly epoch: number;
  readonly backupquorum: number;
  readonly nodes: readonly NodeView[];
  /** Where the old primary publishes, if it answers. */
  readonly targets: readonly string[];
};

/** The secondaries after the promotion. */
const keepersOf = ({ id, primary, nodes }: Plan): NodeView[] =>
  nodes.filter(
    (each) => each.id !== id && (each.id === primary || each.roles.includes("secondary")),
  );
const isUp = ({ error }: NodeView): boolean => error === null;
const namesOf = (nodes: readonly NodeView[]): string =>
  nodes.map(({ id }) => id).join(", ") || "none";

/** Throws if the promotion is impossible. With an explicit backupquorum, signing may have to wait for it. */
function mustBePossible(plan: Plan, isChosen: boolean, newestEpoch: number): void {
  const { id, primary, epoch, backupquorum, nodes } = plan;
  const secondaries = nodes.filter(({ roles }) => roles.includes("secondary"));
  if (!secondaries.some((each) => each.id === id))
    throw new EngineError(
      "NOT_ALLOWED",
      `${id} is ${id === primary ? "already the primary" : "not a secondary"}; the secondaries are ${namesOf(secondaries)}`,
    );
  const able = isChosen ? keepersOf(plan) : keepersOf(plan).filter(isUp);
  if (backupquorum <= able.length) return;
  // Roles from different epochs cannot be combined, and advising a lower quorum would be wrong.
  if (newestEpoch > epoch)
    throw new EngineError(
      "MERGE_FENCED",
      `${id} is still in epoch ${epoch}, and another promotion has begun epoch ${newestEpoch}`,
    );
  throw new EngineError(
    "MERGE_QUORUM_IMPOSSIBLE",
    `backupquorum is ${backupquorum}, but the ${isChosen ? "" : "running "}secondaries would be ${namesOf(able)}: pass --backupquorum ${able.length}`,
  );
}

function planText(plan: Plan): string {
  const { id, primary, epoch, backupquorum, nodes, targets } = plan;
  const keepers = keepersOf(plan);
  const isOldUp = nodes.some((each) => each.id === primary && isUp(each));
  const waits = keepers.filter(isUp).length < backupquorum;
  return [
    `${id} becomes the primary of epoch ${epoch + 1}, and keeps the log's key in its directory.`,
    `${primary} can no longer sign, and becomes a secondary${isOldUp ? "" : " when it is back"}.`,
    `${id} no longer cosigns, and ${primary} does: verifiers that require a cosignature of ${id} need a new policy.`,
    backupquorum === 0
      ? "With backupquorum 0, entries are signed before any other node has them."
      : `Each checkpoint waits for ${backupquorum} of ${namesOf(keepers)}${waits ? ", so nothing is signed until more of them run" : ""}.`,
    ...targets.map(
      (target) => `${target} stays current only if the config.toml of ${id} lists it too.`,
    ),
  ].join("\n");
}

/**
 * Waits, so that the next command finds the new roles on every node that was running. Returns those
 * that are still in the old epoch.
 */
function* untilFollowed(
  deps: CommandDeps,
  before: readonly NodeView[],
  epoch: number,
): Task<string[]> {
  const nodes = deps.cluster.nodes.filter(({ id }) =>
    before.some((each) => each.id === id && isUp(each)),
  );
  for (const untilMs = deps.monotonicMs() + FOLLOW_MS; ;) {
    const answers = yield* statusesOf(deps, nodes, STATUS_MS);
    const behind = answers.filter(({ value }) => value?.log?.epoch === epoch);
    if (behind.length === 0 || deps.monotonicMs() > untilMs || deps.terminal.isCancelled())
      return behind.map(({ node }) => node.id);
    yield* sleep(deps, ASK_EVERY_MS, "follow");
  }
}
