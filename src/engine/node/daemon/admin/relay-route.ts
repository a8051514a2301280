/**
 * Relays a request for `/via/NODE/PORT/…` from the admin port to the admin, log or S3 port of a member
 * (docs/reference/access.md). Only the head is rewritten. The body and the answer pass unread, and the
 * connection ends with them. The far port judges the request's own credentials.
 */
import { once } from "node:events";
import { connect, isIP, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { HOST_HEADER, MEMBER_HEADER, RELAY_HEADER, RELAY_PATH } from "../../../admin/table.ts";
import { EngineError } from "../../../base/errors.ts";
import { invariant } from "../../../base/invariant.ts";
import { trustOfNode } from "../../../calls/client-trust.ts";
import {
  FINGERPRINT_HEADER,
  fingerprintOf,
  memberFingerprint,
} from "../../../calls/fingerprint.ts";
import { tlsTrustError } from "../../../calls/request-failures.ts";
import type { NodeConfig } from "../../../config/config.ts";
import { accessRulesOf, urlOf } from "../../../config/security-config.ts";
import { admitCaller, bearerOf, isValidToken } from "../../../http/access.ts";
import type { HttpHandler, HttpRequest } from "../../../http/types.ts";
import { isApplicationToken } from "../../../kv/etcd/access.ts";
import type { ConnectionSlots } from "../../../os/descriptors.ts";
import { type Endpoint, fetchErrorText, LOOPBACK_HOST } from "../../../os/endpoint.ts";
import { bindAddressOf } from "../../../os/own-name.ts";
import { RELAYED_HEADER, relayedFor } from "../../../requests/proxies.ts";
import type { RelayedAnswer } from "../../http/connection.ts";
import { HttpExchange } from "../../http/exchange.ts";

const CONNECT_MS = 3_000;
const TARGET = /^\/via\/([^/]+)\/(admin|log|s3)(\/.*)$/;
/** The log paths that the read-only token may access. They expose hashes and sizes, but no entries. */
const WITHOUT_ENTRIES = /^\/log(\/|\/checkpoint|\/proof|\/tile\/\d+(\/x?\d+)+(\.p\/\d+)?)?(\?|$)/;
const HOP_HEADERS = ["connection", FINGERPRINT_HEADER, MEMBER_HEADER, RELAYED_HEADER];
const LOOPBACK_OF: Readonly<Record<string, string>> = { "0.0.0.0": LOOPBACK_HOST, "::": "::1" };

type Hop = {
  readonly member: string;
  readonly at: Endpoint;
  readonly target: string;
  /** Whether the next hop relays the request again, and so needs the caller's token. */
  readonly isRelay: boolean;
  readonly signedHost?: string | undefined;
};

/** Adds the relay route to a handler. Each upstream connection takes one of `slots`. */
export function withRelay(
  node: NodeConfig,
  slots: ConnectionSlots,
  handle: HttpHandler,
): HttpHandler {
  const own = fingerprintOf(node);
  return (request) => {
    if ((request.header(FINGERPRINT_HEADER) ?? own) !== own)
      throw new EngineError("UNAVAILABLE", "another node answers at this member's address");
    if (request.target.startsWith(RELAY_PATH)) return relay(node, slots, request, request.target);
    const meant = request.header(MEMBER_HEADER) ?? node.self.name;
    if (meant === node.self.name) return handle(request);
    const path = `${RELAY_PATH}${encodeURIComponent(meant)}/admin${request.target}`;
    return relay(node, slots, request, path);
  };
}

async function relay(
  node: NodeConfig,
  slots: ConnectionSlots,
  request: HttpRequest,
  path: string,
): Promise<RelayedAnswer> {
  invariant(request instanceof HttpExchange, "the admin port speaks HTTP/1");
  const hop = hopOf(node, request, path);
  if (!slots.take()) throw new EngineError("LOG_BUSY", "the admin port has too many connections");
  const far = await open(node, hop, request.signal).catch((cause: unknown) => {
    slots.giveBack();
    const url = urlOf(node, hop.at);
    const text = `${node.self.name} cannot reach ${hop.member} at ${url}: ${fetchErrorText(cause)}`;
    throw (
      tlsTrustError(url, cause, trustOfNode(node)) ??
      new EngineError("UNAVAILABLE", text, { cause })
    );
  });
  far.once("close", () => slots.giveBack());
  far.setNoDelay(true);
  far.write(headFor(request, hop, node), "latin1");
  return { status: 200, headers: {}, body: new Uint8Array(0), far };
}

/** Authorises a relay request and finds its next hop. Throws NOT_ALLOWED, NOT_FOUND or UNKNOWN_NODE. */
function hopOf(node: NodeConfig, request: HttpRequest, path: string): Hop {
  const [, name, port, target = ""] = TARGET.exec(path) ?? [];
  // A signature for S3 takes the place of the token in the Authorization header.
  const header = (field: string): string | undefined =>
    (field === "authorization" ? request.header(RELAY_HEADER) : undefined) ?? request.header(field);
  const access = accessRulesOf(node, node.listen.admin);
  const secret = bearerOf({ header }) ?? "";
  const isOfApplication =
    isApplicationToken(secret) && !isValidToken(secret, access.token, access.old?.token);
  if (access.token !== null && isOfApplication)
    throw new EngineError(
      "NOT_ALLOWED",
      "a request with an application's token is not relayed: send it to that node itself",
    );
  const admit = (): string =>
    admitCaller(
      { header, stranger: request.stranger },
      port === "s3" ? undefined : "submitter",
      access,
    );
  const caller = admit();
  request.keepAdmitted?.(admit);
  if (caller === "reader" && request.method !== "GET" && request.method !== "HEAD")
    throw new EngineError("NOT_ALLOWED", "this token allows only reading: use the admin token");
  if (caller === "reader" && port === "log" && !WITHOUT_ENTRIES.test(target))
    throw new EngineError("NOT_ALLOWED", "this token reads no log entries: use the admin token");
  if (port !== "admin" && port !== "log" && port !== "s3")
    throw new EngineError("NOT_FOUND", "expected /via/NODE/PORT/…, where PORT is admin, log or s3");
  const member = node.members.find((each) => each.name === name);
  if (member === undefined) throw new EngineError("UNKNOWN_NODE", `unknown node ${name}`);
  const isOwn = member.name === node.self.name;
  // Chained relays are refused, since one request could then hold any number of connections.
  if (target.startsWith(RELAY_PATH) && port === "admin")
    throw new EngineError("NOT_FOUND", "a request is relayed to one member only");
  const hop = { member: member.name, target, isRelay: false };
  if (!isOwn && port === "admin") return { ...hop, at: member.admin };
  // Only the member knows where its other ports listen.
  if (!isOwn) return { ...hop, at: member.admin, target: path, isRelay: true };
  const listened = node.listen[port];
  if (listened === null) throw new EngineError("UNAVAILABLE", `${name} has no S3 port`);
  const { host, port: number } = bindAddressOf(listened);
  const signedHost = port === "s3" ? request.header(HOST_HEADER) : undefined;
  return { ...hop, signedHost, at: { host: LOOPBACK_OF[host] ?? host, port: number } };
}

/** Connects to the next hop. The socket is destroyed when `gone` aborts: the client left or the request ended. */
async function open(node: NodeConfig, { member, at }: Hop, gone: AbortSignal): Promise<Socket> {
  const tls = node.tls === null ? null : await tlsFor(node, member, at.host);
  gone.throwIfAborted();
  const far = tls === null ? connect(at) : connectTls({ ...at, ...tls });
  const late = setTimeout(() => far.destroy(new Error("it does not answer")), CONNECT_MS);
  gone.addEventListener("abort", () => far.destroy(new Error("the client has left")));
  far.on("error", () => {}); // the socket's reader sees the error
  await once(far, tls === null ? "connect" : "secureConnect").finally(() => clearTimeout(late));
  return far;
}

async function tlsFor(node: NodeConfig, member: string, host: string): Promise<object> {
  const { cert, key, ...trust } = await trustOfNode(node).clientTls();
  // The node presents its client certificate only on behalf of a caller that had to present one too.
  const identity = node.tls?.clientCaPorts.includes("admin") ? { cert, key } : {};
  // A node's certificate need not name the address that its own ports listen on.
  const rejectUnauthorized = member !== node.self.name;
  const name = isIP(host) === 0 ? { servername: host } : {};
  return { ...trust, ...identity, ...name, rejectUnauthorized };
}

function headFor({ head, address }: HttpExchange, hop: Hop, node: NodeConfig): string {
  const { method, fields } = head;
  const dropped = hop.isRelay ? HOP_HEADERS : [...HOP_HEADERS, RELAY_HEADER];
  const kept = fields.text
    .split("\r\n")
    .map((line) => (hop.signedHost && /^host:/i.test(line) ? `host: ${hop.signedHost}` : line))
    .filter((line) => line !== "" && !dropped.includes(line.replace(/:.*/s, "").toLowerCase()));
  return [
    `${method} ${hop.target} HTTP/1.${fields.minor}`,
    ...kept,
    `${FINGERPRINT_HEADER}: ${memberFingerprint(fingerprintOf(node), hop.member)}`,
    ...(node.adminToken ? [`${RELAYED_HEADER}: ${relayedFor(address, node.adminToken)}`] : []),
    "connection: close\r\n\r\n",
  ].join("\r\n");
}
