/**
 * Adds a line to the record of requests for each write of the admin port.
 */
import { EngineError } from "../base/errors.ts";
import { isObject } from "../base/shape.ts";
import { type HttpAnswer, type HttpRequest, splitTarget } from "../http/types.ts";
import { KV_PATH } from "../kv/api/routes.ts";
import { restoreFieldsOf } from "../kv/etcd/restore-routes.ts";
import type { KvCaller } from "../kv/tokens.ts";
import { serviceOfRoute } from "../requests/access-lines.ts";
import {
  ADMIN_CREDENTIAL,
  detailOf,
  type LineKind,
  lineDuration,
  type RequestSink,
} from "../requests/line.ts";
import type { AdminRouteName, BodyOf } from "./table.ts";

/** The writes that are not of the kind `admin`. Those with null change nothing, or have lines of their own. */
const KINDS: Readonly<Partial<Record<AdminRouteName, LineKind | null>>> = {
  "PUT /kv/*": "write",
  "DELETE /kv/*": "delete",
  "POST /store/record": "write",
  "PUT /volumes/:name/data": "write",
  "POST /volumes/:name/verify": "write",
  "ANY /v3/*": null,
  "POST /backup/hold": null,
  "POST /backup/chunks": null,
  "POST /csi/site-mark": null,
  "POST /drain/wait": null,
  "POST /log/receipt-keys": null,
  "POST /s3/check-issuer": null,
};
/** The texts of a body that a line may show. Any other could be a secret. */
const SHOWN_TEXTS: readonly string[] = `name id bucket accessKey grants issuer subject node mirror
  host zone dir what roles mode storageClass answer snapshotSchedule machine part snapshot`.split(
  /\s+/,
);

type AdminWrite = {
  readonly request: HttpRequest;
  readonly caller: KvCaller;
  readonly name: string;
  readonly snapshot: string;
  readonly body: object;
};

/** Runs the handler of a write, and adds its line. */
export async function withLine(
  sink: RequestSink,
  route: AdminRouteName,
  { request, caller, name, snapshot, body }: AdminWrite,
  handle: () => HttpAnswer | Promise<HttpAnswer>,
): Promise<HttpAnswer> {
  const kind = KINDS[route] === undefined ? "admin" : KINDS[route];
  const named =
    route === "POST /store/restore"
      ? restoreFieldsOf((body as BodyOf<typeof route>).command)
      : body;
  const isRead = route === "POST /store/record" && !("value" in body);
  if (kind === null || named === null || isRead) return handle();
  const startMs = sink.monotonicMs();
  const add = (status: number, error?: EngineError): void => {
    // The port itself reports whom it turns away.
    if (status === 403) return;
    const { path } = splitTarget(request.target);
    const { bucket, ...fields } = named as Record<string, unknown>;
    const shown = Object.entries({ snapshot: snapshot || null, ...fields }).filter(
      ([field, value]) =>
        ["number", "boolean"].includes(typeof value) || SHOWN_TEXTS.includes(field),
    );
    sink.add({
      // A write that has failed with 5xx may have taken effect.
      kind: status >= 400 && status < 500 ? "refusal" : kind,
      service: serviceOfRoute(route),
      port: "admin",
      client: request.address,
      credential: caller.name || ADMIN_CREDENTIAL,
      operation: route,
      bucket: typeof bucket === "string" ? bucket : undefined,
      object: path.startsWith(KV_PATH) ? keyIn(path) : name || subjectIn(fields),
      status,
      code: error?.code,
      reason: error?.message,
      detail: detailOf(shown),
      agent: request.header("user-agent"),
      durationMs: lineDuration(sink.monotonicMs() - startMs),
    });
  };
  try {
    const answer = await handle();
    add(answer.status);
    return answer;
  } catch (error) {
    if (error instanceof EngineError) add(error.row.http, error);
    else add(500);
    throw error;
  }
}

/** The key, token, volume or member that a body names, or the first of the users, groups and policies. */
function subjectIn({ name, id, accessKey, changes }: Record<string, unknown>): string | undefined {
  const declared = isObject(changes)
    ? Object.values(changes).filter(isObject).flatMap(Object.keys)
    : [];
  return [accessKey, name, id, ...declared].find((each) => typeof each === "string");
}

/** The key of a path, which stays percent-encoded if it is not text. */
function keyIn(path: string): string {
  const encoded = path.slice(KV_PATH.length);
  try {
    return decodeURIComponent(encoded);
  } catch {
    return encoded;
  }
}
