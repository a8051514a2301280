/** The slow and stuck parts with which every service must go on, as docs/design/progress.md has them. */
import { type LabNode, lab, NODES } from "./lab.ts";

export type Bound = {
  /** A node that is stuck cannot copy a store, so it does that without its fault. */
  readonly scope: "every node" | "one slow node" | "one stuck node" | "one link";
  impose(id: LabNode): Promise<unknown>;
};

/** The other end of the link that a fault strikes. */
export const next = (id: LabNode): LabNode => NODES[(NODES.indexOf(id) + 1) % NODES.length]!;

/** A node and its children are one process group. */
async function signal(id: LabNode, name: "SIGSTOP" | "SIGCONT"): Promise<void> {
  const pid = await lab.pid(id);
  if (pid !== null) process.kill(-pid, name);
}

async function pauseChildren(id: LabNode): Promise<void> {
  await signal(id, "SIGSTOP");
  process.kill((await lab.pid(id))!, "SIGCONT");
}

export const BOUNDS: Readonly<Record<string, Bound>> = {
  disks: { scope: "every node", impose: () => lab.flush("all", 1_000) },
  delay: { scope: "every node", impose: () => lab.link("all", "all", { rttMs: 200 }) },
  rate: { scope: "every node", impose: () => lab.link("all", "all", { mbit: 20 }) },
  loss: { scope: "every node", impose: () => lab.link("all", "all", { lossPercent: 1 }) },
  cpu: { scope: "every node", impose: () => lab.cpu("all", 10) },
  "slow-disk": { scope: "one slow node", impose: (id) => lab.flush(id, 3_000) },
  "stuck-disk": { scope: "one stuck node", impose: (id) => lab.flush(id, "stuck") },
  "slow-link": {
    scope: "one link",
    impose: (id) => lab.link(id, next(id), { rttMs: 1_000, mbit: 1 }),
  },
  "cut-link": { scope: "one link", impose: (id) => lab.cut(id, next(id)) },
  "slow-node": { scope: "one slow node", impose: (id) => lab.cpu(id, 3) },
  "stuck-node": { scope: "one stuck node", impose: (id) => signal(id, "SIGSTOP") },
  "stuck-merge": { scope: "one stuck node", impose: pauseChildren },
};

export async function liftFaults(): Promise<void> {
  await lab.flush("all", 0);
  await lab.link("all", "all", {});
  await lab.cpu("all", "max");
  for (const id of NODES) await signal(id, "SIGCONT");
}
