/**
 * `cairn log promote`: shows the plan, gives a secondary the log's key and asks it to take over
 * (docs/operations.md). The node does the work, and the other nodes follow by themselves.
 */

import { toHex } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import {
  askStatuses,
  type ClientCluster,
  type ClientNode,
  type NodeAnswer,
  namedNode,
} from "../../engine/client/cluster.ts";
import { wholeCluster } from "../../engine/client/discover.ts";
import { mustBeMain } from "../../engine/client/log.ts";
import { askNode } from "../../engine/node/http/ask-node.ts";
import { isLoopback } from "../../engine/node/os/endpoint.ts";
import { pause } from "../../engine/node/os/pause.ts";
import { asOwnerOf } from "../../engine/store/os/owner.ts";
import { command } from "../cli/spec.ts";
import { logOption } from "../log/options.ts";
import { type NodeView, viewOf } from "./view.ts";

/** A node that runs answers within milliseconds. */
const STATUS_MS = 2_000;
/** The other running nodes get this long to follow before the command returns. */
const FOLLOW_MS = 10_000;
const ASK_EVERY_MS = 100;

export const mergePromote = command({
  name: "log promote",
  spellings: ["merge promote"],
  summary: "Make a secondary the primary of the log",
  details:
    "The old primary can no longer sign, whether it is running or not, and becomes a secondary. No node stops. A majority of the members must be running. Every signed entry stays, and entries that only have a receipt are ordered again.",
  args: [{ name: "node", means: "the secondary to promote" }],
  options: [
    {
      name: "key",
      form: "string",
      value: "FILE",
      means: "the log's key, unless the node has a log.key",
    },
    {
      name: "backupquorum",
      form: "count",
      value: "K",
      means: "how many secondaries must verify each checkpoint from now on",
    },
    logOption,
    {
      name: "timeout",
      form: "duration",
      value: "TIME",
      default: "2m",
      means: "stop waiting after this long; the node may still finish",
    },
  ],
  errors: [
    "NEEDS_ANSWER",
    "NOT_ALLOWED",
    "NOT_FOUND",
    "UNKNOWN_NODE",
    "BAD_CONFIG",
    "MERGE_FENCED",
    "MERGE_LATCHED",
    "MERGE_QUORUM_IMPOSSIBLE",
    "MERGE_STEP_BUSY",
    "PAXOS_OUTCOME_UNKNOWN",
    "UNAVAILABLE",
  ],
  examples: [
    "cairn log promote b --key cluster/a/log.key",
    "cairn log promote c --backupquorum 0 --yes",
  ],
  async run(ctx) {
    const { readSeedFile } = await import("../../engine/node/config/identity-file.ts");
    const seed = ctx.options.key === undefined ? null : readSeedFile(ctx.options.key);
    const cluster = await wholeCluster(ctx.cluster);
    mustBeMain(ctx.options.log, cluster.name);
    const node = namedNode(cluster, ctx.args.node);
    const answers = await askStatuses(cluster, Math.min(ctx.timeoutMs, STATUS_MS));
    const own = answers.find((each) => each.node === node);
    if (own?.error) throw own.error;
    const log = own?.value.log;
    if (log == null)
      throw new EngineError(
        "UNAVAILABLE",
        `${node.id} cannot be promoted now: its log is not open, or it runs an older release`,
      );
    const { epoch, primary, backupquorum: before } = log;
    const backupquorum = ctx.options.backupquorum ?? before;
    if (primary === node.id && backupquorum === before)
      return ctx.answer(
        { primary, epoch, backupquorum, changed: false },
        `${primary} is the primary already, in epoch ${epoch}`,
      );
    mustAllFollow(answers);
    // A node that does know the witnesses checks its own policy.
    if (log.needsWitnesses === undefined && answers.some(({ value }) => value?.log?.needsWitnesses))
      throw new EngineError(
        "UNAVAILABLE",
        `upgrade ${node.id} first: its release would publish without the log's witnesses`,
      );
    const { nodes, merge } = viewOf(answers);
    const targets = merge?.publish?.map(({ target }) => target) ?? [];
    const plan = { id: node.id, primary, epoch, backupquorum, nodes, targets };
    mustBePossible(plan, ctx.options.backupquorum !== undefined);
    if (seed !== null && !isPrivate(node) && node.dir === null)
      throw new EngineError(
        "NOT_ALLOWED",
        `the key would reach ${node.id} without TLS: run this command on its machine, with its directory as --cluster`,
      );
    if (!(await ctx.confirm(planText(plan)))) return;

    if (seed !== null && !isPrivate(node) && node.dir !== null) await putKey(node.dir, seed);
    const key = seed !== null && isPrivate(node) ? toHex(seed) : undefined;
    const body = { epoch, backupquorum, key };
    const done = await askNode(node, "POST /log/promote", ctx.timeoutMs, { body });
    const behind = await untilFollowed(cluster, nodes, epoch, ctx.signal);
    if (behind.length > 0)
      ctx.note(`not yet following the new primary: ${behind.join(", ")}; their output says why`);
    await ctx.answer(
      { ...done, was: primary, changed: true },
      `${node.id} is the primary of epoch ${done.epoch}, and continues from ${done.size} signed entries`,
    );
  },
});

type Plan = {
  readonly id: string;
  readonly primary: string;
  readonly epoch: number;
  readonly backupquorum: number;
  readonly nodes: readonly NodeView[];
  /** Where the old primary publishes, if it answers. */
  readonly targets: readonly string[];
};

/**
 * A node of 0.1.0 would stay in the old epoch and refuse the new primary. Its status is the only one
 * without a list of damage.
 */
function mustAllFollow(answers: readonly NodeAnswer[]): void {
  const old = answers.filter(({ value }) => value !== null && value.damage === undefined);
  if (old.length > 0)
    throw new EngineError(
      "UNAVAILABLE",
      `upgrade ${old.map(({ node }) => node.id).join(", ")} first: a release without promotion cannot follow a new primary`,
    );
}

/** The secondaries after the promotion. */
const keepersOf = ({ id, primary, nodes }: Plan): NodeView[] =>
  nodes.filter(
    (each) => each.id !== id && (each.id === primary || each.roles.includes("secondary")),
  );
const isUp = ({ error }: NodeView): boolean => error === null;
const namesOf = (nodes: readonly NodeView[]): string =>
  nodes.map(({ id }) => id).join(", ") || "none";

/** An operator who names a backupquorum accepts that signing may have to wait for it. */
function mustBePossible(plan: Plan, isChosen: boolean): void {
  const { id, primary, backupquorum, nodes } = plan;
  const secondaries = nodes.filter(({ roles }) => roles.includes("secondary"));
  if (!secondaries.some((each) => each.id === id))
    throw new EngineError(
      "NOT_ALLOWED",
      `${id} is ${id === primary ? "already the primary" : "not a secondary"}; the secondaries are ${namesOf(secondaries)}`,
    );
  const able = isChosen ? keepersOf(plan) : keepersOf(plan).filter(isUp);
  if (backupquorum > able.length)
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

/** Whether no other machine can read what is sent to the node. */
function isPrivate({ admin }: ClientNode): boolean {
  const { protocol, hostname } = new URL(admin);
  return protocol === "https:" || isLoopback(hostname.replace(/^\[|\]$/g, ""));
}

/** The node may run as another user than this command. */
async function putKey(dir: string, seed: Uint8Array): Promise<void> {
  const { loadNode } = await import("../../engine/node/config/config.ts");
  const { giveLogKey } = await import("../../engine/node/config/log-key.ts");
  const node = await loadNode(dir);
  asOwnerOf(dir, () => giveLogKey(node, seed));
}

/**
 * So that the next command finds the new roles on every node that was running. Returns those that
 * are still in the old epoch.
 */
async function untilFollowed(
  cluster: ClientCluster,
  before: readonly NodeView[],
  epoch: number,
  signal: AbortSignal,
): Promise<string[]> {
  const nodes = cluster.nodes.filter(({ id }) =>
    before.some((each) => each.id === id && isUp(each)),
  );
  for (const untilMs = performance.now() + FOLLOW_MS; ; ) {
    const answers = await askStatuses({ ...cluster, nodes }, STATUS_MS);
    const behind = answers.filter(({ value }) => value?.log?.epoch === epoch);
    if (behind.length === 0 || performance.now() > untilMs || signal.aborted)
      return behind.map(({ node }) => node.id);
    await pause(ASK_EVERY_MS, signal);
  }
}
