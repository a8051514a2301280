/** Bugs by which a node without a quorum would be believed, or a write would be sent twice. */
import type { Edit, Mutant } from "../mutant.ts";

const CLIENT = "operations/round-robin";
const NODES = "operations/cut-off-node";

const bug = (name: string, test: [string, string], edit: Edit): Mutant => ({
  name: `cut-off.${name}`,
  test,
  edits: [edit],
});

export const cutOffMutants: readonly Mutant[] = [
  bug(
    "repeats-any-write",
    [CLIENT, "only a request that is safe to repeat"],
    [CLIENT, "isWrite(route) && «!isRepeatable»", "false"],
  ),
  bug(
    "forgets-unknown-outcome",
    [CLIENT, "an abandoned write stays unknown"],
    [CLIENT, "throw «unsettled» ??", "undefined"],
  ),
  bug(
    "missing-without-quorum",
    [NODES, "does not say that a snapshot"],
    ["volume/operator/owner-calls", "yield* confirmMaps(node, timeoutMs);", ""],
  ),
  bug(
    "ignores-consistency",
    [NODES, "fails if it must be current"],
    ["admin/volumes", "if («consistency !== null») yield*", "false"],
  ),
  bug(
    "believes-owner",
    [NODES, "even if the owner has not learnt"],
    ["admin/volumes", "storedStatus(map)", "({})"],
  ),
  bug(
    "denies-taken-snapshot",
    [NODES, "does not say that nothing was done"],
    ["volume/layers/operator", 'cause.code !== "PAXOS_NO_QUORUM"', "true"],
  ),
];
