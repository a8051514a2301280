/**
 * One identity provider as a node sees it: its discovery document and its signing keys, which are cached,
 * and the check of a token against them. A node asks only addresses that the operator has configured, or
 * that the discovery document names, and never one in a token.
 */
import { createLocalJWKSet, decodeJwt, errors, type JWTVerifyOptions, jwtVerify } from "jose";
import type { AuthorizationServer } from "oauth4webapi";
import { tryJsonObject } from "../../../base/json-text.ts";
import { isLine } from "../../identity/credentials.ts";
import { CLAIM_BYTES_MAX } from "../../metadata/issuers.ts";
import { AHEAD_SECONDS_MAX, type Issuer, type VerifiedClaims } from "../../policy/web-identity.ts";
import { S3Error } from "../../protocol/errors.ts";

const DISCOVERY_PATH = "/.well-known/openid-configuration";
/** Keys are fetched again after this long, so that one which the provider has withdrawn stops working. */
const KEYS_KEPT_MS = 600_000;
/** The least time between two fetches. A token with an unknown key waits for the next one. */
const FETCH_PAUSE_MS = 5_000;
const KEY_COUNT_MAX = 100;
/** The most requests that wait for one provider. */
const WAITING_COUNT_MAX = 100;
const ALGORITHMS = ["RS", "PS", "ES"]
  .flatMap((family) => [256, 384, 512].map((bits) => family + bits))
  .concat("EdDSA", "Ed25519");

/** Where a provider is, and how to reach it. */
export type ProviderAccess = Pick<Issuer, "keysUrl" | "authority" | "bearerToken"> & {
  readonly url: string;
  /** Whether to pass by any HTTP proxy. */
  readonly isDirect?: true;
};

export type ProviderDeps = {
  /** Sends one request, and follows no redirect. The answer is bounded in size and time. */
  request(access: ProviderAccess, url: string, init: RequestInit): Promise<Response>;
  /** The access to the API server of the Kubernetes that this node runs in. */
  kubernetes(): Promise<ProviderAccess>;
  monotonicMs(): number;
  sleep(ms: number): Promise<void>;
};

/** A provider that cannot be used. Only the node's log and the operator get the reason. */
export class ProviderFailure extends S3Error {
  readonly reason: string;

  constructor(reason: string) {
    super("IDPCommunicationError");
    this.reason = reason;
  }
}

/** A token that another issuer may accept, or this one once its keys have been fetched again. */
export class UnknownToken extends S3Error {
  readonly part: "issuer" | "audience" | "key";

  constructor(part: UnknownToken["part"], message: string) {
    super("InvalidIdentityToken", message);
    this.part = part;
  }
}

type Discovered = {
  readonly metadata: AuthorizationServer;
  readonly keys: ReturnType<typeof createLocalJWKSet>;
  readonly fetchedMs: number;
};

/** A value from a token or a provider, for a message. */
export const quoted = (value: unknown): string => (JSON.stringify(value) ?? "none").slice(0, 300);

export const untrustedIssuer = (iss: unknown): UnknownToken =>
  new UnknownToken("issuer", `The token's issuer ${quoted(iss)} is not trusted.`);

const invalid = (message: string): S3Error => new S3Error("InvalidIdentityToken", message);

export class Provider {
  known: Discovered | null = null;
  private readonly deps: ProviderDeps;
  private next: Promise<Discovered> | null = null;
  private probing: Promise<string | null> | null = null;
  private triedMs = Number.NEGATIVE_INFINITY;
  private waitingCount = 0;

  constructor(deps: ProviderDeps) {
    this.deps = deps;
  }

  /** The discovery document and the keys. Those that are cached keep working while the provider is down. */
  async discovered(issuer: Issuer): Promise<Discovered> {
    const { known } = this;
    if (known === null) return this.fetchAgain(issuer);
    const isFresh = this.deps.monotonicMs() < this.triedMs + KEYS_KEPT_MS;
    return isFresh ? known : this.fetchAgain(issuer).catch(() => known);
  }

  /** Waits for the next fetch, which all callers share. */
  fetchAgain(issuer: Issuer): Promise<Discovered> {
    return this.waitFor(() => {
      this.next ??= this.fetchAfterPause(issuer).finally(() => {
        this.next = null;
      });
      return this.next;
    });
  }

  /** Fetches the keys without a pause, for the operator. Returns why that fails, or null. */
  probe(issuer: Issuer): Promise<string | null> {
    this.probing ??= this.download(issuer)
      .then(
        () => null,
        (error: Error) => (error instanceof ProviderFailure ? error.reason : error.message),
      )
      .finally(() => {
        this.probing = null;
      });
    return this.probing;
  }

  /** Checks a token's signature, issuer, audience and times. `nowMs` is the cluster's agreed time. */
  async verify(issuer: Issuer, token: string, nowMs: number): Promise<VerifiedClaims> {
    const startMs = this.deps.monotonicMs();
    const cached = await this.discovered(issuer);
    try {
      return await verifyToken(cached, issuer, token, nowMs);
    } catch (error) {
      const isNew = cached.fetchedMs > startMs;
      if (isNew || !(error instanceof UnknownToken) || error.part === "audience") throw error;
      if (error.part === "key")
        return verifyToken(await this.fetchAgain(issuer), issuer, token, nowMs);
      // The provider may have been renamed. The tokens of others must not fill its queue meanwhile.
      if (this.next === null) this.fetchAgain(issuer).catch(() => {});
      throw error;
    }
  }

  /** Sends a request for one sign-in to an address that the discovery document names. */
  call(issuer: Issuer, url: string, init: RequestInit): Promise<Response> {
    return this.waitFor(async () => this.request(await this.accessOf(issuer), url, init));
  }

  private async waitFor<T>(work: () => Promise<T>): Promise<T> {
    if (this.waitingCount >= WAITING_COUNT_MAX) throw new S3Error("Throttling");
    this.waitingCount++;
    try {
      return await work();
    } finally {
      this.waitingCount--;
    }
  }

  private async accessOf({ url, ...issuer }: Issuer): Promise<ProviderAccess> {
    return url === null ? this.deps.kubernetes() : { ...issuer, url };
  }

  private async request(access: ProviderAccess, url: string, init: RequestInit): Promise<Response> {
    const allowed = access.url.startsWith("http:") ? /^https?:/ : /^https:/;
    if (url !== access.keysUrl && !allowed.test(URL.parse(url)?.protocol ?? ""))
      throw new ProviderFailure(`its discovery document names ${quoted(url)}, which is not HTTPS`);
    return this.deps.request(access, url, init);
  }

  private async getJson(access: ProviderAccess, url: string): Promise<Record<string, unknown>> {
    const headers = new Headers({ accept: "application/json, application/jwk-set+json" });
    // The token goes only to the addresses that the operator has configured.
    const origins = [access.url, access.keysUrl].map((each) => each && new URL(each).origin);
    if (access.bearerToken !== null && origins.includes(URL.parse(url)?.origin ?? "none"))
      headers.set("authorization", `Bearer ${access.bearerToken}`);
    const answer = await this.request(access, url, { headers });
    const document = answer.ok ? tryJsonObject(await answer.text()) : null;
    if (document !== null) return document;
    const to = answer.headers.get("location");
    const status = `the status ${answer.status}${to === null ? "" : `, and points to ${quoted(to)}`}`;
    throw new ProviderFailure(`${url} answers with ${answer.ok ? "no JSON object" : status}`);
  }

  private async fetchAfterPause(issuer: Issuer): Promise<Discovered> {
    const { deps } = this;
    const pauseMs = this.triedMs + FETCH_PAUSE_MS - deps.monotonicMs();
    if (pauseMs > 0) await deps.sleep(pauseMs);
    this.triedMs = deps.monotonicMs();
    this.known = await this.download(issuer);
    return this.known;
  }

  private async download(issuer: Issuer): Promise<Discovered> {
    const access = await this.accessOf(issuer);
    const isWhole = access.url.includes("/.well-known/");
    const url = isWhole ? access.url : access.url.replace(/\/$/, "") + DISCOVERY_PATH;
    const metadata = (await this.getJson(access, url)) as AuthorizationServer;
    const keysUrl = access.keysUrl ?? metadata.jwks_uri;
    if (typeof metadata.issuer !== "string" || typeof keysUrl !== "string")
      throw new ProviderFailure(`${url} is no discovery document: it lacks issuer or jwks_uri`);
    const { keys } = await this.getJson(access, keysUrl);
    const areKeys = Array.isArray(keys) && keys.every((key) => typeof key?.kty === "string");
    if (!areKeys || keys.length > KEY_COUNT_MAX)
      throw new ProviderFailure(`${keysUrl} is no set of at most ${KEY_COUNT_MAX} keys`);
    return { metadata, keys: createLocalJWKSet({ keys }), fetchedMs: this.deps.monotonicMs() };
  }
}

/** Verifies a signature. A token that names no key may be signed by any that fits its algorithm. */
async function signedClaims(
  token: string,
  keys: Discovered["keys"],
  options: JWTVerifyOptions,
): Promise<VerifiedClaims> {
  try {
    return (await jwtVerify<VerifiedClaims>(token, keys, options)).payload;
  } catch (error) {
    if (!(error instanceof errors.JWKSMultipleMatchingKeys)) throw error;
    for await (const key of error)
      try {
        return (await jwtVerify<VerifiedClaims>(token, key, options)).payload;
      } catch (other) {
        if (!(other instanceof errors.JWSSignatureVerificationFailed)) throw other;
      }
    throw new errors.JWSSignatureVerificationFailed();
  }
}

function refusalFor(error: unknown, nowMs: number): S3Error {
  const time = `the cluster's time is ${new Date(nowMs).toISOString()}`;
  if (error instanceof errors.JWTExpired)
    return new S3Error("ExpiredTokenException", `The token has expired: ${time}.`);
  if (error instanceof errors.JWTClaimValidationFailed)
    return error.reason === "check_failed"
      ? invalid(`The token is not valid yet, by its claim ${error.claim}: ${time}.`)
      : invalid(`The token's claim ${error.claim} is missing or malformed.`);
  if (error instanceof errors.JOSEAlgNotAllowed)
    return invalid(`The token's algorithm is none of ${ALGORITHMS.join(", ")}.`);
  if (error instanceof errors.JWKSNoMatchingKey)
    return new UnknownToken("key", "The token's key is not among those of its issuer.");
  if (error instanceof errors.JWSSignatureVerificationFailed)
    return new UnknownToken("key", "The token's signature does not match its issuer's key.");
  // The provider's key may be too short, or malformed.
  return invalid(`The token cannot be verified: ${quoted((error as Error).message)}.`);
}

async function verifyToken(
  { metadata, keys }: Discovered,
  { audience, acceptsAzp }: Issuer,
  token: string,
  nowMs: number,
): Promise<VerifiedClaims> {
  const { iss, aud, azp } = unverifiedClaimsOf(token);
  if (iss !== metadata.issuer) throw untrustedIssuer(iss);
  // As in MinIO, `azp` can stand in for another audience, but not for a missing one.
  const hasAudience = typeof aud === "string" || Array.isArray(aud);
  if (![aud].flat().includes(audience) && !(acceptsAzp && azp === audience && hasAudience))
    throw new UnknownToken("audience", `The token's audience ${quoted(aud)} is not Cairn's.`);
  const checks = { currentDate: new Date(nowMs), clockTolerance: AHEAD_SECONDS_MAX };
  try {
    const options = { algorithms: ALGORITHMS, requiredClaims: ["exp"], ...checks };
    const claims = await signedClaims(token, keys, options);
    const { sub, exp, iat = 0 } = claims;
    // The tolerance is only for a token that begins too late.
    if (exp * 1_000 <= nowMs) throw new errors.JWTExpired("", claims);
    if (iat > nowMs / 1_000 + AHEAD_SECONDS_MAX)
      throw new errors.JWTClaimValidationFailed("", claims, "iat", "check_failed");
    if (typeof sub !== "string" || !isLine(sub, 1, CLAIM_BYTES_MAX))
      throw new errors.JWTClaimValidationFailed("", claims, "sub", "invalid");
    return claims;
  } catch (error) {
    throw refusalFor(error, nowMs);
  }
}

/** What a token claims, before anything is checked. */
export function unverifiedClaimsOf(token: string): Readonly<Record<string, unknown>> {
  try {
    return decodeJwt(token);
  } catch {
    throw invalid("The token is not a signed JWT. Send the provider's ID token.");
  }
}
