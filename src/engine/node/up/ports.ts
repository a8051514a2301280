/**
 * The ports that `cairn up` gives its nodes by options: a console for each node that has none, and the
 * websites' ports. The nodes keep them in their settings.
 */
import { EngineError } from "../../base/errors.ts";
import type { Cluster } from "../../config/cluster-file.ts";
import { loadNode } from "../../config/config.ts";
import { endpointText, LOOPBACK_HOST, parseEndpoint } from "../../os/endpoint.ts";
import { findFreePorts } from "../directory/cluster-folder.ts";
import { takenServicePorts } from "../directory/service-ports.ts";

const PORT_MAX = 65_535;

/**
 * Spreads `--website-port` over the nodes, which share a machine: the first gets the port, and each other
 * one the next. Returns each node's value. Throws BAD_OPTION.
 */
export function websitePortsOf(given: string | undefined, nodeCount: number): string[] {
  // Kubernetes sets the variable to such a URL if a Service is called cairn-website.
  if (given === undefined || given.startsWith("tcp://")) return [];
  if (given === "") return Array.from({ length: nodeCount }, () => "");
  const named = parseEndpoint(given);
  const first = named ?? parseEndpoint(`${LOOPBACK_HOST}:${given}`);
  const lastPort = PORT_MAX - nodeCount + 1;
  if (!first?.port || first.port > lastPort)
    throw new EngineError(
      "BAD_OPTION",
      `--website-port is ${JSON.stringify(given)}, expected [HOST:]PORT with a port from 1 to ${lastPort}`,
    );
  return Array.from({ length: nodeCount }, (_, at) =>
    named === null ? String(first.port + at) : endpointText({ ...named, port: named.port + at }),
  );
}

/** Returns the port options of each node. No node gets a console if too few ports are free. */
export async function portOptionsOf(
  { nodes }: Cluster,
  websitePorts: readonly string[],
): Promise<string[][]> {
  const taken = [
    ...nodes.flatMap(({ peer, admin, log }) => [peer.port, admin.port, log.port]),
    ...(await takenServicePorts(nodes[0]?.dir ?? "")),
    ...websitePorts.map((text) => Number(text.split(":").at(-1))),
  ];
  const free = await findFreePorts(nodes.length, taken).catch((error: unknown) => {
    if (error instanceof EngineError && error.code === "UNAVAILABLE") return [];
    throw error;
  });
  return await Promise.all(
    nodes.map(async ({ dir }, at) => {
      const { listen } = await loadNode(dir);
      const options: string[] = [];
      if (listen.console === null && listen.s3 !== null && free[at] !== undefined)
        options.push(`--console-port=${LOOPBACK_HOST}:${free[at]}`);
      if (websitePorts[at] !== undefined) options.push(`--website-port=${websitePorts[at]}`);
      return options;
    }),
  );
}
