/**
 * The simulator's version of `POST /join`. It travels as JSON among the messages of Paxos.
 */
import { concatBytes, fromUtf8, utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import type { FounderReport } from "../../paxos/cluster/founding.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import { describePaxos, paxosWire } from "../paxos/world.ts";
import type { WireCodec } from "../world/courier.ts";
import { describeBody } from "../world/describe.ts";
import { kindOf } from "../world/process.ts";

/** What `config.toml` says of the cluster. IDs are in hex. */
export type JoinConfig = {
  readonly cluster: string;
  readonly voters: readonly { id: NodeId; number: number; birth: string }[];
  /** The nodes whose addresses the config has. */
  readonly listed: readonly NodeId[];
};

/** A request to join. `address` is the node's ID in the world, which equals its name unless it is a twin. */
export type EnterRequest = { kind: "join.enter"; name: NodeId; birth: string; address: NodeId };
export type JoinRequest = WireRequest | EnterRequest | { kind: "join.hello" };
export type JoinAnswer =
  | Answer
  | { kind: "join.report"; report: FounderReport }
  | { kind: "join.welcome"; config: JoinConfig };

/** The wire tag of JSON messages, which no real message uses. */
const JSON_TAG = 0;
const isJoin = (body: unknown): boolean => JOIN_KINDS.includes(kindOf(body));
const toJson = (body: unknown): Uint8Array =>
  concatBytes(Uint8Array.of(JSON_TAG), utf8(JSON.stringify(body)));
const fromJson = (raw: Uint8Array) =>
  raw[0] === JSON_TAG ? JSON.parse(fromUtf8(raw.subarray(1))) : null;

export const joinWire: WireCodec<unknown, Answer, never, Answer> = {
  encodeRequest: (body) => (isJoin(body) ? toJson(body) : paxosWire.encodeRequest(body)),
  decodeRequest: (raw) => fromJson(raw) ?? paxosWire.decodeRequest(raw),
  encodeAnswer: (body) => (isJoin(body) ? toJson(body) : paxosWire.encodeAnswer(body)),
  decodeAnswer: (raw) => fromJson(raw) ?? paxosWire.decodeAnswer(raw),
};

/** Cuts the IDs of disks and clusters to four digits. */
export const shortenIds = (text: string): string =>
  text.replaceAll(/\b([0-9a-f]{4})[0-9a-f]{12}\b/g, "$1");

export function describeJoin(message: unknown): string {
  if (!isJoin(message)) return describePaxos(message);
  const body = message as JoinRequest | JoinAnswer;
  if (body.kind === "join.welcome")
    return shortenIds(`${body.kind} cluster=${body.config.cluster}`);
  if (body.kind !== "join.report") return shortenIds(describeBody(body));
  const { name: _, terms: __, ...shown } = { name: "", terms: "", ...body.report };
  return shortenIds(`${body.kind} ${describeBody(shown)}`);
}

/** These message kinds stand for `POST /join`, and exist only in the simulator. */
export const JOIN_KINDS: readonly string[] = [
  "join.hello",
  "join.report",
  "join.enter",
  "join.welcome",
];
