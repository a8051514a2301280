/**
 * The quorum margins that `cairn doctor` reports: how many more nodes each service can lose. A
 * margin of 0 is a finding, unless the service has only one node and so was never meant to have any.
 */
import { majorityAmong } from "../../engine/base/majority.ts";
import { type Fields, fieldsOf } from "../client/http-answer.ts";
import type { Found } from "./machines.ts";
import { listOf, type Survey } from "./survey.ts";

/** Copies of an S3 chunk before a PUT succeeds (table/data/placement.ts). */
const S3_COPY_COUNT = 2;

export type Quorum = {
  readonly name: string;
  readonly members: readonly string[];
  readonly available: readonly string[];
  readonly needed: number;
  /** Below 0, the service is stopped. */
  readonly margin: number;
};
type Judged = Quorum & {
  /** What stops without it, and what to do if it lacks a margin even with all of its members. */
  readonly loss: string;
  readonly grow: string;
};

/** Empty if no node answered. */
export function quorumsOf({ nodes, voters, volumes }: Survey): Judged[] {
  const status = nodes.find((node) => node.status?.["log"] != null)?.status;
  if (status == null) return [];
  const nodeOf = (id: string) => nodes.find((node) => node.id === id);
  const paxosOf = (id: string): Fields => fieldsOf(nodeOf(id)?.status?.["paxos"]);
  const reached = nodes.flatMap(({ facts }) => listOf(facts?.["peers"]));
  const runs = (id: string): boolean =>
    nodeOf(id)?.status != null ||
    reached.some((peer) => peer["id"] === id && peer["error"] === null);
  const votes = (id: string): boolean => {
    const { voteless, phase, isFull } = paxosOf(id);
    return runs(id) && typeof voteless !== "string" && phase !== "syncing" && isFull !== true;
  };
  const stores = (id: string): boolean =>
    runs(id) && fieldsOf(nodeOf(id)?.facts?.["disk"])["isLow"] !== true;
  const withRole = (role: string | null): string[] =>
    listOf(status["members"])
      .filter(({ roles }) => role === null || (Array.isArray(roles) && roles.includes(role)))
      .map(({ id }) => String(id));
  const members = voters ?? withRole(null).filter((id) => paxosOf(id)["isMember"] !== false);
  const { backupquorum, storagequorum } = fieldsOf(status["log"]);
  const hasS3 = nodes.some(
    (node) => fieldsOf(fieldsOf(node.status?.["security"])["listen"])["s3"] != null,
  );
  const add = "add a member with `cairn node add`";
  const addRole = (setting: string): string =>
    `give one more member that role in every config.toml, or lower ${setting}`;
  const unsigned = "the log is not signed";
  return [
    judge("Paxos", members, votes, majorityAmong(members.length), "nothing can be written", add),
    judge("log primary", withRole("primary"), runs, 1, unsigned, ""),
    judge(
      "log secondaries",
      withRole("secondary"),
      runs,
      Number(backupquorum),
      unsigned,
      addRole("backupquorum"),
    ),
    judge(
      "log storage",
      withRole("storage"),
      stores,
      Number(storagequorum),
      "no entry gets a receipt",
      addRole("storagequorum"),
    ),
    judge(
      "S3",
      members,
      runs,
      hasS3 ? Math.min(S3_COPY_COUNT, members.length) : 0,
      "no object can be stored",
      add,
    ),
    ...(volumes ?? []).map(({ name, mirrors, writeQuorum }) => {
      const states = new Map(listOf(mirrors).map(({ node, state }) => [String(node), state]));
      const isClean = (id: string): boolean => runs(id) && states.get(id) === "clean";
      const grow = `add a mirror with \`cairn volume mirror add ${name} NODE\``;
      return judge(
        `volume ${name}`,
        [...states.keys()],
        isClean,
        Number(writeQuorum),
        "it cannot be written",
        grow,
      );
    }),
  ].filter(({ needed }) => needed > 0);
}

function judge(
  name: string,
  members: readonly string[],
  isAvailable: (id: string) => boolean,
  needed: number,
  loss: string,
  grow: string,
): Judged {
  const available = members.filter(isAvailable);
  return { name, members, available, needed, margin: available.length - needed, loss, grow };
}

export function quorums(survey: Survey): Found[] {
  return quorumsOf(survey).flatMap(({ name, members, available, needed, margin, loss, grow }) => {
    if (margin > 0 || (margin === 0 && members.length === 1)) return [];
    const missing = members.filter((id) => !available.includes(id));
    const effect = margin < 0 ? `so ${loss}` : `so after one more failure ${loss}`;
    return {
      node: null,
      problem: `${name}: ${available.length} of ${members.length} available and ${needed} needed, ${effect}`,
      fix:
        missing.length === 0
          ? grow
          : `bring back ${missing.join(", ")}, and stop no other node until then`,
    };
  });
}
