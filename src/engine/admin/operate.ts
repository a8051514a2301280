/**
 * Operator actions on the admin port: a `POST` to one of the paths below, answered by one JSON
 * object. Each is forwarded to the node's replica, which decides. A path that changes state never
 * accepts GET, so that a link or an image cannot trigger it.
 */

import { fromHex } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { type NodeId, nodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import { type JsonBody, missingField, readEmptyBody, readJsonBody } from "../http/json-body.ts";
import {
  type HttpAnswer,
  type HttpRequest,
  jsonAnswer,
  methodRefused,
  splitTarget,
} from "../http/types.ts";
import { type AskReplica, mustBe } from "../kv/api/routes.ts";
import type { Member } from "../paxos/cluster-map.ts";
import { type PublicKeys, parsePublicKey, publicKeyTexts } from "../wire/identity.ts";
import type { Answer, AnswerOf } from "../wire/messages.ts";

export type Operator = {
  readonly ask: AskReplica;
  /** Forces a full sync, which replaces this node's store with a copy of another's. */
  force(): Promise<Answer>;
  /**
   * Reloads the members' keys from the config, after writing `told` into it. Returns the members
   * whose keys changed.
   */
  takeKeys(told: MemberKeys | null, isDecided: boolean): Promise<readonly string[]>;
  /** Throws if this node's config cannot accept the new member. */
  checkAdded(member: NewMember): Promise<void>;
  /** Throws if the member cannot be given these addresses. */
  checkMoved(member: NewMember): Promise<void>;
  /**
   * Throws if this node cannot do without the member. Returns whether the config lists it.
   * `mayLower`: the log's quorums may fall.
   */
  checkRemoved(id: string, mayLower: boolean): Promise<boolean>;
  /** In the newest cluster map that this node knows. */
  nonVoters(): readonly Member[];
};
/** A member's public keys, as `config.toml` has them. */
export type MemberKeys = PublicKeys<string> & { readonly id: string };
/** A member's keys and addresses (`HOST:PORT` each). */
export type NewMember = MemberKeys & {
  readonly peer: string;
  readonly log: string;
  readonly admin: string;
};
type Operation = (operator: Operator, request: HttpRequest) => Promise<object>;

const operations: Readonly<Record<string, Operation>> = {
  "/paxos/trim": async ({ ask }, request) => {
    await readEmptyBody(request);
    return withoutKind(mustBe(await ask({ kind: "paxos.trim" }), "paxos.trimmed"));
  },
  "/sync/force": async (operator, request) => {
    await readEmptyBody(request);
    mustBe(await operator.force(), "sync.noted");
    return { asked: true };
  },
  "/members/change": change,
  "/members/remove": remove,
  "/members/keys": tell,
};

/** The members and their disks, from the newest cluster map (a linearizable read). */
export async function answerMembers({ ask, nonVoters }: Operator): Promise<HttpAnswer> {
  const map = shownMap(mustBe(await ask({ kind: "cluster.read" }), "cluster.is"));
  const others = nonVoters().map(shownMember);
  return jsonAnswer(200, others.length === 0 ? map : { ...map, nonVoters: others });
}

/**
 * Takes `{"what", "id", "rank", "birth"}` and the node's keys, which are decided together in their
 * own proposal. A new node also gives its addresses; a replacement names the old disk in `"was"`.
 * With `"isMoved": true`, a node that the configs know gives the addresses of another machine.
 */
async function change(operator: Operator, request: HttpRequest): Promise<object> {
  const { ask, checkAdded, checkMoved } = operator;
  const { node, was, address, isMoved } = await readJsonBody(request, parseChange);
  if (address === null)
    return shownMap(mustBe(await ask({ kind: "cluster.renew", ...node, was }), "cluster.is"));
  const member = { id: node.id, ...publicKeyTexts(node), ...address };
  await (isMoved ? checkMoved : checkAdded)(member);
  if (isMoved)
    return shownMap(
      mustBe(await ask({ kind: "cluster.move", ...node, was, address }), "cluster.is"),
    );
  return shownMap(mustBe(await ask({ kind: "cluster.invite", ...node, address }), "cluster.is"));
}

type Change = {
  readonly node: PublicKeys<Uint8Array> & { id: NodeId; rank: number; birth: Uint8Array };
  readonly was: Uint8Array | null;
  readonly address: Pick<NewMember, "peer" | "log" | "admin"> | null;
  readonly isMoved: boolean;
};

function parseChange(body: JsonBody): Change {
  const what = body.oneOf("what", ["add", "replace"]) ?? missingField("what");
  const id = nodeId(required(body, "id"));
  const rank = body.count("rank") ?? 0;
  if (rank > RANK_MAX)
    throw new EngineError("USAGE", `"rank" is ${rank}, expected 0 to ${RANK_MAX}`);
  const node = { id, rank, birth: diskOf(body, "birth"), ...publicKeys(body) };
  const peer = body.text("peer");
  const isMoved = body.flag("isMoved");
  if (peer !== undefined && what !== "add" && !isMoved)
    throw new EngineError(
      "USAGE",
      `${id} keeps its addresses when replaced: addresses apply only to a node that is added or moved`,
    );
  const was = what === "add" ? null : diskOf(body, "was");
  if (peer === undefined) return { node, was, address: null, isMoved: false };
  const address = { peer, log: required(body, "log"), admin: required(body, "admin") };
  return { node, was, address, isMoved };
}

const required = (body: JsonBody, field: string): string => body.text(field) ?? missingField(field);

function diskOf(body: JsonBody, field: string): Uint8Array {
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
 * Takes `{"id", "lowerQuorums"}`. First the member stops voting, then the others stop connecting to it. If
 * interrupted in between, a repeated request finishes the job.
 */
async function remove({ ask, checkRemoved }: Operator, request: HttpRequest): Promise<object> {
  const { id, mayLower } = await readJsonBody(request, (body) => ({
    id: nodeId(required(body, "id")),
    mayLower: body.flag("lowerQuorums"),
  }));
  mustBe(await ask({ kind: "cluster.read" }), "cluster.is"); // the check needs the newest map
  const isKnown = await checkRemoved(id, mayLower);
  const said = await ask({
    kind: "cluster.change",
    what: "remove",
    id,
    rank: 0,
    birth: new Uint8Array(BIRTH_BYTES),
  });
  if (!isKnown || said.kind !== "refused" || said.code !== "UNKNOWN_NODE")
    mustBe(said, "cluster.is");
  return shownMap(mustBe(await ask({ kind: "cluster.forget", id }), "cluster.is"));
}

const BIRTH_BYTES = 8;
/** The next higher rank is reserved for a member that ranks itself last. */
const RANK_MAX = 2 ** 32 - 2;

/**
 * Takes `{"id", "key", "cosignerKey", "receiptKey"}` for a member that lost its identity, or `{}`
 * to reload the config. With `"isDecided": true` the keys belong to a replacement, and the
 * cluster's latest decision overrides them.
 */
async function tell({ takeKeys }: Operator, request: HttpRequest): Promise<object> {
  const { told, isDecided } = await readJsonBody(request, (body) => {
    const id = body.text("id");
    const keys = id === undefined ? null : { id, ...publicKeyTexts(publicKeys(body)) };
    return { told: keys, isDecided: body.flag("isDecided") };
  });
  return { changed: await takeKeys(told, isDecided) };
}

function publicKeys(body: JsonBody): PublicKeys<Uint8Array> {
  const of = (field: string): Uint8Array => parsePublicKey(required(body, field));
  return { key: of("key"), cosignerKey: of("cosignerKey"), receiptKey: of("receiptKey") };
}

const shownMap = ({ version, members: all }: AnswerOf<"cluster.is">): object => ({
  version,
  members: all.map(shownMember),
});

const shownMember = ({ birth, ...member }: { readonly birth: Uint8Array }): object => ({
  ...member,
  birth: birth.toHex(),
});

export const OPERATE_PATHS = Object.keys(operations);

export async function answerOperate(
  request: HttpRequest,
  operator: () => Operator,
): Promise<HttpAnswer> {
  const { path } = splitTarget(request.target);
  const operation = operations[path];
  invariant(operation !== undefined, `${path} is an operation`);
  if (request.method !== "POST") return methodRefused(request.method, "POST");
  return jsonAnswer(200, await operation(operator(), request));
}

const withoutKind = ({ kind: _, ...fields }: { readonly kind: string }): object => fields;
