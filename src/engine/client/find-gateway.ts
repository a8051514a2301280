/**
 * Finds a node that serves S3 through the admin ports, which also return the cluster's root key.
 */

import { EngineError } from "../base/errors.ts";
import { orNull, text } from "../base/shape.ts";
import { callAdminPort, fetchAdmin, mustBeAboveFloor, parseReply } from "../calls/admin-client.ts";
import { type ClientCluster, type ClientNode, namedNode, timeoutPerNode } from "./cluster.ts";
import { advertisedUrlOf, findDirectUrl, reachableBaseUrl } from "./reach.ts";
import { withRetries } from "./retry.ts";
import type { S3Access } from "./s3.ts";

/** The tolerated clock skew. A gateway rejects signatures at 15 minutes, and presigned URLs may expire sooner. */
const SKEW_MS_MAX = 60_000;
const S3_PORT_IN_STATUS = { security: { listen: { s3: orNull(text) } } };

/** An S3 gateway and its key. `url` may lead through a relay. */
type Gateway = S3Access & {
  /** The address in the nodes' network. */
  readonly innerUrl: string;
  /** The address that `s3.publicUrl` gives to other people. It is left out if a node was asked for by name. */
  readonly publicUrl?: string | undefined;
  /** The address for other programs on this machine, or null if none is known to work. */
  usableUrl(): Promise<string | null>;
};

type Search =
  | { readonly gateway: Gateway }
  | { readonly gateway: null; readonly error: EngineError; readonly mayServeSoon: boolean };

/** Whether a node's clock is far from ours. */
export const isSkewed = ({ timeMs }: { readonly timeMs: number }): boolean =>
  Math.abs(timeMs - Date.now()) > SKEW_MS_MAX;

/**
 * Finds an S3 gateway: the named node's, or the first that serves, preferring nodes without clock skew.
 * Retries while a node reports that it is not ready, as in an election or at its start.
 */
export async function findGateway(
  cluster: ClientCluster,
  node: string | undefined,
  timeoutMs: number,
): Promise<Gateway> {
  const nodes = node === undefined ? cluster.nodes : [namedNode(cluster, node)];
  const last = await withRetries({ waitMs: timeoutMs }, async () => {
    const search = await searchOnce({ ...cluster, nodes }, timeoutPerNode(timeoutMs, nodes));
    if (search.gateway === null && search.mayServeSoon) throw search.error;
    return search;
  });
  if (last.gateway === null) throw last.error;
  return node === undefined ? last.gateway : { ...last.gateway, publicUrl: undefined };
}

async function searchOnce({ nodes, isPartial }: ClientCluster, askMs: number): Promise<Search> {
  const failures: EngineError[] = [];
  let untrustedCount = 0;
  let mayServeSoon = false;
  let refusal: EngineError | null = null;
  let skewed: Gateway | null = null;
  for (const each of nodes) {
    try {
      const [{ url, timeMs, node: reported, ...access }] = await Promise.all([
        callAdminPort(each, "GET /s3/access", askMs),
        mustBeAboveFloor(each, askMs),
      ]);
      if (url === null) throw await whyNotServing(each, askMs);
      const gateway: Gateway = {
        ...access,
        url: isPartial ? await reachableBaseUrl(each, reported, "s3", url) : url,
        trust: each.trust,
        isCairn: true,
        innerUrl: url,
        usableUrl: async () =>
          isPartial ? findDirectUrl(each, reported.fingerprint, url) : advertisedUrlOf(each, url),
      };
      if (!isSkewed({ timeMs })) return { gateway };
      skewed ??= gateway;
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      if (error.code === "NOT_READY") mayServeSoon = true;
      if (error.code === "NOT_ALLOWED" || error.code === "OLD_RELEASE") refusal = error;
      if (error.code === "TLS_UNTRUSTED" && ++untrustedCount === nodes.length) refusal = error;
      failures.push(error);
    }
  }
  if (skewed !== null) return { gateway: skewed };
  const reasons = failures.map(({ message }) => message).join("; ");
  const error =
    refusal ??
    new EngineError("UNAVAILABLE", `no node serves S3: ${reasons}`, { hint: failures[0]?.ownHint });
  return { gateway: null, error, mayServeSoon };
}

async function whyNotServing(node: ClientNode, askMs: number): Promise<EngineError> {
  const answer = await fetchAdmin(node, "GET /status", askMs);
  const { security } = parseReply(node, "GET /status", answer, S3_PORT_IN_STATUS);
  return security.listen.s3 === null
    ? new EngineError("UNAVAILABLE", `${node.id} has no S3 port`)
    : new EngineError("NOT_READY", `${node.id} is not ready`);
}
