/**
 * Values that shell completion offers for arguments and options: error codes, fixtures, shells and
 * node names. Names come from the cluster's files, so completion never waits for the network.
 */
import { EngineError, errorTable } from "../engine/base/errors.ts";
import { resolveCluster } from "../engine/client/cluster.ts";
import type { Completion, CompletionSlot } from "./cli/complete.ts";
import { SHELLS } from "./cli/completion.ts";

/** Arguments and options with these names take a node's name in every command. */
const NODE_SLOTS = ["node", "storage", "secondary", "peer"];
/** Every argument of these commands is a node's name or directory. */
const NODE_COMMANDS = /^debug (store (diff|check|digest)|sync offline)$/;

/** Suggests values for an argument, or returns null. `cluster` is the value of --cluster or CAIRN_CLUSTER. */
export async function suggestValues(
  slot: CompletionSlot,
  cluster: string | undefined,
): Promise<Completion | null> {
  const { command, name, isOption } = slot;
  if (command === "explain" && name === "code") {
    const rows = Object.entries(errorTable);
    return {
      candidates: rows.map(([value, { description }]) => ({ value, description })),
      files: false,
    };
  }
  if (command === "completion" && name === "shell") return offer(SHELLS, "shell", false);
  if (command === "repl" && name === "fixture")
    return offer((await import("../repl/fixtures.ts")).fixtureNames, "fixture", true);
  if (command === "tour" && name === "name") {
    const tours = (await import("../repl/tours.ts")).allTours();
    return {
      candidates: tours.map((tour) => ({ value: tour.name, description: tour.title })),
      files: false,
    };
  }
  if (command === "node add") return null; // this command takes a new name
  if (NODE_SLOTS.includes(name) || (!isOption && NODE_COMMANDS.test(command)))
    return offer(await nodeNames(cluster), "node", true);
  return null;
}

const offer = (values: readonly string[], description: string, files: boolean): Completion => ({
  candidates: values.map((value) => ({ value, description })),
  files,
});

async function nodeNames(cluster: string | undefined): Promise<string[]> {
  try {
    return (await resolveCluster(cluster)).nodes.map(({ id }) => id);
  } catch (error) {
    if (error instanceof EngineError) return []; // no cluster: there is nothing to offer
    throw error;
  }
}
