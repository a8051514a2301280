/**
 * The node's part of a sign-in in the console: OpenID Connect's code flow with PKCE. The node keeps
 * nothing between the two steps, so any node can take the second.
 */
import * as oauth from "oauth4webapi";
import { utf8 } from "../../../base/bytes.ts";
import { sha256 } from "../../../base/sha256.ts";
import { type Issuer, type VerifiedClaims, withoutUnverified } from "../../policy/web-identity.ts";
import { S3Error } from "../../protocol/errors.ts";
import { type Provider, ProviderFailure, quoted } from "./provider.ts";

const USUAL_SCOPES = ["profile", "email"];

/** What the browser keeps while it is at the provider. */
export type PendingSignIn = Readonly<Record<"redirectUri" | "verifier" | "state", string>>;

/** The nonce follows from the verifier, so only the browser that began a sign-in can use its code. */
const nonceOf = ({ verifier }: PendingSignIn): string => sha256(utf8(`nonce ${verifier}`)).toHex();

/** The options with which the library sends its requests through `provider`, which checks their addresses. */
const through = (provider: Provider, issuer: Issuer) => ({
  [oauth.allowInsecureRequests]: true,
  [oauth.customFetch]: (url: string, init: object) => provider.call(issuer, url, init),
});

/** The issuer's scopes. By default they are the usual ones, and those for rights that the provider offers. */
function scopesOf(
  { scopes, policyClaim, groupsClaim }: Issuer,
  offered: unknown,
): readonly string[] {
  if (scopes.length > 0) return scopes;
  if (!Array.isArray(offered)) return USUAL_SCOPES;
  return [...USUAL_SCOPES, groupsClaim ?? "groups", policyClaim ?? ""].filter((each) =>
    offered.includes(each),
  );
}

/** Returns the provider's address to which the browser goes. */
export async function authorizationUrl(
  provider: Provider,
  issuer: Issuer,
  pending: PendingSignIn,
): Promise<string> {
  const { metadata } = await provider.discovered(issuer);
  const url = URL.parse(metadata.authorization_endpoint ?? "");
  if (url === null || !/^https?:$/.test(url.protocol))
    throw new ProviderFailure("its discovery document names no authorization_endpoint");
  const parameters = {
    ...{ response_type: "code", client_id: issuer.audience, redirect_uri: pending.redirectUri },
    scope: [...new Set(["openid", ...scopesOf(issuer, metadata.scopes_supported)])].join(" "),
    ...{ state: pending.state, nonce: nonceOf(pending), code_challenge_method: "S256" },
    // The provider's cookie may be that of whoever used this browser before, so it must ask again.
    ...{ prompt: "login", max_age: "0" },
    code_challenge: await oauth.calculatePKCECodeChallenge(pending.verifier),
  };
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
  return url.href;
}

function refusalFor(error: unknown): S3Error {
  if (error instanceof S3Error) return error;
  const isProviders =
    error instanceof oauth.AuthorizationResponseError || error instanceof oauth.ResponseBodyError;
  if (isProviders) {
    const words = [error.error, error.error_description].filter(Boolean).join(": ");
    return new S3Error("AccessDenied", `The provider refused the sign-in: ${quoted(words)}.`);
  }
  const { cause } = error as Error;
  if (cause instanceof Response && cause.status >= 500)
    return new S3Error(
      "IDPCommunicationError",
      `The provider has failed with HTTP status ${cause.status}. Try again later.`,
    );
  const why =
    error instanceof oauth.WWWAuthenticateChallengeError
      ? "it does not accept the client's ID and secret, or the access token"
      : quoted((error as Error).message);
  return new S3Error("InvalidIdentityToken", `The provider's answer cannot be used: ${why}.`);
}

/** Exchanges the code in the provider's `response` for its tokens. `aheadMs` corrects this node's clock. */
export async function redeemCode(
  provider: Provider,
  issuer: Issuer,
  pending: PendingSignIn & { readonly response: string; readonly aheadMs: number },
): Promise<{ idToken: string; accessToken: string }> {
  const { metadata } = await provider.discovered(issuer);
  const { audience, clientSecret } = issuer;
  const client = { client_id: audience, [oauth.clockSkew]: pending.aheadMs / 1_000 };
  try {
    const response = new URLSearchParams(pending.response);
    const parameters = oauth.validateAuthResponse(metadata, client, response, pending.state);
    const send = (proof: oauth.ClientAuth): Promise<Response> =>
      oauth.authorizationCodeGrantRequest(
        ...([metadata, client, proof, parameters, pending.redirectUri, pending.verifier] as const),
        through(provider, issuer),
      );
    let answer = await send(clientSecret ? oauth.ClientSecretBasic(clientSecret) : oauth.None());
    // Some providers take a client's secret only in the body, and only a refusal shows that.
    if (clientSecret && !answer.ok) {
      const second = await send(oauth.ClientSecretPost(clientSecret));
      if (second.ok || answer.status === 401) answer = second;
    }
    const checks = { expectedNonce: nonceOf(pending), requireIdToken: true };
    const tokens = await oauth.processAuthorizationCodeResponse(metadata, client, answer, checks);
    return { idToken: tokens.id_token ?? "", accessToken: tokens.access_token };
  } catch (error) {
    throw refusalFor(error);
  }
}

/** Adds the claims of the provider's userinfo endpoint. As in MinIO, those of the token win. */
export async function withUserinfo(
  provider: Provider,
  issuer: Issuer,
  claims: VerifiedClaims,
  accessToken: string | undefined,
): Promise<VerifiedClaims> {
  if (!accessToken)
    throw new S3Error("InvalidArgument", "This issuer needs WebIdentityAccessToken too.");
  const { metadata } = await provider.discovered(issuer);
  const client = { client_id: issuer.audience };
  try {
    const options = through(provider, issuer);
    const answer = await oauth.userInfoRequest(metadata, client, accessToken, options);
    const info = await oauth.processUserInfoResponse(metadata, client, claims.sub, answer);
    // A revocation goes by the token's own time.
    // Neither of the two vouches for an address that only the other has.
    return { ...withoutUnverified(info), iat: 0, ...withoutUnverified(claims) };
  } catch (error) {
    throw refusalFor(error);
  }
}
