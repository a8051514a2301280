/**
 * The first start of a directory that `node init`, `node add`, `node replace` or a restore prepared
 * (docs/design/founding.md). It may be a second copy of that directory, whose first copy has voted. So
 * unless it founds the cluster, the disk takes a new birth, and waits until the members have admitted it.
 */
import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Ballot } from "../../paxos/ballot.ts";
import {
  firstStartAnswer,
  LISTENING,
  type Past,
  pastIn,
  preparedStep,
  type Waiting,
} from "../../paxos/founding.ts";
import { invitedDiskIn } from "../../paxos/services/cluster.ts";
import { type Answer, type Request, refused } from "../../wire/messages.ts";
import type { Member, NodeConfig } from "../config/config.ts";
import { clusterAround } from "../directory/cluster-folder.ts";
import { listenLinks } from "../link/listener.ts";
import { allowedOf, identityOf } from "../link/member-links.ts";
import { bindable } from "../os/own-name.ts";
import { pause } from "../os/pause.ts";
import { probeOf } from "../replica/replica.ts";
import { askMember } from "../replica/twin.ts";
import { birthOf, lifeOf, setLife } from "../store/birth.ts";
import type { Disk } from "../store/disk.ts";
import { restoredPromises } from "../store/restored.ts";
import { type Callers, LISTEN_MS } from "./callers.ts";
import { markedDiskOf } from "./marked-disk.ts";
import type { WaitReport } from "./wait-report.ts";

const ROUND_MS = 200;
const PROBE_MS = 2_000;
const CHANGE_MS = 10_000;

export type FirstStart = {
  readonly node: NodeConfig;
  readonly disk: Disk;
  readonly report: WaitReport;
  /** It is told of each member that calls. */
  readonly callers: Callers;
  readonly signal: AbortSignal;
  /** Called after each round that leaves it waiting. */
  onWait(): void;
};

/** Returns whether the disk has a new birth. Throws NOT_READY if `signal` ends the wait. */
export async function startPrepared(start: FirstStart): Promise<boolean> {
  const { node, disk, report, callers, signal, onWait } = start;
  const others = node.members.filter(({ name }) => name !== node.self.name);
  // `cairn up` runs its directories where it made them.
  if (lifeOf(disk) === "started" || (await clusterAround(node.dir)) !== null) return false;
  const order = node.members
    .flatMap(({ name, voter }) => (voter === null ? [] : { name, number: voter.number }))
    .sort((a, b) => a.number - b.number)
    .map(({ name }) => name);
  const restored = restoredPromises(disk);
  const listenedMs = performance.now() + LISTEN_MS;
  let unlisted: readonly string[] | null = null;
  const listener = await listenLinks({
    ...bindable(node.listen.peer),
    identity: identityOf(node),
    allow: () => allowedOf(node.members),
    onRequest: async (from) => {
      if (from !== node.self.name) callers.heard(from);
      return firstStartAnswer(lifeOf(disk) === "reborn");
    },
    onRefused: ({ code }) => {
      // Such a caller has proved that it knows the cluster's ID, so it is never forgotten.
      if (code === "PEER_UNKNOWN") unlisted = ["a machine that this directory does not list"];
    },
  });
  try {
    for (; !signal.aborted; await pause(ROUND_MS, signal)) {
      const ask = async (member: Member): Promise<[string, Past]> => [
        member.name,
        await pastOf(node, member, restored?.get(member.name)),
      ];
      const markedDisk = await markedDiskOf(node);
      const pasts = new Map(await Promise.all(others.map(ask)));
      if (performance.now() >= listenedMs) unlisted ??= [];
      const isFounder =
        lifeOf(disk) === "prepared" &&
        equalBytes(node.self.voter?.birth ?? new Uint8Array(0), birthOf(disk, node.dir));
      const next = isFounder
        ? preparedStep(node.self.name, order, pasts, { callers: unlisted, markedDisk })
        : ({ kind: "renew" } as const);
      const used = others.filter(({ name }) => pasts.get(name)?.kind === "used");
      const waiting = next.kind === "renew" ? await renew(start, used) : next;
      if (waiting?.kind !== "wait") {
        await setLife(disk, "started");
        return next.kind === "renew";
      }
      if (waiting === LISTENING) continue;
      report.waits(waiting);
      onWait();
    }
  } finally {
    await listener.close();
  }
  throw new EngineError("NOT_READY", "the node is stopping");
}

async function pastOf(node: NodeConfig, member: Member, restored?: Ballot): Promise<Past> {
  const answer = await askMember(node, member, probeOf(node), PROBE_MS);
  if (answer instanceof EngineError)
    return { kind: "silent", detail: `is not reached: ${answer.message}` };
  return pastIn(answer, member.voter?.birth, restored);
}

const isRefusal = (answer: Answer, code: string): boolean =>
  answer.kind === "refused" && answer.code === code;

/** Null once a member has had the new birth decided. */
async function renew(
  { node, disk }: FirstStart,
  members: readonly Member[],
): Promise<Waiting | null> {
  if (lifeOf(disk) === "prepared") await setLife(disk, "reborn");
  const { name: id, key, cosignerKey, receiptKey } = node.self;
  const birth = birthOf(disk, node.dir);
  const said: string[] = [];
  for (const member of members) {
    const ask = async (body: Request): Promise<Answer> => {
      const answer = await askMember(node, member, body, CHANGE_MS);
      return answer instanceof EngineError ? refused(answer.code, answer.message) : answer;
    };
    const map = await ask({ kind: "cluster.read" });
    let answer = map;
    if (map.kind === "cluster.is") {
      const own = map.members.find((each) => each.id === id);
      const rank = own?.rank ?? Math.max(...map.members.map((each) => each.rank)) + 1;
      const renewal = { id, rank, birth, key, cosignerKey, receiptKey };
      answer = await ask({ kind: "cluster.renew", ...renewal, was: own?.birth ?? null });
      if (own === undefined && answer.kind === "refused" && answer.code === "NODE_EXISTS") {
        // It is a member without a vote, or else it is invited with the prepared birth.
        const invited = invitedDiskIn(answer.text);
        const change = { kind: "cluster.change", id, rank, birth } as const;
        answer = await ask({ ...change, what: "replace" });
        const was = answer.kind === "cluster.is" ? birth : null;
        if (invited !== null && isRefusal(answer, "UNKNOWN_NODE"))
          answer = await ask({ ...change, what: "cancel", birth: invited });
        // A leader of an earlier release knows only the removal, which does not spare another disk.
        if (invited !== null && isRefusal(answer, "USAGE"))
          answer = await ask({ ...change, what: "remove" });
        if (answer.kind === "cluster.is")
          answer = await ask({ kind: "cluster.renew", ...renewal, was });
      }
    }
    if (answer.kind === "cluster.is") return null;
    said.push(`${member.name}: ${answer.kind === "refused" ? answer.text : answer.kind}`);
  }
  const why = said.length === 0 ? "none of them is reached" : said.join("; ");
  return {
    kind: "wait",
    reason: `a majority of the other members must admit this disk: ${why}`,
    isMistake: false,
  };
}
