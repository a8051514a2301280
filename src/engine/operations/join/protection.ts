/**
 * Decides the TLS and the log token of an empty node whose settings leave them open
 * (docs/design/founding.md). A new cluster gets both, and a node that joins takes what its cluster has.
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

/**
 * Throws BAD_CONFIG if a settings file, such as the chart's default one, would remove a restored node's
 * certificate or its clients' authority before its first start, and nothing says which TLS it gets instead.
 */
export function mustKeepRestoredTls(
  { tls: stored = {} }: Start["values"],
  { tls: file = {} }: Start["values"],
  { tls: wanted = {} }: Start["values"],
): void {
  const isDropped = (key: string): boolean =>
    stored[key] !== undefined && key in file && wanted[key] === undefined;
  const dropped = ["cert", "clientCa"].find(isDropped);
  if (dropped === undefined || "auto" in wanted) return;
  throw new EngineError(
    "BAD_CONFIG",
    `--config removes tls.${dropped}, which this restored node has`,
    {
      hint: "give the node those files, or choose with --tls auto or --tls off; in the chart, set tls.secretName and tls.clientCaPorts, or tls.auto",
    },
  );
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
