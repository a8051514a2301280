/**
 * A member's side of `POST /join` (docs/design/founding.md): it has the cluster admit an empty disk,
 * in the place of a member's lost one or as a new member, and gives it the config.
 */
import { toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { nodeId } from "../../base/ids.ts";
import type { HttpAnswer, HttpRequest } from "../../http/types.ts";
import { mustBe } from "../../kv/api/routes.ts";
import { allMembers, anyMemberOf, invitationRow, settingsOf } from "../../paxos/cluster-map.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { parsePublicKey } from "../../wire/identity.ts";
import { withValues } from "../config/checked-edit.ts";
import { readLogSeed, SERVICE_PORTS } from "../config/config.ts";
import { hasLogKey } from "../config/log-key.ts";
import { ADDED_ROLES, textOf, withMember } from "../config/member-text.ts";
import { portableConfig } from "../config/portable.ts";
import { lackingRoles } from "../config/roles.ts";
import { witnessPolicyBytes } from "../config/witness-config.ts";
import {
  amend,
  layoutOf,
  type MemberParts,
  newestMap,
  replicaOf,
} from "../daemon/member-routes.ts";
import { BIRTH_BYTES } from "../disk/birth.ts";
import type { EventLog } from "../events/event-log.ts";
import { endpointText, parseEndpoint } from "../os/endpoint.ts";
import { random } from "../os/random.ts";
import { answerJoin, askHello, type Entry, type Welcome } from "./exchange.ts";

type Parts = MemberParts & { readonly events: EventLog };

/** These belong to the machine, and a newcomer has its own. */
const OWN_KEYS = ["peer", "admin", "log", ...SERVICE_PORTS, "etcdUrl"];

export function joinRoute(parts: Parts): (request: HttpRequest) => Promise<HttpAnswer> {
  const { node } = parts.config;
  return (request) =>
    answerJoin(request, node, {
      hello: () => ({ kind: "member", name: node.self.name, cluster: toHex(node.clusterId) }),
      enter: async (entry) => {
        if (!isAdmitted(parts, entry)) await admit(parts, entry);
        return welcomeOf(parts, entry);
      },
    });
}

/** A disk that has no config has never voted, so this needs no majority. Its first answer was lost, or it is a founder. */
function isAdmitted(parts: Parts, { name, birth }: Entry): boolean {
  const replica = replicaOf(parts);
  const invitation = replica.chosen((view) => view.get(replicatedKeys.invitation(name)));
  const known =
    anyMemberOf(replica.map(), name) ?? (invitation && invitationRow.decode(invitation.value));
  return known?.birth.toHex() === birth;
}

async function admit(parts: Parts, entry: Entry): Promise<void> {
  const { config, events } = parts;
  const { name, peer, log, admin, key, cosignerKey, receiptKey } = entry;
  const id = nodeId(name);
  const listed = config.node.members.find((each) => each.name === id);
  if (listed !== undefined && endpointText(listed.peer) !== peer)
    throw new EngineError(
      "BAD_CONFIG",
      `the cluster has ${id} at ${endpointText(listed.peer)}, but its --peers say ${peer}; to move it, run \`cairn node replace ${id} --host HOST\``,
    );
  if (listed?.roles.includes("primary") === true && !hasLogKey(config.node))
    throw new EngineError(
      "NOT_READY",
      `${id} signs the log, and ${config.node.self.name} does not have its key: promote a secondary`,
    );
  const map = await newestMap(parts);
  // Asked after the map is read, so that a request which was delayed cannot depose a later disk.
  await mustRunAtItsAddress(parts, entry);
  const member = anyMemberOf(map, id);
  const disk = {
    id,
    rank: member?.rank ?? Math.max(...allMembers(map).map(({ rank }) => rank)) + 1,
    birth: birthIn(entry),
    key: parsePublicKey(key),
    cosignerKey: parsePublicKey(cosignerKey),
    receiptKey: parsePublicKey(receiptKey),
  };
  const { ask, chosen } = replicaOf(parts);
  const isInvited = chosen((view) => view.get(replicatedKeys.invitation(id))) !== null;
  if (member !== null || (listed !== undefined && !isInvited)) {
    mustBe(await ask({ kind: "cluster.renew", ...disk, was: member?.birth ?? null }), "cluster.is");
    return events.warn("member came back empty, and has a new disk", {
      node: id,
      disk: entry.birth,
    });
  }
  await config.checkAdded({ id, peer, log, admin, key, cosignerKey, receiptKey });
  if (isInvited)
    mustBe(
      await ask({ kind: "cluster.change", what: "remove", id, rank: 0, birth: disk.birth }),
      "cluster.is",
    );
  else await setRoles(parts, entry);
  mustBe(
    await ask({ kind: "cluster.invite", ...disk, address: { peer, log, admin } }),
    "cluster.is",
  );
  events.info("new member invited", { node: id, peer });
}

function birthIn({ birth }: Entry): Uint8Array {
  if (birth.length === 2 * BIRTH_BYTES && /^[0-9a-f]*$/.test(birth))
    return Uint8Array.fromHex(birth);
  throw new EngineError("USAGE", `a disk's ID has ${2 * BIRTH_BYTES} hex digits`);
}

/** Otherwise a second node with a member's name could take its place. */
async function mustRunAtItsAddress(
  { config }: Parts,
  { name, admin, birth }: Entry,
): Promise<void> {
  const at = config.node.members.find((each) => each.name === name)?.admin ?? parseEndpoint(admin);
  if (at === null) throw new EngineError("USAGE", `${JSON.stringify(admin)} is not HOST:PORT`);
  const found = await askHello(config.node, { admin: at });
  if ("detail" in found)
    throw new EngineError(
      "UNAVAILABLE",
      `${config.node.self.name} cannot ask back: ${name} ${found.detail}`,
    );
  if (found.kind !== "empty" || found.birth !== birth)
    throw new EngineError(
      "NODE_RUNNING",
      `another node, called ${found.name}, runs at the address of ${name}`,
    );
}

/** As `cairn node add` does. */
async function setRoles(parts: Parts, { name: id, votes }: Entry): Promise<void> {
  const layout = await layoutOf(parts, null);
  if (layout.obstacle !== null && votes) return;
  const staying = layout.members.filter(({ isLeaving }) => !isLeaving);
  await amend(parts, {
    id,
    votes,
    roles: [...(votes ? lackingRoles(staying, layout) : []), "frontend"],
  });
}

async function welcomeOf(parts: Parts, entry: Entry): Promise<Welcome> {
  const { node } = parts.config;
  const { name, peer, log, admin, key, cosignerKey, receiptKey } = entry;
  const map = replicaOf(parts).map();
  let text = await portableConfig(node);
  const voterOf = (id: string) => map.members.find((each) => each.id === id) ?? null;
  for (const member of node.members)
    text = withMember(text, textOf({ ...member, voter: voterOf(member.name) }));
  const roles = node.members.find((each) => each.name === name)?.roles ?? ADDED_ROLES;
  const own = voterOf(name);
  // Only a founder votes before it has the store, whose map then names its disk.
  const voter = own && {
    number: own.number,
    birth: (map.version === 0 ? own.birth : random(BIRTH_BYTES)).toHex(),
  };
  text = withMember(text, {
    name,
    roles,
    peer,
    log,
    admin,
    key,
    cosignerKey,
    receiptKey,
    ...voter,
  });
  const {
    node: sibling = {},
    tls = {},
    data = {},
  } = Bun.TOML.parse(text) as Record<string, object>;
  const without = (keys: readonly string[]) =>
    Object.fromEntries(keys.map((each) => [each, undefined]));
  const config = withValues(text, {
    node: without(Object.keys(sibling)),
    tls: without(Object.keys(tls)),
    data: without(Object.keys(data)),
    listen: without(OWN_KEYS),
  });
  const maySign =
    roles.includes("primary") ||
    (node.merge.failover === "auto" && settingsOf(map, name).votes && entry.votes);
  const logSeed =
    maySign && hasLogKey(node) ? readLogSeed(node.dir, node.merge.logPublicKey) : null;
  return {
    config,
    logSeed: logSeed?.toHex() ?? null,
    witnessPolicy: witnessPolicyBytes(node)?.toBase64() ?? null,
  };
}
