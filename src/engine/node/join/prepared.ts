/**
 * Runs the first start of a prepared directory (`operations/join/prepared.ts`) on its real store and
 * peer port.
 */
import { invariant } from "../../base/invariant.ts";
import { enclosingClusterDir } from "../../config/cluster-file.ts";
import type { NodeConfig } from "../../config/config.ts";
import { futureOf, toPromise } from "../../host/task.ts";
import type { RecentCallers } from "../../operations/join/callers.ts";
import { type PreparedDeps, PreparedStart } from "../../operations/join/prepared.ts";
import type { Protected } from "../../operations/join/protection.ts";
import type { WaitReport } from "../../operations/join/wait-report.ts";
import { bindAddressOf } from "../../os/own-name.ts";
import type { EventLog } from "../events/event-log.ts";
import { listenLinks } from "../link/listener.ts";
import { allowedPeersOf, identityOf } from "../link/member-links.ts";
import { probeRequestOf } from "../replica/replica.ts";
import { callMemberOnce } from "../replica/twin.ts";
import { birthOf, diskStageOf, setDiskStage } from "../store/birth.ts";
import type { Disk } from "../store/disk.ts";
import { restoredPromises } from "../store/restored.ts";
import { firstStartDeps } from "./deps.ts";

export type FirstStartOptions = {
  readonly node: NodeConfig;
  readonly disk: Disk;
  readonly events: EventLog;
  /** Records each member that connects. */
  readonly callers: RecentCallers;
  readonly signal: AbortSignal;
  readonly protection: Protected;
  /** Called after each round of probes that leaves the node waiting. */
  onWait(report: WaitReport): void;
};

/** Runs the first start, and returns whether the disk got a new ID. Throws NOT_READY if `signal` aborts it. */
export async function startPrepared(options: FirstStartOptions): Promise<boolean> {
  const { node, disk, events, callers, signal, protection, onWait } = options;
  // A directory of `cairn up` needs no check, since it runs where it was created.
  if (diskStageOf(disk) === "started" || (await enclosingClusterDir(node.dir)) !== null)
    return false;
  const { name, key, cosignerKey, receiptKey } = node.self;
  const ask: PreparedDeps["ask"] = function* (to, body, timeoutMs) {
    const member = node.members.find((each) => each.name === to);
    invariant(member !== undefined, "only a member of the config is asked");
    return yield* futureOf(callMemberOnce(node, member, body, timeoutMs));
  };
  const start = new PreparedStart({
    ...firstStartDeps(node, events, signal),
    name,
    members: node.members,
    restored: restoredPromises(disk),
    probe: probeRequestOf(node),
    keys: () => ({ key, cosignerKey, receiptKey }),
    birth: () => birthOf(disk, node.dir),
    life: () => diskStageOf(disk),
    *setLife(life) {
      yield* futureOf(setDiskStage(disk, life));
    },
    ask,
    protection,
    askProtections: (to, timeoutMs) => ask(to, { kind: "cluster.protections" }, timeoutMs),
    onWait,
  });
  const listener = await listenLinks({
    ...bindAddressOf(node.listen.peer),
    identity: identityOf(node),
    allow: () => allowedPeersOf(node.members),
    onRequest: async (from) => {
      if (from !== name) callers.heard(from);
      return start.answer();
    },
    onRefused: ({ code }) => {
      if (code === "PEER_UNKNOWN") start.heardUnlisted();
    },
  });
  try {
    return await toPromise(start.run());
  } finally {
    await listener.close();
  }
}
