/**
 * Tells the user of `cairn volume attach` why an exclusive volume is read-only, and how to free it.
 */
import type { VolumeAnswer } from "../../engine/admin/answers.ts";
import { escapeLine, shellQuote } from "../../engine/base/text.ts";
import { catchEngineError } from "../../engine/calls/admin-client.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { LOCATE_MS, resolveCluster } from "../../engine/client/cluster.ts";
import { claimText } from "./view.ts";

type Exclusive = VolumeAnswer["exclusive"];

function adviceFor(name: string, exclusive: Exclusive): string {
  const admit = (host: string): string =>
    `\`cairn volume set ${name} --admit ${shellQuote(host)}\``;
  const { holder = "", detached = [] } = exclusive ?? {};
  const causes = [
    ...(holder === ""
      ? []
      : [
          `${holder} holds it. If that client is gone, run \`cairn volume detach ${name}\`, and then ${admit(holder)} if this machine has the same address`,
        ]),
    ...detached.map((host) => `${host} is detached. If that is this machine, run ${admit(host)}`),
  ];
  return causes.length === 0
    ? `\`cairn volume status ${name}\` shows who may write, and \`cairn volume detach ${name}\` frees it`
    : escapeLine(causes.join("; "));
}

/** Asks the cluster who holds the volume. If that fails, the advice names nobody. */
export async function readOnlyAdvice(given: string | undefined, name: string): Promise<string> {
  try {
    const cluster = await resolveCluster(given);
    const status = await requestCluster(cluster, "GET /volumes/:name", LOCATE_MS, { name });
    if (status.needsAssignment !== true) return adviceFor(name, status.exclusive);
    return `it is ${claimText(status)}. To write by hand, run \`cairn volume assign ${name} NAME\`, and attach with --identity NAME`;
  } catch (error) {
    catchEngineError(error);
    return adviceFor(name, null);
  }
}

/** The advice for `--nodes`, whose cluster this machine may not be able to ask. */
export const generalReadOnlyAdvice = (name: string): string => adviceFor(name, null);
