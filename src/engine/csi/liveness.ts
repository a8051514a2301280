/**
 * Decides whether a machine may lose a volume that is assigned to it, from its Node in Kubernetes. A
 * wrong guess gives its pod errors. It never gives two writers, which the cluster rules out.
 */
import { isObject } from "../base/shape.ts";
import { CsiError } from "./errors.ts";

/** Kubernetes waits as long before it detaches a volume by force. */
const NOT_READY_MS = 6 * 60_000;
const OUT_OF_SERVICE = "node.kubernetes.io/out-of-service";

/** The API server's answer to a request for a Node. `nowMs` is that server's time. */
export type NodeReply = { readonly status: number; readonly body: unknown; readonly nowMs: number };
/** Requests a Node. The result is null if the plugin runs outside Kubernetes. */
export type FetchNode = (machine: string) => Promise<NodeReply | null>;

type Fields = Readonly<Record<string, unknown>>;
const fieldsOf = (value: unknown): Fields => (isObject(value) ? value : {});
const rowsOf = (value: unknown): Fields[] => (Array.isArray(value) ? value.map(fieldsOf) : []);

function isGivenUp(machine: string, { status, body, nowMs }: NodeReply): boolean {
  const fields = fieldsOf(body);
  // A proxy's own 404 names no Node.
  if (status === 404 && fieldsOf(fields["details"])["name"] === machine) return true;
  if (status !== 200 || fields["kind"] !== "Node")
    throw new CsiError(
      "UNAVAILABLE",
      `cannot tell whether ${machine} is alive: Kubernetes answers ${status} for that Node; the plugin's service account needs the right to get nodes`,
    );
  const taints = rowsOf(fieldsOf(fields["spec"])["taints"]);
  if (taints.some(({ key }) => key === OUT_OF_SERVICE)) return true;
  const ready = rowsOf(fieldsOf(fields["status"])["conditions"]).find(
    ({ type }) => type === "Ready",
  );
  if (ready === undefined || ready["status"] === "True") return false;
  return nowMs - Date.parse(String(ready["lastTransitionTime"])) >= NOT_READY_MS;
}

/** Throws FAILED_PRECONDITION unless Kubernetes has given up the machine that has the volume. */
export async function requireGivenUp(
  fetchNode: FetchNode,
  { volume, machine }: { readonly volume: string; readonly machine: string },
): Promise<void> {
  const reply = await fetchNode(machine);
  if (reply !== null && isGivenUp(machine, reply)) return;
  throw new CsiError(
    "FAILED_PRECONDITION",
    `${volume} is in use on ${machine}; it is free once its pods there have ended, or that Node is deleted, has the taint ${OUT_OF_SERVICE}, or has not been ready for six minutes`,
  );
}
