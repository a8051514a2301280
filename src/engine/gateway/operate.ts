/**
 * What an operator asks of a running node over its admin port, beside reading: `POST` of a path below, answered by one object
 * of JSON. Each is a question to the node's replica, whose rules decide; nothing is done here. A path that changes something
 * is never read with GET, so that no link or picture can do it.
 */
import { fromHex, fromUtf8 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { nodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import { type PublicKeys, parsePublicKey, publicKeyTexts } from "../wire/identity.ts";
import type { Answer, AnswerOf, RequestOf } from "../wire/messages.ts";
import { type HttpAnswer, type HttpRequest, jsonAnswer, methodRefused, splitTarget } from "./http-types.ts";
import { type AskReplica, mustBe } from "./kvhttp.ts";

export type Operator = {
  readonly ask: AskReplica;
  /** Its store is to be replaced by another one's. */
  force(): Promise<Answer>;
  /** Reads the members' keys from the config again, with those of one member put into it first; returns whose are others now. */
  takeKeys(told: MemberKeys | null): Promise<readonly string[]>;
  /** Throws where this node's config has no place for a new member. */
  checkAdded(member: NewMember): Promise<void>;
  /** Throws where this node cannot be without a member; says whether its config knows one of this name. `voters` are the members of now. */
  checkRemoved(id: string, voters: readonly string[]): Promise<boolean>;
};
/** A member's public keys, as `config.toml` has them. */
export type MemberKeys = PublicKeys<string> & { readonly id: string };
/** With its addresses, `HOST:PORT` each. */
export type NewMember = MemberKeys & { readonly peer: string; readonly log: string; readonly admin: string };
type Operation = (operator: Operator, request: HttpRequest) => Promise<object>;

const operations: Readonly<Record<string, Operation>> = {
  "/paxos/trim": async ({ ask }) => withoutKind(mustBe(await ask({ kind: "paxos.trim" }), "paxos.trimmed")),
  "/sync/force": async (operator) => {
    mustBe(await operator.force(), "sync.noted");
    return { asked: true };
  },
  "/members/change": change,
  "/members/remove": remove,
  "/members/keys": async ({ takeKeys }, request) => ({ changed: await takeKeys(toldKeys(await readBody(request))) }),
};

/** Members with their disks, by the newest map: a linearizable read. */
export async function answerMembers(ask: AskReplica): Promise<HttpAnswer> {
  return jsonAnswer(200, shownMap(mustBe(await ask({ kind: "cluster.read" }), "cluster.is")));
}

const BODY_BYTES_MAX = 4_096;

/**
 * `{"what", "id", "rank", "birth"}`: decided by a proposal of its own, with the addresses and keys of a node that nobody knows yet.
 * Keys alone are decided before it: whoever finds the change in his store finds them there too. They are what the leader
 * compares with the invitations, so nobody is added without them.
 * Gap: an invitation of the same name that is decided between the keys and their "add" loses its disk to that one.
 */
async function change({ ask, checkAdded }: Operator, request: HttpRequest): Promise<object> {
  const { what, id, rank = 0, birth, peer, log, admin, ...keys } = await readBody(request);
  const disk = fromHex(String(birth));
  const isRank = Number.isSafeInteger(rank) && Number(rank) >= 0 && Number(rank) <= RANK_MAX;
  if (typeof what !== "string" || typeof id !== "string" || disk?.length !== BIRTH_BYTES || !isRank)
    throw new EngineError("USAGE", `want {"what": "add" or "replace", "id": …, "rank": 0 to ${RANK_MAX}, "birth": ${2 * BIRTH_BYTES} hex digits}`);
  if (what !== "replace" && what !== "add") throw new EngineError("USAGE", `${what}: members are added or replaced here`);
  if (peer !== undefined) {
    if (what !== "add") throw new EngineError("USAGE", `${id} is replaced where it is: addresses are told of who is added`);
    const address = { peer: String(peer), log: String(log), admin: String(admin) };
    await checkAdded({ id: nodeId(id), ...publicKeyTexts(publicKeys(keys)), ...address });
    return shownMap(mustBe(await ask({ kind: "cluster.invite", id, rank: Number(rank), address, birth: disk, ...publicKeys(keys) }), "cluster.is"));
  }
  if (keys["key"] !== undefined) await decideKeys(ask, what, { kind: "cluster.keys", id: nodeId(id), birth: disk, ...publicKeys(keys) });
  else if (what === "add") throw new EngineError("USAGE", `${id} is added with its keys: want "key", "cosignerKey" and "receiptKey"`);
  return shownMap(mustBe(await ask({ kind: "cluster.change", what, id: nodeId(id), rank: Number(rank), birth: disk }), "cluster.is"));
}

/** Not for a change that would be refused: they would stay, in the place of those that count. */
async function decideKeys(ask: AskReplica, what: "add" | "replace", keys: RequestOf<"cluster.keys">): Promise<void> {
  const { members } = mustBe(await ask({ kind: "cluster.read" }), "cluster.is");
  const known = members.find(({ id }) => id === keys.id);
  if (what === "add" && known !== undefined) throw new EngineError("NODE_EXISTS", `${keys.id} is a member: number ${known.number}`);
  if (what === "replace" && known === undefined)
    throw new EngineError("UNKNOWN_NODE", `${keys.id} is no member: there are ${members.map(({ id }) => id).join(", ")}`);
  mustBe(await ask(keys), "cluster.is");
}

/** `{"id"}`: it votes no more, then nobody links to it any more. What was cut off between the two is finished by the next one. */
async function remove({ ask, checkRemoved }: Operator, request: HttpRequest): Promise<object> {
  const id = nodeId(String((await readBody(request))["id"]));
  const { members } = mustBe(await ask({ kind: "cluster.read" }), "cluster.is");
  const isKnown = await checkRemoved(
    id,
    members.map((member) => member.id),
  );
  const said = await ask({ kind: "cluster.change", what: "remove", id, rank: 0, birth: new Uint8Array(BIRTH_BYTES) });
  if (!isKnown || said.kind !== "refused" || said.code !== "UNKNOWN_NODE") mustBe(said, "cluster.is");
  return shownMap(mustBe(await ask({ kind: "cluster.forget", id }), "cluster.is"));
}

const BIRTH_BYTES = 8;
/** The next one is that of a member that ranks itself last. */
const RANK_MAX = 2 ** 32 - 2;

/** `{"id", "key", "cosignerKey", "receiptKey"}` of a member that was lost with its identity, or `{}`: what the config says. */
function toldKeys({ id, ...keys }: Fields): MemberKeys | null {
  return id === undefined ? null : { id: String(id), ...publicKeyTexts(publicKeys(keys)) };
}

function publicKeys(keys: Fields): PublicKeys<Uint8Array> {
  const of = (name: string): Uint8Array => parsePublicKey(String(keys[name]));
  return { key: of("key"), cosignerKey: of("cosignerKey"), receiptKey: of("receiptKey") };
}

type Fields = Readonly<Record<string, unknown>>;

async function readBody(request: HttpRequest): Promise<Fields> {
  const body = await request.body(BODY_BYTES_MAX, "HTTP_BODY_TOO_LARGE");
  let value: unknown;
  try {
    value = JSON.parse(fromUtf8(body));
  } catch (cause) {
    throw new EngineError("USAGE", "the body is no JSON", { cause });
  }
  if (typeof value !== "object" || value === null || Object.values(value).some((field) => typeof field === "object"))
    throw new EngineError("USAGE", "the body is no object of JSON with plain fields");
  return value as Fields;
}

const shownMap = ({ version, members: all }: AnswerOf<"cluster.is">): object => ({
  version,
  members: all.map(({ birth, ...member }) => ({ ...member, birth: birth.toHex() })),
});

export const OPERATE_PATHS = Object.keys(operations);

export async function answerOperate(request: HttpRequest, operator: () => Operator): Promise<HttpAnswer> {
  const { path } = splitTarget(request.target);
  const operation = operations[path];
  invariant(operation !== undefined, `${path} is an operation`);
  if (request.method !== "POST") return methodRefused(request.method, "POST");
  return jsonAnswer(200, await operation(operator(), request));
}

const withoutKind = ({ kind: _, ...fields }: { readonly kind: string }): object => fields;
