/**
 * `POST /join` on the admin port (docs/design/founding.md): how a node that has no keys in the cluster
 * yet talks to the others. Request and answer are sealed with a key from the shared secret, so they
 * need no TLS. An answer is bound to its request.
 */

import { createHmac } from "node:crypto";
import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import {
  flag,
  list,
  oneOf,
  optional,
  orNull,
  type ReceivedJson,
  type Shape,
  schemaErrorIn,
  text,
  texts,
  uint,
} from "../../base/shape.ts";
import { type Trust, trustOfNode } from "../../calls/client-trust.ts";
import { fetchNode } from "../../calls/fetch-node.ts";
import {
  boundedBody,
  type JsonFields,
  parseErrorBody,
  parseObject,
} from "../../calls/http-answer.ts";
import { failureText } from "../../calls/request-failures.ts";
import type { NodeSettings } from "../../config/config.ts";
import { urlOf } from "../../config/security-config.ts";
import {
  bytesAnswer,
  errorAnswer,
  type HttpAnswer,
  type HttpRequest,
  methodRefused,
} from "../../http/types.ts";
import { judgeTls, type SchemedReply } from "../../operations/join/protection.ts";
import { ledgerSchema } from "../../operations/settings/ledger.ts";
import { random } from "../../os/random.ts";
import type { NoReply, PollRound } from "../../paxos/cluster/founding.ts";
import { seal, unseal } from "../../s3/protocol/cipher.ts";
import type { Peer } from "./settings.ts";

export const JOIN_PATH = "/join";
const HELLO_MS = 2_000;
const ENTER_MS = 15_000;
/** The response header that marks a wrong join secret. Other programs do not send it. */
const JOIN_HEADER = "x-cairn-join";
const REQUEST_BYTES_MAX = 16 * 1_024;
const ANSWER_BYTES_MAX = 4 * 1_024 * 1_024;

/** The schema of a joining node's name, disk ID, addresses and keys, written as in `config.toml`. */
const newcomer = {
  name: text,
  birth: text,
  peer: text,
  admin: text,
  log: text,
  key: text,
  cosignerKey: text,
  receiptKey: text,
};
export type JoiningNode = ReceivedJson<typeof newcomer>;

const empty = {
  kind: oneOf("empty"),
  ...newcomer,
  terms: text,
  proposal: orNull(text),
  /** This node's random contribution to the cluster's ID and the log's key. */
  share: text,
};
const member = { kind: oneOf("member"), name: text, cluster: text, protections: optional(texts) };
export type JoinHello = ReceivedJson<typeof empty> | ReceivedJson<typeof member>;

const entry = {
  kind: oneOf("enter"),
  ...newcomer,
  votes: flag,
  release: optional(uint),
  /** A node of 0.10.0 does not tell its protections. */
  protection: optional({ has: texts, waives: texts }),
};
export type AdmissionRequest = ReceivedJson<typeof entry>;
/** The reply to an admitted node. `config` omits the settings that are specific to a machine. */
const welcome = {
  config: text,
  /** The cluster's settings, once its upgrade is finalized. */
  ledger: optional(ledgerSchema),
  logSeed: orNull(text),
  witnessPolicy: orNull(text),
  /** The seeds of the cluster's own TLS authority, if the member has adopted them. */
  authority: optional(texts),
  /** The settings of the member's former disk. */
  remembered: optional(list({ key: text, value: text })),
};
export type JoinWelcome = ReceivedJson<typeof welcome>;

export type JoinCredentials = Pick<
  NodeSettings,
  "tls" | "adminToken" | "oldAdminToken" | "joinToken" | "oldJoinToken"
> & { readonly trust?: Trust };

const keysOf = (node: JoinCredentials): Uint8Array[] =>
  [node.joinToken, node.oldJoinToken, node.adminToken, node.oldAdminToken].flatMap((secret) =>
    secret === null ? [] : createHmac("sha256", secret).update("cairn join").digest(),
  );

export async function answerJoin(
  request: HttpRequest,
  node: JoinCredentials,
  handlers: { hello(): JoinHello; enter(entry: AdmissionRequest): Promise<JoinWelcome> },
): Promise<HttpAnswer> {
  if (request.method !== "POST") return methodRefused(request.method, "POST");
  const sealed = await request.body(REQUEST_BYTES_MAX, "HTTP_BODY_TOO_LARGE");
  for (const key of keysOf(node)) {
    const opened = unseal(key, "request", sealed);
    if (opened === null) continue;
    const request = parseObject(opened) ?? {};
    let answer: object;
    try {
      answer =
        schemaErrorIn(entry, request) === null
          ? await handlers.enter(request as AdmissionRequest)
          : handlers.hello();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      answer = { error: { code: error.code, message: error.message } };
    }
    return bytesAnswer(
      seal(key, `answer ${request["nonce"]}`, utf8(JSON.stringify(answer)), random),
    );
  }
  const refusal = errorAnswer("NOT_ALLOWED", "the request is not sealed with this node's secret");
  return { ...refusal, headers: { ...refusal.headers, [JOIN_HEADER]: "refused" } };
}

/** A request without a usable answer. With `isPlain`, it was sent with TLS to a port that has none. */
type Unheard = { unheard: NoReply; isPlain?: boolean };

const unheard = (kind: NoReply["kind"], detail: string): Unheard => ({
  unheard: { kind, detail },
});

/** Classifies why a node was unreachable, from the error of a failed `fetch`. */
export function classifyFetchError(cause: unknown): NoReply["kind"] {
  const { code } = cause as { code?: string };
  if (code === "ECONNREFUSED") return "absent";
  if (code === "ENOTFOUND" || code === "EAI_AGAIN") return "unresolved";
  return code === "EPROTO" ? "refused" : "silent";
}

async function exchange(
  node: JoinCredentials,
  { admin, peer }: Pick<Peer, "admin"> & Partial<Peer>,
  request: object,
  signal: AbortSignal,
): Promise<{ fields: JsonFields } | Unheard> {
  const url = urlOf(node, admin);
  const nonce = random(16).toHex();
  try {
    for (const key of keysOf(node)) {
      const body = seal(key, "request", utf8(JSON.stringify({ ...request, nonce })), random);
      const response = await fetchNode(
        `${url}${JOIN_PATH}`,
        {
          method: "POST",
          body: body as Uint8Array<ArrayBuffer>,
          signal,
          keepalive: false,
          redirect: "error",
          proxy: false,
          // Such nodes have no common authority before they are one cluster, and the seal proves the peer.
          isUnverified: node.tls?.auto != null,
        },
        node.trust ?? trustOfNode(node),
      );
      const bytes = await boundedBody(response, url, ANSWER_BYTES_MAX);
      if (response.headers.has(JOIN_HEADER)) continue;
      const fields = parseObject(unseal(key, `answer ${nonce}`, bytes) ?? new Uint8Array(0));
      if (fields !== null) return { fields };
      const reason = parseErrorBody(parseObject(bytes))?.message ?? `HTTP ${response.status}`;
      if (response.status >= 500) return unheard("silent", `at ${url} says: ${reason}`);
      return unheard("refused", `at ${url} admits no nodes: ${reason}`);
    }
    return unheard("refused", `at ${url} has another secret`);
  } catch (cause) {
    if (cause instanceof EngineError)
      return unheard("refused", `cannot be asked: ${cause.message}`);
    const { name } = cause as { name?: string };
    const kind = classifyFetchError(cause);
    const ports = `TCP ports ${peer?.port ?? admin.port - 1} and ${admin.port}`;
    const question =
      kind === "silent" ? ` (is its machine on, and does its firewall admit ${ports}?)` : "";
    if (name === "TimeoutError") return unheard(kind, `does not answer at ${url}${question}`);
    const failure = unheard(kind, `at ${url}: ${failureText(cause)}${question}`);
    return { ...failure, isPlain: kind === "refused" };
  }
}

const fits = <S extends Shape>(shape: S, fields: object): fields is ReceivedJson<S> & object =>
  schemaErrorIn(shape, fields) === null;

async function greet(
  node: JoinCredentials,
  peer: Pick<Peer, "admin">,
  timeoutMs = HELLO_MS,
): Promise<SchemedReply<JoinHello | NoReply>> {
  const answer = await exchange(node, peer, { kind: "hello" }, AbortSignal.timeout(timeoutMs));
  const isPlain = node.tls === null;
  if ("unheard" in answer) return { reply: answer.unheard, isPlain: answer.isPlain ?? isPlain };
  const { fields } = answer;
  if (fits(empty, fields) || fits(member, fields)) return { reply: fields, isPlain };
  const detail = "gives an answer that this release does not know";
  return { reply: { kind: "refused", detail }, isPlain };
}

export const sendHello = async (
  node: JoinCredentials,
  peer: Pick<Peer, "admin">,
  timeoutMs?: number,
): Promise<JoinHello | NoReply> => (await greet(node, peer, timeoutMs)).reply;

/** Polls for an empty node with `tls.auto` that takes its cluster's TLS. It asks a port that has none again without. */
export async function pollForTls(
  node: JoinCredentials,
  peers: readonly Peer[],
): Promise<{ hasTls: boolean; round: PollRound<JoinHello | NoReply> }> {
  const ask = async (peer: Peer) => {
    const secure = await greet(node, peer);
    const heard = secure.isPlain ? await greet({ ...node, tls: null }, peer) : secure;
    return [peer.name, heard] as const;
  };
  return judgeTls(new Map(await Promise.all(peers.map(ask))));
}

export async function pollPeers(
  node: JoinCredentials,
  peers: readonly Peer[],
  timeoutMs?: number,
): Promise<PollRound<JoinHello | NoReply>> {
  const ask = async (peer: Peer) => [peer.name, await sendHello(node, peer, timeoutMs)] as const;
  return new Map(await Promise.all(peers.map(ask)));
}

/** Asks a member to admit this node. The request is idempotent, so it can always be retried. */
export async function sendJoinRequest(
  node: JoinCredentials,
  peer: Peer,
  request: AdmissionRequest,
  signal: AbortSignal,
): Promise<JoinWelcome | EngineError> {
  const answer = await exchange(
    node,
    peer,
    request,
    AbortSignal.any([signal, AbortSignal.timeout(ENTER_MS)]),
  );
  if ("unheard" in answer)
    return new EngineError("UNAVAILABLE", `${peer.name} ${answer.unheard.detail}`);
  const { fields } = answer;
  if (fits(welcome, fields)) return fields;
  return (
    parseErrorBody(fields) ?? new EngineError("UNAVAILABLE", `${peer.name} gives an unknown answer`)
  );
}
