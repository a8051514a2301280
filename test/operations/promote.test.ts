/** The refusals of `log promote b` while the old primary c is down, from the nodes' status alone. */
import { expect, test } from "bun:test";
import { EngineError } from "../../src/engine/base/errors.ts";
import { toPromise } from "../../src/engine/host/task.ts";
import type { CommandDeps } from "../../src/engine/operations/deps.ts";
import { promoteLog } from "../../src/engine/operations/log/promote.ts";

const NAMES = ["a", "b", "c"];
const nodes = NAMES.map((id) => ({ id, admin: `http://${id}:7102`, token: null }));

function statusOf(id: string, epoch: number, primary: string): object {
  const rolesOf = (name: string): string[] => [name === primary ? "primary" : "secondary"];
  const members = NAMES.map((name) => ({ id: name, roles: rolesOf(name) }));
  return { id, roles: rolesOf(id), members, damage: [], log: { epoch, primary, backupquorum: 1 } };
}

function refusalBeside(statusOfA: object | null): Promise<unknown> {
  const statuses: Record<string, object | null> = { a: statusOfA, b: statusOf("b", 1, "c") };
  const deps = {
    cluster: { nodes },
    timeoutMs: 1_000,
    // biome-ignore lint/correctness/useYield: every node answers at once
    *admin({ id }: { id: string }) {
      if (statuses[id] == null) throw new EngineError("UNAVAILABLE", `${id} is down`);
      return statuses[id];
    },
  } as unknown as CommandDeps;
  const promoting = promoteLog(deps, { node: nodes[1]!, backupquorum: undefined, key: null });
  return toPromise(promoting).catch(({ code }) => code);
}

test("a promotion that would leave no running secondary asks for a lower quorum", async () => {
  expect(await refusalBeside(null)).toBe("MERGE_QUORUM_IMPOSSIBLE");
});

test("a promotion that another one has overtaken is fenced", async () => {
  expect(await refusalBeside(statusOf("a", 2, "a"))).toBe("MERGE_FENCED");
});
