/**
 * `GET /doctor` on the admin port (docs/http-api.md): the facts about a node's machine that `cairn
 * doctor` judges. To tell which members it can reach, the node opens a fresh link to each. The answer
 * holds no secret, so the read-only token may ask.
 */

import type { Result } from "../../admin/admin.ts";
import type { AccessReport } from "../../s3/admin/leftovers.ts";
import { spaceOf } from "../../store/os/file-system.ts";
import type { NodeConfig } from "../config/config.ts";
import { exposedFiles } from "../config/key-files.ts";
import { openedByRollback } from "../config/rolled-back.ts";
import { CLIENT_PORTS } from "../config/security-config.ts";
import { endpointText, isLoopback } from "../os/endpoint.ts";
import { probeMember } from "../replica/twin.ts";
import { isNearlyFull } from "../store/disk.ts";

/** A connection, a handshake and one answer, on a busy machine. */
const PROBE_MS = 4_000;

type Peer = { readonly id: string; readonly address: string; readonly error: string | null };

export function doctorRoute(
  node: NodeConfig,
  access: () => Promise<AccessReport | undefined>,
): () => Promise<Result<"GET /doctor">> {
  /** Shared by concurrent requests, so that they open no more links than one does. */
  let probing: Promise<Peer[]> | null = null;
  return async () => {
    const receivedMs = Date.now();
    probing ??= probePeers(node).finally(() => {
      probing = null;
    });
    const peers = await probing;
    const space = spaceOf(node.dir);
    return {
      id: node.self.name,
      receivedMs,
      peers,
      disk: {
        freeBytes: space.freeBytes,
        totalBytes: space.totalBytes,
        isLow: isNearlyFull(space),
      },
      exposedFiles: exposedFiles(node.dir, node),
      openPorts: CLIENT_PORTS.flatMap((name) => {
        const at = node.listen[name];
        return at === null || isLoopback(at.host) ? [] : { name, address: endpointText(at) };
      }),
      hasTls: node.tls !== null,
      hasLogToken: node.logToken !== null,
      allowsPlainNbd: node.nbdAllowPlain,
      rolledBack: openedByRollback(node),
      access: await access(),
      answeredMs: Date.now(),
    };
  };
}

const probePeers = (node: NodeConfig): Promise<Peer[]> =>
  Promise.all(
    node.members
      .filter(({ name }) => name !== node.self.name)
      .map(async (member) => ({
        id: member.name,
        address: endpointText(member.peer),
        error: await probeMember(node, member, PROBE_MS),
      })),
  );
