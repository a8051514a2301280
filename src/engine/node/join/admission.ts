/**
 * A member's side of `POST /join` (docs/design/founding.md): it has the cluster admit an empty disk,
 * in the place of a member's lost one or as a new member, and gives it the config.
 */

import { equalBytes, toHex } from "../../base/bytes.ts";
import { EngineError, unlessFailed } from "../../base/errors.ts";
import { nodeId } from "../../base/ids.ts";
import { withValues } from "../../config/checked-edit.ts";
import { readLogSeed } from "../../config/config.ts";
import { hasLogKey } from "../../config/log-key.ts";
import { memberTextOf, withMember } from "../../config/member-text.ts";
import { portableConfig, withoutSharedValues } from "../../config/portable.ts";
import { removalOf } from "../../config/settings/table.ts";
import { witnessPolicyBytes } from "../../config/witness-config.ts";
import { futureOf, toPromise } from "../../host/task.ts";
import type { HttpAnswer, HttpRequest } from "../../http/types.ts";
import {
  type Admitter,
  type Applicant,
  admitApplicant,
  assignJoinerRoles,
  getsLogKey,
  votersForJoiner,
} from "../../operations/join/admission.ts";
import { TLS } from "../../operations/join/protection.ts";
import { INVITEE_ROLES } from "../../operations/members/roles.ts";
import { parseEndpoint } from "../../os/endpoint.ts";
import { random } from "../../os/random.ts";
import type { FounderReport } from "../../paxos/cluster/founding.ts";
import { parsePublicKey } from "../../wire/identity.ts";
import { BIRTH_BYTES } from "../../wire/paxos-messages.ts";
import { settingsPartsOf } from "../daemon/admin/member-routes.ts";
import type { DaemonState } from "../daemon/state.ts";
import { type AdmissionRequest, answerJoin, type JoinWelcome, sendHello } from "./exchange.ts";

export function joinRoute(parts: DaemonState): (request: HttpRequest) => Promise<HttpAnswer> {
  const { node } = parts.config;
  return (request) =>
    answerJoin(request, node, {
      hello: () => ({
        kind: "member",
        name: node.self.name,
        cluster: toHex(node.clusterId),
        protections: unlessFailed(() => parts.member?.traits.required()) ?? undefined,
      }),
      enter: async (entry) => {
        const { name, peer, birth } = entry;
        const admission = await toPromise(
          admitApplicant(admitterOf(parts, entry), applicantOf(entry)),
        );
        if (admission === "invited") parts.events.info("new member invited", { node: name, peer });
        if (admission === "renewed")
          parts.events.warn("member came back empty, and has a new disk", {
            node: name,
            disk: birth,
          });
        if (admission === "invited" || admission === "renewed")
          parts.requests.add({
            ...{ kind: "admin", service: "cluster", port: "admin", client: request.address },
            ...{ credential: "join", operation: "POST /join", object: name, status: 200 },
            detail: `peer=${peer}`,
          });
        return welcomeOf(parts, entry);
      },
    });
}

function admitterOf(parts: DaemonState, entry: AdmissionRequest): Admitter {
  const { node } = parts.config;
  const { map, chosen, birth } = parts.requireMember().replica;
  return {
    name: node.self.name,
    map,
    row: (key) => chosen((view) => view.get(key)?.value ?? null),
    listed(id) {
      const member = node.members.find(({ name }) => name === id);
      return member === undefined ? null : memberTextOf(member);
    },
    isFounder: node.self.voter !== null && equalBytes(node.self.voter.birth, birth),
    isPrimary: (id) =>
      node.members.some(({ name, roles }) => name === id && roles.includes("primary")),
    hasLogKey: () => hasLogKey(node),
    protections: () => parts.requireMember().traits.required(),
    mark: (name, detail) => parts.events.debug("mark", { name, detail }),
    *ask(body) {
      return yield* futureOf(parts.requireMember().replica.ask(body));
    },
    *askBack(admin) {
      return yield* futureOf(askBack(parts, admin));
    },
    *makeRoom(hasRoles) {
      yield* futureOf(makeRoom(parts, entry, hasRoles));
    },
  };
}

const applicantOf = (entry: AdmissionRequest): Applicant => ({
  id: nodeId(entry.name),
  birth: birthIn(entry),
  key: parsePublicKey(entry.key),
  cosignerKey: parsePublicKey(entry.cosignerKey),
  receiptKey: parsePublicKey(entry.receiptKey),
  address: { peer: entry.peer, log: entry.log, admin: entry.admin },
  release: entry.release,
  // A node of 0.10.0 takes the TLS of its cluster. Nothing more is known of it.
  protection: entry.protection ?? { has: [TLS], waives: [] },
});

async function makeRoom(
  parts: DaemonState,
  entry: AdmissionRequest,
  hasRoles: boolean,
): Promise<void> {
  const { name, peer, log, admin, key, cosignerKey, receiptKey } = entry;
  const id = nodeId(name);
  await parts.config.checkAdded({ id, peer, log, admin, key, cosignerKey, receiptKey });
  if (!hasRoles) await toPromise(assignJoinerRoles(settingsPartsOf(parts), name, entry.votes));
}

function birthIn({ birth }: AdmissionRequest): Uint8Array {
  if (birth.length === 2 * BIRTH_BYTES && /^[0-9a-f]*$/.test(birth))
    return Uint8Array.fromHex(birth);
  throw new EngineError("USAGE", `a disk's ID has ${2 * BIRTH_BYTES} hex digits`);
}

function askBack({ config }: DaemonState, address: string): Promise<FounderReport> {
  const admin = parseEndpoint(address);
  if (admin === null) throw new EngineError("USAGE", `${JSON.stringify(address)} is not HOST:PORT`);
  return sendHello(config.node, { admin });
}

async function welcomeOf(parts: DaemonState, entry: AdmissionRequest): Promise<JoinWelcome> {
  const { node } = parts.config;
  const { name, peer, log, admin, key, cosignerKey, receiptKey } = entry;
  const admitter = admitterOf(parts, entry);
  const voters = votersForJoiner(admitter, name, random(BIRTH_BYTES));
  const { ledger } = parts.config.settings;
  let text = withoutSharedValues(await portableConfig(node), { ...node, ledger });
  const voterOf = (id: string) => voters.find((each) => each.id === id) ?? null;
  for (const member of node.members)
    text = withMember(text, memberTextOf({ ...member, voter: voterOf(member.name) }));
  const roles = node.members.find((each) => each.name === name)?.roles ?? INVITEE_ROLES;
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
  const config = withValues(
    text,
    removalOf(
      ({ key, owner, isInherited }) => key === "node.name" || (owner === "machine" && !isInherited),
    ),
  );
  const logSeed = getsLogKey(admitter, entry, node.merge.failover)
    ? readLogSeed(node.dir, node.merge.logPublicKey)
    : null;
  return {
    config,
    ledger: ledger ?? undefined,
    logSeed: logSeed?.toHex() ?? null,
    witnessPolicy: witnessPolicyBytes(node)?.toBase64() ?? null,
    authority: parts.clients.issuer?.adopted?.slice(),
    remembered: parts.requireMember().traits.rememberedFor(name),
  };
}
