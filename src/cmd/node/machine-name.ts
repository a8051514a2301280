/**
 * The name of a machine in an option: what other machines reach it by, and what its nodes listen on. Never asks whether there is
 * such a machine. Not a command itself.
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
      `${option} ${JSON.stringify(name)}: want a name or address without a port`,
    );
  return host;
}
