/**
 * Turns the lines about access of a node's log into lines of the record. They bring the refusals of every
 * port but S3's, and say what a change of rights has changed, also if the node's settings have made it.
 */
import type { AccessFields, AccessMessage } from "../http/access.ts";
import { detailOf, type NewLine, type ServiceName } from "./line.ts";

const SERVICE_OF_PORT: Readonly<Record<string, ServiceName>> = {
  s3: "s3",
  console: "s3",
  etcd: "kv",
  log: "log",
  nbd: "volume",
};
const SERVICE_OF_PATH: readonly (readonly [RegExp, ServiceName])[] = [
  [/ \/s3\//, "s3"],
  [/ \/(kv|v3|tokens|store\/(import|restore))/, "kv"],
  [/ \/volumes/, "volume"],
  [/ \/log\//, "log"],
];

/** The service of an admin port's route, such as `DELETE /volumes/:name`. */
export const serviceOfRoute = (route: string): ServiceName =>
  SERVICE_OF_PATH.find(([pattern]) => pattern.test(route))?.[1] ?? "cluster";

const textOf = (value: AccessFields[string]): string | undefined =>
  value == null ? undefined : String(value);

/** Returns null for what the record has by another way. */
export function lineOfAccess(message: AccessMessage, fields: AccessFields): NewLine | null {
  if (message === "rights changed") {
    const { by, ...change } = fields;
    // The request's own line names the bucket.
    if ("bucket" in change) return null;
    const service = "token" in change ? "kv" : "authority" in change ? "cluster" : "s3";
    const [credential, detail] = [textOf(by), detailOf(Object.entries(change))];
    const object = textOf(Object.values(change)[0]);
    return {
      kind: "admin",
      service,
      credential,
      operation: "ChangeRights",
      object,
      status: 200,
      detail,
    };
  }
  // The gateway, whose lines have the ID of a request, adds its own.
  if (message !== "access refused" || "request" in fields) return null;
  // A member's own handshake fails on the peer port too, such as after a pause.
  if (fields["port"] === "peer") return null;
  const operation = textOf(fields["operation"]) ?? "Connect";
  const [port, volume] = [textOf(fields["port"]), textOf(fields["volume"])];
  return {
    kind: "refusal",
    service: volume ? "volume" : (SERVICE_OF_PORT[port ?? ""] ?? serviceOfRoute(operation)),
    port,
    client: textOf(fields["client"]),
    credential: textOf(fields["token"]),
    operation,
    object: volume,
    status: 403,
    code: "NOT_ALLOWED",
    reason: textOf(fields["reason"]),
  };
}
