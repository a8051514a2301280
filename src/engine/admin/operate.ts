/**
 * The admin routes that a node's replica answers: changes of the members, trimming, and steering a sync.
 * A path that changes state never accepts GET, so that a link or an image cannot trigger it.
 */

import { fromHex } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { nodeId } from "../base/ids.ts";
import type { SentJson } from "../base/shape.ts";
import { type Task, taskOf, toPromise } from "../host/task.ts";
import { rejectFields } from "../http/writes.ts";
import { type CallReplica, expectKind } from "../kv/api/routes.ts";
import type { PaxosMember } from "../paxos/cluster/cluster-map.ts";
import { type PauseCall, pauseCall } from "../sync/pause.ts";
import { type PublicKeys, parsePublicKey, publicKeyTexts } from "../wire/identity.ts";
import type { Answer, AnswerOf, WireRequest } from "../wire/messages.ts";
import type { AdminCall, AdminHandlers } from "./admin.ts";
import type { clusterMap, mapMember } from "./answers.ts";
import type { BodyOf } from "./table.ts";

export type ReplicaOperator = {
  readonly ask: CallReplica;
  /** Forces a full sync, which replaces this node's store with a copy of another's. */
  force(): Promise<Answer>;
  /** Pauses this node's sync, or lets it go on. */
  changePause(call: PauseCall): Promise<Answer>;
  /**
   * Reloads the members' keys from the config, after writing `keys` into it. Returns the members
   * whose keys changed.
   */
  takeKeys(keys: MemberKeys | null, isDecided: boolean): Promise<readonly string[]>;
  /** Throws if this node's config cannot accept the new member. */
  checkAdded(member: NewMember): Promise<void>;
  /**
   * Throws if the member cannot be removed, and returns whether this node's config lists it. `mayLower`
   * allows the removal to lower the log's quorums.
   */
  checkRemoved(id: string, mayLower: boolean): Promise<boolean>;
  /** The non-voting members in the newest cluster map that this node knows. */
  nonVoters(): readonly PaxosMember[];
};
/** A member's public keys, as `config.toml` has them. */
export type MemberKeys = PublicKeys<string> & { readonly id: string };
/** A member's keys and addresses (`HOST:PORT` each). */
export type NewMember = MemberKeys & {
  readonly peer: string;
  readonly log: string;
  readonly admin: string;
};
type Operation =
  | "GET /members"
  | `POST /members/${"change" | "remove" | "keys"}`
  | "POST /paxos/trim"
  | `POST /sync/${"force" | "pause" | "resume"}`;
type ShownMap = SentJson<typeof clusterMap>;

/** A membership change to propose. `addressed` is set if it has new addresses, to be checked against the config. */
type MemberChange = { readonly request: WireRequest; readonly addressed: NewMember | null };

const BIRTH_BYTES = 8;
/** The highest election rank that can be assigned. The next is reserved for a member that ranks itself last. */
const RANK_MAX = 2 ** 32 - 2;

/** The handlers of the membership, trim and sync routes. `open` throws NOT_READY while the node has no replica. */
export const replicaHandlers = (
  open: (call: Pick<AdminCall, "timeoutMs">) => ReplicaOperator,
): AdminHandlers<Operation> => ({
  // The members and their disks, from the newest cluster map (a linearizable read).
  "GET /members": async (call) => {
    const { ask, nonVoters } = open(call);
    return membersJson(await ask({ kind: "cluster.read" }), nonVoters());
  },
  "POST /members/change": (call) => change(open(call), call.body),
  "POST /members/remove": (call) => {
    const { ask, checkRemoved } = open(call);
    const check = (id: string, mayLower: boolean) => taskOf(checkRemoved(id, mayLower));
    return toPromise(handleRemoveMember((request) => taskOf(ask(request)), check, call.body));
  },
  "POST /members/keys": (call) => updateMemberKeys(open(call), call.body),
  "POST /paxos/trim": async (call) => {
    const answer = await open(call).ask({ kind: "paxos.trim" });
    const { kind: _, ...trimmed } = expectKind(answer, "paxos.trimmed");
    return trimmed;
  },
  "POST /sync/force": async (call) => {
    expectKind(await open(call).force(), "sync.noted");
    return { asked: true };
  },
  "POST /sync/pause": async (call) => {
    const { after, forMs } = call.body;
    expectKind(await open(call).changePause(pauseCall(after, forMs)), "sync.noted");
    return { asked: true };
  },
  "POST /sync/resume": async (call) => {
    const { isOneStep = false } = call.body;
    expectKind(await open(call).changePause({ kind: "sync.resume", isOneStep }), "sync.noted");
    return { asked: true };
  },
});

/**
 * Converts the body of `POST /members/change` to a request for the replica. `birth` is the new disk's
 * ID, and `was` that of the disk being replaced. Only a new node, or a known one with `isMoved`, gives
 * addresses.
 */
export function memberChangeOf(body: BodyOf<"POST /members/change">): MemberChange {
  const { what, rank = 0, peer, isMoved } = body;
  const id = nodeId(body.id);
  if (rank > RANK_MAX)
    throw new EngineError("USAGE", `"rank" is ${rank}, expected 0 to ${RANK_MAX}`);
  const node = { id, rank, birth: diskOf(body, "birth"), ...publicKeys(body) };
  if (peer !== undefined && what !== "add" && !isMoved)
    throw new EngineError(
      "USAGE",
      `${id} keeps its addresses when replaced: addresses apply only to a node that is added or moved`,
    );
  if (what === "add") rejectFields(body, ["was"], "a node that is added");
  const was = what === "add" ? null : diskOf(body, "was");
  if (peer === undefined) {
    rejectFields(body, ["log", "admin"], 'a request without "peer"');
    return { request: { kind: "cluster.renew", ...node, was }, addressed: null };
  }
  const address = { peer, log: required(body, "log"), admin: required(body, "admin") };
  const addressed = { id, ...publicKeyTexts(node), ...address };
  if (isMoved) return { request: { kind: "cluster.move", ...node, was, address }, addressed };
  return { request: { kind: "cluster.invite", ...node, address }, addressed };
}

async function change(
  { ask, checkAdded }: ReplicaOperator,
  body: BodyOf<"POST /members/change">,
): Promise<ShownMap> {
  const { request, addressed } = memberChangeOf(body);
  if (addressed !== null) await checkAdded(addressed);
  return clusterMapJson(await ask(request));
}

type Texts<Field extends string> = { readonly [F in Field]?: string | undefined };

function required<Field extends string>(body: NoInfer<Texts<Field>>, field: Field): string {
  const text = body[field];
  if (text === undefined) throw new EngineError("USAGE", `the field "${field}" is missing`);
  return text;
}

function diskOf(body: Texts<"birth" | "was">, field: "birth" | "was"): Uint8Array {
  const text = required(body, field);
  const birth = fromHex(text);
  if (birth?.length !== BIRTH_BYTES)
    throw new EngineError(
      "USAGE",
      `"${field}" is ${JSON.stringify(text)}, expected a disk's ${2 * BIRTH_BYTES} hex digits`,
    );
  return birth;
}

/**
 * Handles `POST /members/remove`. First the member stops voting, then the others stop connecting to it.
 * If interrupted in between, a repeated request finishes the job.
 */
export function* handleRemoveMember(
  ask: (request: WireRequest) => Task<Answer>,
  checkRemoved: (id: string, mayLower: boolean) => Task<boolean>,
  body: BodyOf<"POST /members/remove">,
): Task<ShownMap> {
  const id = nodeId(body.id);
  expectKind(yield* ask({ kind: "cluster.read" }), "cluster.is"); // the check needs the newest map
  const isKnown = yield* checkRemoved(id, body.lowerQuorums === true);
  const reply = yield* ask({
    kind: "cluster.change",
    what: "remove",
    id,
    rank: 0,
    birth: new Uint8Array(BIRTH_BYTES),
  });
  if (!isKnown || reply.kind !== "refused" || reply.code !== "UNKNOWN_NODE")
    expectKind(reply, "cluster.is");
  return clusterMapJson(yield* ask({ kind: "cluster.forget", id }));
}

/**
 * Handles `POST /members/keys`: stores a member's new public keys in the config or, with an empty body,
 * reloads the config. With `isDecided`, keys that the cluster has committed override those given.
 */
async function updateMemberKeys(
  { takeKeys }: ReplicaOperator,
  body: BodyOf<"POST /members/keys">,
): Promise<object> {
  const { id, isDecided = false } = body;
  if (id === undefined)
    rejectFields(body, ["key", "cosignerKey", "receiptKey"], 'a request without "id"');
  const keys = id === undefined ? null : { id, ...publicKeyTexts(publicKeys(body)) };
  return { changed: await takeKeys(keys, isDecided) };
}

function publicKeys(body: Texts<keyof PublicKeys<string>>): PublicKeys<Uint8Array> {
  const of = (field: keyof PublicKeys<string>): Uint8Array => parsePublicKey(required(body, field));
  return { key: of("key"), cosignerKey: of("cosignerKey"), receiptKey: of("receiptKey") };
}

export function membersJson(
  answer: Answer,
  nonVoters: readonly PaxosMember[],
): ShownMap & { readonly nonVoters: ShownMap["members"] | undefined } {
  const others = nonVoters.length === 0 ? undefined : nonVoters.map(shownMember);
  return { ...clusterMapJson(answer), nonVoters: others };
}

export function clusterMapJson(answer: Answer): ShownMap {
  const { version, members } = expectKind(answer, "cluster.is");
  return { version, members: members.map(shownMember) };
}

const shownMember = ({
  birth,
  ...member
}: AnswerOf<"cluster.is">["members"][number]): SentJson<typeof mapMember> => ({
  ...member,
  birth: birth.toHex(),
});
