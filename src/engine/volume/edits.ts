/**
 * The changes that an operator makes to a volume map, as pure functions. The owner commits them, or
 * any node while the volume has never been used.
 */
import { EngineError } from "../base/errors.ts";
import {
  DETACHED_MAX,
  type ExclusiveState,
  MIRRORS_MAX,
  type VolumeMap,
} from "../wire/volume-messages.ts";
import { holdingAttachment, nextHolderOf, pruneBindings, withNextHolder } from "./access.ts";
import { withClaim } from "./assignment/rules.ts";
import { withSchedule } from "./layers/schedule.ts";
import { treeOf, updateTree } from "./layers/tree.ts";
import {
  checkAnswerMode,
  checkNameAndSize,
  checkWriteQuorum,
  cleanNodes,
  NO_HOLDER,
  newMirror,
  quorumToPlan,
  wasActivated,
} from "./map.ts";
import { defaultQuorum, plannedQuorum } from "./quorums.ts";

export type MapSettings = {
  readonly answer?: string | undefined;
  readonly writeQuorum?: number | undefined;
  /** How many mirrors the volume wants at least. */
  readonly mirrors?: number | undefined;
  readonly exclusive?: boolean | undefined;
  /** A detached host that may write again. */
  readonly admit?: string | undefined;
  /** The host that may take over an exclusive volume from its holder, or "" for none. */
  readonly heir?: string | undefined;
  /** The name of the volume's claim, or null to end it. */
  readonly claim?: string | null | undefined;
  readonly claimOrigin?: string | null | undefined;
  /** How often to take a snapshot and how many to keep, as `EVERY:KEEP`, or `off`. */
  readonly snapshotSchedule?: string | undefined;
};

export type MapEdit =
  | ({ readonly kind: "set" } & MapSettings)
  | { readonly kind: "resize"; readonly sizeBytes: number }
  /** Cuts a host off from an exclusive volume. It names the host, so that a retry cannot hit the next holder. */
  | { readonly kind: "detach"; readonly host: string }
  /** Gives a plan to a map that has none. */
  | { readonly kind: "plan"; readonly mirrors: number }
  /** Adds a mirror. `grow` does so only while the volume has fewer than it wants. */
  | { readonly kind: "add" | "grow"; readonly node: string }
  /** Removes a mirror. With `keepsQuorum`, as in a move, the volume wants no fewer mirrors than before. */
  | { readonly kind: "remove"; readonly node: string; readonly keepsQuorum: boolean };

/** Why a mirror that was added is stale, until it has been filled. */
export const NEW_MIRROR_REASON = "it was just added";

/** Returns the map after an edit, which is idempotent. Throws BAD_OPTION, VOLUME_CONFLICT. */
export function applyMapEdit(map: VolumeMap, edit: MapEdit): VolumeMap {
  checkUnclaimed(map, edit);
  if (edit.kind === "set") {
    const planned = withQuorum(withWanted(map, edit.mirrors), edit.writeQuorum);
    const scheduled = withSchedule(planned, edit.snapshotSchedule);
    return withClaim(handedTo(withSettings(scheduled, edit), edit.heir), edit);
  }
  if (edit.kind === "plan") return map.plan === undefined ? withPlan(map, edit.mirrors) : map;
  if (edit.kind === "detach") return withoutHost(map, edit.host);
  if (edit.kind === "resize") return withSize(map, edit.sizeBytes);
  if (edit.kind === "remove") return withoutMirror(map, edit.node, edit.keepsQuorum);
  const isSatisfied = edit.kind === "grow" && map.mirrors.length >= (map.plan?.mirrors ?? 0);
  if (isSatisfied || map.mirrors.some(({ node }) => node === edit.node)) return map;
  return withMirrors(map, [...map.mirrors, newMirror(map, edit.node, NEW_MIRROR_REASON)]);
}

/** Throws VOLUME_CONFLICT for an edit of who may write, if the volume's assignment decides that. */
function checkUnclaimed({ name, claim }: VolumeMap, edit: MapEdit): void {
  const changesWriters =
    edit.kind === "detach" ||
    (edit.kind === "set" && (edit.exclusive === false || edit.heir !== undefined));
  if (claim !== undefined && changesWriters)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `only the assignment of ${name} says who may write; see \`cairn help volume assign\``,
    );
}

/**
 * Returns the map with other mirrors. Its write quorum follows the clean ones upwards, by one at a time,
 * since an empty mirror cannot help to meet a higher quorum.
 */
export function withMirrors(map: VolumeMap, mirrors: VolumeMap["mirrors"]): VolumeMap {
  if (mirrors.length < 1 || mirrors.length > MIRRORS_MAX)
    throw new EngineError("VOLUME_CONFLICT", `a volume has 1 to ${MIRRORS_MAX} mirrors`);
  const next = { ...map, mirrors };
  const cleanCount = cleanNodes(next).length;
  const rises =
    map.plan !== undefined &&
    cleanCount > cleanNodes(map).length &&
    plannedQuorum(map.plan, cleanCount) > map.writeQuorum;
  return rises ? { ...next, writeQuorum: map.writeQuorum + 1 } : next;
}

function withoutMirror(map: VolumeMap, node: string, keepsQuorum: boolean): VolumeMap {
  const mirrors = map.mirrors.filter((row) => row.node !== node);
  const count = mirrors.length;
  if (count === map.mirrors.length) return map;
  const follows = !keepsQuorum && map.writeQuorum === defaultQuorum(map.mirrors.length);
  const { plan = { mirrors: 0, writeQuorum: follows ? 0 : map.writeQuorum } } = map;
  // A single mirror survives no fault, so only `volume set` can make a volume content with it.
  const fewer = count > 1 ? count : 0;
  const wanted = keepsQuorum || plan.mirrors <= count ? plan.mirrors : fewer;
  const isOwnerGone = !wasActivated(map) && node === map.owner;
  return {
    ...withMirrors(map, mirrors),
    writeQuorum: Math.min(map.writeQuorum, plannedQuorum(plan, count)),
    owner: isOwnerGone ? (mirrors[0]?.node ?? "") : map.owner,
    plan: map.plan && { ...plan, mirrors: wanted },
  };
}

function withPlan(map: VolumeMap, mirrors: number): VolumeMap {
  const writeQuorum = map.plan?.writeQuorum ?? quorumToPlan(map.writeQuorum, map.mirrors.length);
  return { ...map, plan: { mirrors, writeQuorum } };
}

function withWanted(map: VolumeMap, mirrors: number | undefined): VolumeMap {
  if (mirrors === undefined) return map;
  if (!Number.isInteger(mirrors) || mirrors < 1 || mirrors > MIRRORS_MAX)
    throw new EngineError(
      "BAD_OPTION",
      `invalid number of mirrors ${mirrors}: expected 1 to ${MIRRORS_MAX}`,
    );
  return withPlan(map, mirrors);
}

function withSize(map: VolumeMap, sizeBytes: number): VolumeMap {
  checkNameAndSize({ name: map.name, sizeBytes });
  if (sizeBytes < map.sizeBytes)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `${map.name} has ${map.sizeBytes} bytes, and cannot shrink to ${sizeBytes}`,
    );
  return sizeBytes === map.sizeBytes
    ? map
    : { ...map, sizeBytes, tree: updateTree(treeOf(map), {}) };
}

function withQuorum(map: VolumeMap, writeQuorum: number | undefined): VolumeMap {
  if (writeQuorum === undefined) return map;
  const { plan, mirrors } = map;
  checkWriteQuorum(writeQuorum, mirrors.length);
  const planned = quorumToPlan(writeQuorum, mirrors.length);
  return { ...map, writeQuorum, plan: plan && { ...plan, writeQuorum: planned } };
}

function withSettings(
  map: VolumeMap,
  { answer = map.answer, exclusive, admit }: MapSettings,
): VolumeMap {
  checkAnswerMode(answer);
  const access =
    exclusive === false ? undefined : (map.exclusive ?? (exclusive ? NO_HOLDER : undefined));
  if (access === undefined || admit === undefined) return { ...map, answer, exclusive: access };
  const detached = access.detached.filter((host) => host !== admit);
  return { ...map, answer, exclusive: pruneBindings({ ...access, detached }) };
}

function accessOf({ exclusive, name }: VolumeMap): ExclusiveState {
  if (exclusive !== undefined) return exclusive;
  throw new EngineError(
    "VOLUME_CONFLICT",
    `${name} admits any number of hosts; first run \`cairn volume set ${name} --exclusive\``,
  );
}

function handedTo(map: VolumeMap, host: string | undefined): VolumeMap {
  if (host === undefined) return map;
  const access = accessOf(map);
  if (access.detached.includes(host))
    throw new EngineError(
      "VOLUME_CONFLICT",
      `${host} is detached from ${map.name}; admit it first`,
    );
  // Another attachment may have the address of one that holds the volume.
  const isHolder = host === access.holder && holdingAttachment(access) === undefined;
  return withAccess(map, withNextHolder(access, isHolder ? "" : host));
}

function withoutHost(map: VolumeMap, host: string): VolumeMap {
  const before = accessOf(map);
  if (before.detached.includes(host)) return map;
  const { holder, detached } = nextHolderOf(before) === host ? withNextHolder(before, "") : before;
  return withAccess(
    map,
    pruneBindings({ holder: holder === host ? "" : holder, detached: [...detached, host] }),
  );
}

function withAccess(map: VolumeMap, exclusive: ExclusiveState): VolumeMap {
  const { name } = map;
  if (exclusive.detached.length > DETACHED_MAX)
    throw new EngineError(
      "VOLUME_CONFLICT",
      `${name} has ${DETACHED_MAX} detached hosts; free a place with \`cairn volume set ${name} --admit HOST\``,
    );
  return { ...map, exclusive };
}

/** Validates a mirror's move. `nodes` hold the volume's current mirrors. Throws NOT_FOUND, BAD_OPTION. */
export function checkMirrorMove(
  { name, from, to }: Readonly<Record<"name" | "from" | "to", string>>,
  nodes: readonly string[],
  isResumed: boolean,
): void {
  if (!nodes.includes(from))
    throw new EngineError(
      "NOT_FOUND",
      `${name} has no mirror on ${JSON.stringify(from)}; its mirrors are ${nodes.join(", ")}`,
    );
  // Going on would silently leave the volume with one mirror fewer.
  if (from === to || (nodes.includes(to) && !isResumed))
    throw new EngineError(
      "BAD_OPTION",
      `${name} has a mirror on ${to} already; if a move was interrupted, add --resume`,
    );
}
