/**
 * Limits an application's token to the volumes of its grants, on the admin port's routes and for the
 * NBD clients of that port (docs/reference/access.md).
 */
import { EngineError } from "../base/errors.ts";
import { type AdminAccess, isValidToken } from "../http/access.ts";
import { authenticateKv, isApplicationToken } from "../kv/etcd/access.ts";
import type { RevisionStore } from "../kv/etcd/store.ts";
import type { KvCaller } from "../kv/tokens.ts";
import { mayUseVolume } from "../kv/volume-grants.ts";
import type { TokenVerdict } from "../volume/nbd/handshake.ts";
import type { AdminRouteName } from "./table.ts";

export const GRANTS_HINT = "`cairn token list` shows the administrator each token's grants";

/** Whether a token with a grant for volumes may call a route. The status tells `volume attach` the members. */
export const isRouteForVolumes = (route: AdminRouteName | undefined): boolean =>
  route === "GET /status" ||
  route === "POST /csi/site-mark" ||
  route?.includes(" /volumes") === true;

/** Throws NOT_ALLOWED unless the caller may use the volume in a request's path, and the one that it creates. */
export function mustHaveVolumeGrants(
  caller: KvCaller,
  route: AdminRouteName,
  name: string,
  body: { readonly name?: unknown },
): void {
  const creates = route === "POST /volumes" || route.endsWith("/clone");
  const names = [
    ...(route.includes("/:name") ? [name] : []),
    ...(creates ? [String(body.name ?? "")] : []),
  ];
  const refused = names.find((each) => !mayUseVolume(caller, each));
  if (refused === undefined) return;
  throw new EngineError(
    "NOT_ALLOWED",
    `the token has no grant for a volume named ${JSON.stringify(refused)}`,
    { hint: GRANTS_HINT },
  );
}

/** Judges the token of an NBD client. The admin token needs no store, so it works while that is copied. */
export async function judgeVolumeToken(
  view: AdminAccess & { revisions(): RevisionStore },
  secret: string,
  volume: string | null,
): Promise<TokenVerdict> {
  if (isValidToken(secret, view.token, view.old?.token)) return "admitted";
  if (!isApplicationToken(secret)) return "wrong-token";
  const credentials = { secret, certificateName: null, stranger: "unknown" } as const;
  try {
    const caller = await authenticateKv(credentials, view, view.revisions());
    if (caller === null) return "wrong-token";
    return volume === null || mayUseVolume(caller, volume) ? "admitted" : "no-grant";
  } catch (error) {
    if (error instanceof EngineError) return "not-ready";
    throw error;
  }
}
