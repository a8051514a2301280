/**
 * Translates MinIO's variables for OpenID Connect into issuers and roles (docs/reference/server.md).
 */
import { createHash } from "node:crypto";
import { EngineError } from "../../base/errors.ts";
import type { Declaration } from "../../s3/identity/declaration.ts";
import type { IssuerChange, RoleChange } from "../../s3/identity/issuers.ts";
import { checkSettings } from "../../s3/identity/settings.ts";
import { SESSION_SECONDS } from "../../s3/metadata/issuers.ts";

type Variables = Readonly<Record<string, string | undefined>>;

const PREFIX = "MINIO_IDENTITY_OPENID_";
/** The variables that are understood. A suffix, such as `_PRIMARY`, names one of several providers. */
export const OPENID_VARIABLES =
  /^MINIO_(STS_DURATION$|IDENTITY_OPENID_(?:ENABLE|CONFIG_URL|CLIENT_ID|CLIENT_SECRET|CLAIM_NAME|CLAIM_PREFIX|CLAIM_USERINFO|ROLE_POLICY|DISPLAY_NAME|SCOPES|COMMENT|REDIRECT_URI_DYNAMIC|REDIRECT_URI)(_.+)?$)/;
export const ON = /^(1|t|true|on|enabled)$/i;
export const OFF = /^(0|f|false|off|no|disabled)$/i;

const listIn = (text: string): string[] => text.split(",").flatMap((each) => each.trim() || []);

/** Reads one of Go's durations, such as `1h30m`. */
function secondsIn(duration: string): number {
  const [, hours = 0, minutes = 0, seconds = 0] =
    /^(?:([\d.]+)h)?(?:([\d.]+)m)?(?:(\d+)s)?$/.exec(duration) ?? [];
  return Math.round(Number(hours) * 3_600 + Number(minutes) * 60 + Number(seconds));
}

/** The issuers and roles that the variables describe, or undefined if there are none. Throws BAD_OPTION. */
export function openIdFromVariables(env: Variables): Declaration | undefined {
  const names = Object.keys(env).filter((name) => env[name] && name.startsWith(PREFIX));
  const suffixes = new Set(names.flatMap((name) => OPENID_VARIABLES.exec(name)?.slice(2) ?? []));
  const duration = env["MINIO_STS_DURATION"];
  const issuers: Record<string, IssuerChange> = {};
  const roles: Record<string, RoleChange> = {};
  for (const suffix of suffixes) {
    const get = (key: string): string => env[PREFIX + key + (suffix ?? "")]?.trim() ?? "";
    const [url, audience, policies] = [get("CONFIG_URL"), get("CLIENT_ID"), get("ROLE_POLICY")];
    const isMeant = get("ENABLE") || url || audience || get("CLIENT_SECRET");
    if (!isMeant || OFF.test(get("ENABLE"))) continue;
    const issuer = `openid${suffix?.replace("_", "-").toLowerCase() ?? ""}`;
    if (url === "" || audience === "")
      throw new EngineError(
        "BAD_OPTION",
        `${PREFIX}CONFIG_URL${suffix ?? ""} and ${PREFIX}CLIENT_ID${suffix ?? ""} are both needed`,
      );
    issuers[issuer] = {
      url,
      audience,
      acceptsAzp: true,
      clientSecret: get("CLIENT_SECRET") || null,
      policyClaim: policies ? null : get("CLAIM_PREFIX") + (get("CLAIM_NAME") || "policy"),
      usesUserinfo: ON.test(get("CLAIM_USERINFO")),
      label: get("DISPLAY_NAME") || "single sign-on",
      scopes: listIn(get("SCOPES")),
      sessionSecondsMax: duration ? secondsIn(duration) : SESSION_SECONDS.max,
    };
    // This is MinIO's name for the role, so clients keep their ARN.
    const role = createHash("sha1").update(audience).digest("base64url");
    if (policies) roles[role] = { issuer, policies: listIn(policies), isForEveryone: true };
  }
  if (Object.keys(issuers).length === 0) return undefined;
  try {
    checkSettings({ issuers, roles });
    return { issuers, roles };
  } catch (cause) {
    throw new EngineError("BAD_OPTION", `${PREFIX}…: ${(cause as Error).message}`, { cause });
  }
}
