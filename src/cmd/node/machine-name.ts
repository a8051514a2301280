/**
 * Validates a host name given in an option: the name by which other machines reach a node, and on
 * which it listens. Never checks that the host exists.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { parseEndpoint } from "../../engine/node/os/endpoint.ts";

/** As it stands in every config. Throws BAD_OPTION, also for the address that means all of a machine: nobody can be reached by it. */
export function machineName(option: string, text: string): string {
  const name = text.toLowerCase().replace(/\.$/, "");
  const host = parseEndpoint(`${name}:1`)?.host;
  if (host === undefined || /^[0.:]+$/.test(host))
    throw new EngineError(
      "BAD_OPTION",
      `${option} ${JSON.stringify(name)}: expected a name or address without a port`,
    );
  return host;
}
