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
import { treeOf, updateTree } from "./layers/tree.ts";
import {
  checkAnswerMode,
  checkNameAndSize,
  checkWriteQuorum,
  defaultQuorum,
  NO_HOLDER,
  newMirror,
  wasActivated,
} from "./map.ts";

export type MapSettings = {
  readonly answer?: string | undefined;
  readonly writeQuorum?: number | undefined;
  readonly exclusive?: boolean | undefined;
  /** A detached host that may write again. */
  readonly admit?: string | undefined;
  /** The host that may take over an exclusive volume from its holder, or "" for none. */
  readonly heir?: string | undefined;
};

export type MapEdit =
  | ({ readonly kind: "set" } & MapSettings)
  | { readonly kind: "resize"; readonly sizeBytes: number }
  /** Cuts a host off from an exclusive volume. It names the host, so that a retry cannot hit the next holder. */
  | { readonly kind: "detach"; readonly host: string }
  /** Adding a mirror keeps the write quorum, since an empty mirror cannot help to meet a higher one. */
  | { readonly kind: "add"; readonly node: string }
  /** Removes a mirror. `keepsQuorum` is set if the removal is the second half of a move. */
  | { readonly kind: "remove"; readonly node: string; readonly keepsQuorum: boolean };

/** Why a mirror that an operator added is stale, until it has been filled. */
export const NEW_MIRROR_REASON = "it was just added";

/** Returns the map after an edit, which is idempotent. Throws BAD_OPTION, VOLUME_CONFLICT. */
export function applyMapEdit(map: VolumeMap, edit: MapEdit): VolumeMap {
  if (edit.kind === "set")
    return handedTo(withSettings(withQuorum(map, edit.writeQuorum), edit), edit.heir);
  if (edit.kind === "detach") return withoutHost(map, edit.host);
  if (edit.kind === "resize") return withSize(map, edit.sizeBytes);
  const others = map.mirrors.filter(({ node }) => node !== edit.node);
  if (others.length < map.mirrors.length === (edit.kind === "add")) return map;
  const mirrors =
    edit.kind === "add" ? [...others, newMirror(map, edit.node, NEW_MIRROR_REASON)] : others;
  if (mirrors.length < 1 || mirrors.length > MIRRORS_MAX)
    throw new EngineError("VOLUME_CONFLICT", `a volume has 1 to ${MIRRORS_MAX} mirrors`);
  const isDefault =
    edit.kind === "remove" &&
    !edit.keepsQuorum &&
    map.writeQuorum === defaultQuorum(map.mirrors.length);
  const writeQuorum = isDefault
    ? defaultQuorum(mirrors.length)
    : Math.min(map.writeQuorum, mirrors.length);
  const isOwnerGone = !wasActivated(map) && !mirrors.some(({ node }) => node === map.owner);
  return {
    ...map,
    mirrors,
    writeQuorum,
    owner: isOwnerGone ? (mirrors[0]?.node ?? "") : map.owner,
  };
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

function withQuorum(map: VolumeMap, writeQuorum = map.writeQuorum): VolumeMap {
  checkWriteQuorum(writeQuorum, map.mirrors.length);
  return { ...map, writeQuorum };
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
