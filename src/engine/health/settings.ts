/**
 * The check of `cairn doctor` that every node runs the cluster's settings (docs/configuration.md).
 */
import type { CheckFinding, Survey } from "./machines.ts";

export function checkSettings({ nodes }: Survey): CheckFinding[] {
  const reports = nodes.flatMap(({ id, facts }) =>
    facts?.settings ? { id, ...facts.settings } : [],
  );
  const found = reports.flatMap(({ id: node, conflict, stale }): CheckFinding[] => {
    const gist = `node ${node} does not run the cluster's settings`;
    if (conflict !== null) {
      const problem = `its files contradict the cluster's settings: ${conflict}`;
      return [
        {
          node,
          gist,
          problem,
          fix: "correct its files and restart it, or change the other setting with `cairn config set KEY=VALUE`",
        },
      ];
    }
    const problem = `it does not run the cluster's value of ${stale.join(", ")} yet`;
    return stale.length === 0 ? [] : [{ node, gist, problem, fix: "restart it" }];
  });
  for (const key of new Set(reports.flatMap(({ differing }) => differing)))
    found.push({
      node: null,
      problem: `the nodes' files disagree on ${key}, so each node keeps its own value`,
      gist: "the nodes disagree on a setting",
      fix: `see the values with \`cairn config get ${key}\`, and choose one with \`cairn config set ${key}=VALUE\``,
    });
  return found;
}
