/**
 * Derives the config of a node that is added or replaced from that of another member, its sibling.
 * The cluster's settings and the way that it listens carry over.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import {
  type MemberConfig,
  type NodeSettings,
  readConfig,
  SERVICE_PORTS,
} from "../../config/config.ts";
import { withoutDataSection } from "../../config/data-config.ts";
import { configTextFor, memberTextOf, withListen, withMember } from "../../config/member-text.ts";
import { type Endpoint, endpointText, isLoopback, isWildcard } from "../../os/endpoint.ts";
import { loopbackAddressesOf } from "../../os/own-name.ts";
import type { PaxosMember as Voter } from "../../paxos/cluster/cluster-map.ts";
import { FIXED_PORTS } from "./cluster-folder.ts";

/** Throws BAD_OPTION if another member already runs on `host`, or the cluster is unreachable from there. */
export function checkHostUsable(
  { self, members }: Pick<NodeSettings, "self" | "members">,
  id: NodeId,
  host: string,
): void {
  if (isLoopback(self.peer.host) && !isLoopback(host))
    throw new EngineError(
      "BAD_OPTION",
      `--host ${host}: ${self.name} is on ${self.peer.host}, which cannot be reached from there`,
    );
  const taken = members.find(
    ({ name, peer }) => name !== id && peer.host === host && peer.port === FIXED_PORTS[0],
  );
  if (taken !== undefined)
    throw new EngineError(
      "BAD_OPTION",
      `--host ${host}: ${taken.name} runs there, at ${endpointText(taken.peer)}`,
    );
}

export function endpointsOn(
  host: string,
  [peer = 0, admin = 0, log = 0]: readonly number[],
): Pick<MemberConfig, "peer" | "admin" | "log"> {
  const on = (port: number): Endpoint => ({ host, port });
  return { peer: on(peer), admin: on(admin), log: on(log) };
}

/**
 * Derives the config text of the new node `own` from an existing member's. It lists the current
 * `voters`, since an empty store has no cluster map and the existing config may be outdated.
 */
export async function derivedConfig(
  sibling: NodeSettings,
  own: MemberConfig,
  voters: readonly Voter[],
): Promise<string> {
  let text = withoutDataSection(await readConfig(sibling.dir));
  for (const member of [...sibling.members.filter(({ name }) => name !== own.name), own]) {
    const voter = voters.find(({ id }) => id === member.name) ?? null;
    text = withMember(text, memberTextOf({ ...member, voter }));
  }
  const loopbacks = await loopbackAddressesOf([sibling.self.peer.host, own.peer.host]);
  return configLike(sibling, text, own, loopbacks ?? []);
}

/**
 * Adapts an existing member's config text to the new node `own`. On another machine, the new node
 * listens like that member (on all addresses, loopback or its own address), with the same ports for
 * clients. If both host names resolve to loopback addresses, the new node uses its own.
 */
function configLike(
  { listen, self }: NodeSettings,
  text: string,
  own: Pick<MemberConfig, "name" | "peer" | "admin" | "log">,
  [siblingLoopback, ownLoopback]: readonly string[],
): string {
  let edited = configTextFor(text, own.name);
  if (own.peer.host === self.peer.host) return edited;
  // Whether the new node can reuse a listen host: a wildcard or loopback one, if it is on another
  // machine.
  const isShared = (host: string): boolean =>
    !isLoopback(own.peer.host) && (isWildcard(host) || isLoopback(host));
  const hostLike = (host: string): string =>
    host === siblingLoopback ? (ownLoopback ?? host) : host;
  for (const port of ["peer", "admin", "log"] as const)
    if (isShared(listen[port].host))
      edited = withListen(edited, port, {
        host: hostLike(listen[port].host),
        port: own[port].port,
      });
  for (const service of [...SERVICE_PORTS, "console", "website"] as const) {
    const at = listen[service];
    if (at === null || (isLoopback(own.peer.host) && at.host !== self.peer.host)) continue;
    const host = isShared(at.host) ? hostLike(at.host) : own.peer.host;
    edited = withListen(edited, service, { ...at, host });
  }
  return edited;
}
