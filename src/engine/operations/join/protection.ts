/**
 * The protections of a node at its first start (docs/design/founding.md#protections). A new cluster gets TLS
 * and a log token. A node that joins one must have every protection of its members, or give it up by name.
 */
import { EngineError } from "../../base/errors.ts";
import type { FounderReport, NoReply, PollRound } from "../../paxos/cluster/founding.ts";

type Table = Readonly<Record<string, unknown>>;
/** A start's settings by section and key. A key with an undefined value asks for the setting's removal. */
type Start = { readonly isSingle: boolean; readonly values: Readonly<Record<string, Table>> };

/** A node's reply to a poll, and whether its admin port lacks TLS. */
export type SchemedReply<Said> = { readonly reply: Said; readonly isPlain: boolean };

/** Whether a start says which TLS the node has, or that it has none. */
export const choosesTls = ({ values: { tls = {} } }: Start): boolean =>
  "auto" in tls || tls["cert"] !== undefined;

/** Whether the node's TLS follows from its cluster. A single node has TLS only if it asks for it. */
export const leavesTlsOpen = (start: Start): boolean => !start.isSingle && !choosesTls(start);

/**
 * Decides from one poll whether such a node has TLS: always, unless members answer and none of them has
 * it. No cluster is founded while a member answers, so every new cluster has TLS. In the returned round,
 * an empty node without TLS is a mistake, since founders must agree.
 */
export function judgeTls<Said extends FounderReport>(
  poll: PollRound<SchemedReply<Said>>,
): { hasTls: boolean; round: PollRound<Said | NoReply> } {
  const members = [...poll.values()].filter(({ reply }) => reply.kind === "member");
  const hasTls = members.length === 0 || members.some(({ isPlain }) => !isPlain);
  const detail = "runs without TLS: give --tls off to every node, or to none";
  const replies = [...poll].map(([name, { reply, isPlain }]): [string, Said | NoReply] => [
    name,
    hasTls && isPlain && !("detail" in reply) ? { kind: "refused", detail } : reply,
  ]);
  return { hasTls, round: new Map(replies) };
}

/** The `[tls]` settings that an empty node adds to its own, once its cluster is known to have TLS or none. */
export const tlsDefaults = (start: Start, hasTls: boolean): Table =>
  leavesTlsOpen(start) && hasTls ? { auto: true } : {};

export const SEALING = "seal";
export const TLS = "tls";
/** The protection of one port is this word, a colon and the port's name. */
const CLIENT_CERTIFICATES = "client-ca";

export const protectionsOf = (
  isSealed: boolean,
  tls: { readonly clientCaPorts: readonly unknown[] } | null,
): string[] => [
  ...(isSealed ? [SEALING] : []),
  ...(tls === null
    ? []
    : [TLS, ...tls.clientCaPorts.map((port) => `${CLIENT_CERTIFICATES}:${port}`)]),
];

/**
 * Lists the kinds of protection that a start gives up by name. `emptied` are its empty options, and never
 * its empty variables. A settings file, such as the chart's default one, counts only beside a choice of `tls.auto`.
 */
export function waiversOf({ tls = {} }: Start["values"], emptied: readonly string[]): string[] {
  const choosesMode = "auto" in tls && tls["cert"] === undefined;
  const dropsClientCa = choosesMode && "clientCa" in tls && tls["clientCa"] === undefined;
  const dropsTls = choosesMode && tls["auto"] !== true;
  return [
    ...(emptied.some((option) => option.startsWith("seal-key-")) ? [SEALING] : []),
    ...(dropsTls ? [TLS] : []),
    ...(dropsClientCa || emptied.includes("tls-client-ca") ? [CLIENT_CERTIFICATES] : []),
  ];
}

/** The protections that a node has, and the kinds that it gives up. */
export type Protected = Readonly<Record<"has" | "waives", readonly string[]>>;

export const UNPROTECTED: Protected = { has: [], waives: [] };

const kindOf = (protection: string): string => protection.replace(/:.*/, "");

function lackText(kind: string, required: readonly string[]): string {
  if (kind === SEALING)
    return "its secrets are not sealed: give it a key with --seal-key-file or --seal-key-command (CAIRN_SEAL_KEY_FILE), or do without by --seal-key-file=";
  if (kind === TLS)
    return "it has no TLS: give it --tls auto or --tls-cert, or do without by --tls off";
  if (kind !== CLIENT_CERTIFICATES) return `it lacks ${kind}, which a later release has`;
  const ports = required.flatMap((each) => (kindOf(each) === kind ? each.split(":").slice(1) : []));
  return `it does not require client certificates: give it a member's authority with --tls-client-ca, and tls.clientCaPorts = ${JSON.stringify([...new Set(ports)])} in --config, or do without by --tls-client-ca=`;
}

/** Throws BAD_CONFIG if the node lacks one of the `required` protections, and does not give it up. */
export function mustBeProtected(
  name: string,
  { has, waives }: Protected,
  required: readonly string[],
): void {
  const lacking = required.filter((each) => !has.includes(each)).map(kindOf);
  const kinds = [...new Set(lacking)].filter((kind) => !waives.includes(kind));
  if (kinds.length === 0) return;
  const lacks = kinds.map((kind) => lackText(kind, required)).join("; and ");
  throw new EngineError("BAD_CONFIG", `${name} lacks a protection of its cluster, since ${lacks}`, {
    hint: "add that to the node's line, and start it again",
  });
}

/**
 * The log token's settings of a node that joins or founds a cluster with the `[listen]` settings
 * `inherited`. It keeps the cluster's token unless it names one, or none. If that token is the secret, it
 * follows the secret's file, so that a changed secret stops adding entries.
 */
export function logTokenDefaults({ values: { listen = {} } }: Start, inherited: Table): Table {
  const without = { logToken: undefined, oldLogToken: undefined };
  if (listen["logTokenFile"] !== undefined) return without;
  if ("logToken" in listen || inherited["logToken"] === undefined) return {};
  const file = listen["joinTokenFile"] ?? listen["adminTokenFile"];
  const isSecret = inherited["logToken"] === (inherited["joinToken"] ?? inherited["adminToken"]);
  return isSecret && file !== undefined ? { ...without, logTokenFile: file } : {};
}
