/**
 * A member's side of `POST /join` (docs/design/founding.md): it has the cluster admit an empty disk,
 * in the place of a member's lost one or as a new member, and gives it the config.
 */
import { equalBytes, toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { nodeId } from "../../base/ids.ts";
import type { HttpAnswer, HttpRequest } from "../../http/types.ts";
import { mustBe } from "../../kv/api/routes.ts";
import {
  type Admitter,
  type Applicant,
  admit,
  isAdmitted,
  votersFor,
} from "../../paxos/admission.ts";
import { settingsOf } from "../../paxos/cluster-map.ts";
import type { Report } from "../../paxos/founding.ts";
import { parsePublicKey } from "../../wire/identity.ts";
import { withValues } from "../config/checked-edit.ts";
import { readLogSeed, SERVICE_PORTS } from "../config/config.ts";
import { hasLogKey } from "../config/log-key.ts";
import { ADDED_ROLES, textOf, withMember } from "../config/member-text.ts";
import { portableConfig } from "../config/portable.ts";
import { CHANGEABLE_ROLES } from "../config/roles.ts";
import { witnessPolicyBytes } from "../config/witness-config.ts";
import { amend, layoutOf, type MemberParts, replicaOf } from "../daemon/member-routes.ts";
import type { EventLog } from "../events/event-log.ts";
import { parseEndpoint } from "../os/endpoint.ts";
import { random } from "../os/random.ts";
import { BIRTH_BYTES } from "../store/birth.ts";
import { answerJoin, askHello, type Entry, type Welcome } from "./exchange.ts";

type Parts = MemberParts & { readonly events: EventLog };

/** These belong to the machine, and a newcomer has its own. */
const OWN_KEYS = ["peer", "admin", "log", ...SERVICE_PORTS, "etcdUrl"];

export function joinRoute(parts: Parts): (request: HttpRequest) => Promise<HttpAnswer> {
  const { node } = parts.config;
  return (request) =>
    answerJoin(request, node, {
      hello: () => ({
        kind: "member",
        name: node.self.name,
        cluster: toHex(node.clusterId),
      }),
      enter: async (entry) => {
        if (!isAdmitted(admitterOf(parts), applicantOf(entry))) await runAdmission(parts, entry);
        return welcomeOf(parts, entry);
      },
    });
}

function admitterOf(parts: Parts): Admitter {
  const { node } = parts.config;
  const { map, chosen, birth } = replicaOf(parts);
  return {
    name: node.self.name,
    map,
    row: (key) => chosen((view) => view.get(key)?.value ?? null),
    listed(id) {
      const member = node.members.find(({ name }) => name === id);
      return member === undefined ? null : textOf(member);
    },
    isFounder: node.self.voter !== null && equalBytes(node.self.voter.birth, birth),
  };
}

const applicantOf = (entry: Entry): Applicant => ({
  id: nodeId(entry.name),
  birth: birthIn(entry),
  key: parsePublicKey(entry.key),
  cosignerKey: parsePublicKey(entry.cosignerKey),
  receiptKey: parsePublicKey(entry.receiptKey),
  address: { peer: entry.peer, log: entry.log, admin: entry.admin },
});

async function runAdmission(parts: Parts, entry: Entry): Promise<void> {
  const { config, events } = parts;
  const { name, peer, log, admin, key, cosignerKey, receiptKey } = entry;
  const id = nodeId(name);
  const listed = config.node.members.find((each) => each.name === id);
  if (listed?.roles.includes("primary") === true && !hasLogKey(config.node))
    throw new EngineError(
      "NOT_READY",
      `${id} signs the log, and ${config.node.self.name} does not have its key: promote a secondary`,
    );
  const calls = admit(admitterOf(parts), applicantOf(entry));
  let next = calls.next();
  while (next.done !== true) {
    const call = next.value;
    if (call.kind === "ask") mustBe(await replicaOf(parts).ask(call.body), "cluster.is");
    if (call.kind === "make-room") {
      await config.checkAdded({ id, peer, log, admin, key, cosignerKey, receiptKey });
      if (!call.hasRoles) await setRoles(parts, entry);
    }
    next = calls.next(call.kind === "ask-back" ? await askBack(parts, call.admin) : null);
  }
  if (next.value === "invited") events.info("new member invited", { node: id, peer });
  if (next.value === "renewed")
    events.warn("member came back empty, and has a new disk", { node: id, disk: entry.birth });
}

function birthIn({ birth }: Entry): Uint8Array {
  if (birth.length === 2 * BIRTH_BYTES && /^[0-9a-f]*$/.test(birth))
    return Uint8Array.fromHex(birth);
  throw new EngineError("USAGE", `a disk's ID has ${2 * BIRTH_BYTES} hex digits`);
}

function askBack({ config }: Parts, address: string): Promise<Report> {
  const admin = parseEndpoint(address);
  if (admin === null) throw new EngineError("USAGE", `${JSON.stringify(address)} is not HOST:PORT`);
  return askHello(config.node, { admin });
}

/** A voter gets the roles of a founder, since a load balancer sends log entries to any node. */
async function setRoles(parts: Parts, { name: id, votes }: Entry): Promise<void> {
  const layout = await layoutOf(parts, null);
  if (layout.obstacle !== null && votes) return;
  await amend(parts, { id, votes, roles: votes ? [...CHANGEABLE_ROLES] : ["frontend"] });
}

async function welcomeOf(parts: Parts, entry: Entry): Promise<Welcome> {
  const { node } = parts.config;
  const { name, peer, log, admin, key, cosignerKey, receiptKey } = entry;
  const map = replicaOf(parts).map();
  const voters = votersFor(admitterOf(parts), name, random(BIRTH_BYTES));
  let text = await portableConfig(node);
  const voterOf = (id: string) => voters.find((each) => each.id === id) ?? null;
  for (const member of node.members)
    text = withMember(text, textOf({ ...member, voter: voterOf(member.name) }));
  const roles = node.members.find((each) => each.name === name)?.roles ?? ADDED_ROLES;
  const own = voterOf(name);
  const voter = own && { number: own.number, birth: own.birth.toHex() };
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
  const { node: sibling = {}, tls = {} } = Bun.TOML.parse(text) as Record<string, object>;
  const without = (keys: readonly string[]) =>
    Object.fromEntries(keys.map((each) => [each, undefined]));
  const config = withValues(text, {
    node: without(Object.keys(sibling)),
    tls: without(Object.keys(tls)),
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
