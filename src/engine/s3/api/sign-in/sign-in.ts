/**
 * Exchanges a provider's token for a temporary key (docs/reference/sign-in.md), for STS's
 * AssumeRoleWithWebIdentity and for the console. Its callers are anonymous, so its work is
 * bounded.
 */

import { toPromise } from "../../../host/task.ts";
import { readBarrier } from "../../chunks/deps.ts";
import { editIdentities } from "../../identity/edit.ts";
import {
  ISSUER_COUNT_MAX,
  isIssuerOrRoleName,
  leaveSession,
  ROLE_COUNT_MAX,
  reclaimSession,
  revokeSession,
} from "../../identity/issuers.ts";
import {
  authorOf,
  issuerKeys,
  issuerRow,
  namedRows,
  roleRow,
  SESSION_SECONDS,
} from "../../metadata/issuers.ts";
import type { AccessKey } from "../../policy/keys.ts";
import {
  admit,
  type Issuer,
  NAME_CLAIMS,
  namesIn,
  openIssuer,
  type VerifiedClaims,
  type WantedRights,
  withoutUnverified,
} from "../../policy/web-identity.ts";
import { S3Error } from "../../protocol/errors.ts";
import { isSameSignature } from "../../protocol/sigv4.ts";
import { accountEffect } from "../access/key-rights.ts";
import { logSignIn } from "../auth/access-lines.ts";
import { findKey } from "../auth/find-key.ts";
import { issueSession, openSession, signOutProofOf, type TemporaryKey } from "../auth/session.ts";
import { ANONYMOUS, type S3Call, type S3Services } from "../call.ts";
import { authorizationUrl, redeemCode, withUserinfo } from "./code-flow.ts";
import {
  Provider,
  type ProviderDeps,
  ProviderFailure,
  quoted,
  UnknownToken,
  untrustedIssuer,
  unverifiedClaimsOf,
} from "./provider.ts";

/** The longest token, as in AWS. */
const TOKEN_LENGTH_MAX = 20_000;
const SIGN_INS_PER_SECOND_MAX = 200;
/** How long `doctor` waits for a provider. */
const PROBE_MS = 3_000;
const CONSOLE_SECONDS = 12 * 3_600;
/** How long before a sign-in in the console the provider may have checked the person. */
const AUTHENTICATED_SECONDS_MAX = 300;

export type ProviderProblem = { readonly issuer: string; readonly problem: string };
export type Form = ReadonlyMap<string, string>;
/** What a request asks of its session. Without `seconds`, that lasts an hour, or as long as its token. */
export type SessionTerms = {
  readonly seconds: number | null;
  readonly inlinePolicy: string | null;
};
type Verified = { readonly issuer: Issuer; readonly claims: VerifiedClaims };
type Named = Verified & Pick<WantedRights, "names">;
export type WebSession = TemporaryKey & Verified;

/** Allows some number of events in each period. */
class RateLimit {
  private readonly countMax: number;
  private readonly periodMs: number;
  private period = -1;
  private count = 0;

  constructor(countMax: number, periodMs: number) {
    this.countMax = countMax;
    this.periodMs = periodMs;
  }

  allows(nowMs: number): boolean {
    const period = Math.floor(nowMs / this.periodMs);
    [this.count, this.period] = [period === this.period ? this.count + 1 : 1, period];
    return this.count <= this.countMax;
  }
}

export function issuersIn({ table, keyring }: Pick<S3Services, "table" | "keyring">): Issuer[] {
  const found = table.deps.read((rows) =>
    namedRows(rows, issuerKeys.issuer(""), issuerRow, ISSUER_COUNT_MAX),
  );
  return found.flatMap(([name, row]) => openIssuer(keyring, name, row) ?? []);
}

const displayNameOf = (claims: VerifiedClaims): string | undefined =>
  NAME_CLAIMS.map((each) => claims[each]).find(
    (each): each is string => typeof each === "string" && each !== "",
  );

const isForConsole = ({ url, isHidden }: Issuer): boolean => url !== null && !isHidden;

/** The role that an ARN names, such as `arn:aws:iam::000000000000:role/NAME`, if it exists. */
function rolesNamedBy(call: S3Call, arn: string): WantedRights["roles"] {
  const name = arn.slice(arn.lastIndexOf("/") + 1);
  if (!isIssuerOrRoleName(name)) return [];
  const role = call.services.table.deps.read((rows) => rows.get(issuerKeys.role(name), roleRow));
  return role === null ? [] : [[name, role]];
}

const agreedTime = ({ services }: S3Call): Promise<number> =>
  toPromise(services.table.clock.presentMs());

/** Whether a policy denies the sign-in itself. MinIO tests that without the claims, so Cairn tests both ways. */
function isSignInDenied(call: S3Call, key: AccessKey): boolean {
  const { identity } = key;
  const bare = identity && {
    ...key,
    identity: { ...identity, user: { ...identity.user, claims: {} } },
  };
  return [key, bare ?? key].some((each) => {
    call.caller = { ...ANONYMOUS, key: each };
    return accountEffect(call, "sts:AssumeRoleWithWebIdentity") === "deny";
  });
}

/** What each action does to the temporary key of a sign-in in the console. Each can be repeated. */
const KEY_ACTIONS = new Map([
  ["SignOut", revokeSession],
  ["LeaveTab", leaveSession],
  ["ReclaimTab", reclaimSession],
]);

async function changeOwnKey(
  { services }: S3Call,
  form: Form,
  change: typeof revokeSession,
): Promise<object> {
  const accessKey = form.get("AccessKey") ?? "";
  const session = openSession(services.keyring, accessKey, form.get("Token") ?? "");
  const { web, parent, expiresMs } = session;
  if (web === undefined || !isSameSignature(form.get("Proof") ?? "", signOutProofOf(session)))
    throw new S3Error("AccessDenied");
  const key = { ...web, accessKey, expiresMs };
  await toPromise(editIdentities(services, parent, (directory) => change(directory, key)));
  return {};
}

/** Of the refusals of several issuers, the one that says the most comes first. */
const rankOf = (error: unknown): number =>
  error instanceof UnknownToken
    ? { key: 0, audience: 2, issuer: 3 }[error.part]
    : Number(error instanceof ProviderFailure);

export class SignIn {
  private readonly deps: ProviderDeps;
  private readonly providers = new Map<string, Provider>();
  private readonly signIns = new RateLimit(SIGN_INS_PER_SECOND_MAX, 1_000);

  constructor(deps: ProviderDeps) {
    this.deps = deps;
  }

  /** The cache of an issuer's keys. An issuer gets a new one when it is given another address. */
  providerOf({ url, keysUrl, authority }: Issuer): Provider {
    const id = JSON.stringify([url, keysUrl, authority]);
    if (!this.providers.has(id) && this.providers.size >= 2 * ISSUER_COUNT_MAX)
      this.providers.clear();
    return this.providers.getOrInsertComputed(id, () => new Provider(this.deps));
  }

  /** Asks every issuer's provider for its keys, and lists those that fail or take too long. */
  async probe(issuers: readonly Issuer[]): Promise<ProviderProblem[]> {
    if (issuers.length === 0) return [];
    const late = this.deps
      .sleep(PROBE_MS)
      .then(() => `it does not answer within ${PROBE_MS / 1_000} s`);
    const found = issuers.map(async (each) => {
      const problem = await Promise.race([this.providerOf(each).probe(each), late]);
      return problem === null ? [] : { issuer: each.name, problem };
    });
    return (await Promise.all(found)).flat();
  }

  /** AssumeRoleWithWebIdentity. AWS's SDKs must name a role, so an unknown one stands for the claim. */
  assume(call: S3Call, form: Form, terms: SessionTerms): Promise<WebSession> {
    return this.guarded(call, async () => {
      const [token = "", arn = ""] = [form.get("WebIdentityToken")?.trim(), form.get("RoleArn")];
      if (token === "") throw new S3Error("InvalidArgument", "WebIdentityToken is missing.");
      const roles = rolesNamedBy(call, arn);
      const [roleName, role] = roles[0] ?? [];
      if (roleName !== undefined) call.applicant = { role: roleName };
      const all = issuersIn(call.services);
      const meant = all.filter(({ name, policyClaim }) =>
        role === undefined ? policyClaim !== null : name === role.issuer,
      );
      // The token is checked in any case, so that the answer does not tell whether the role exists.
      const issuers = meant.length > 0 ? meant : all;
      const verified = await this.verify(call, issuers, token, form.get("WebIdentityAccessToken"));
      return this.issue(call, verified, { roles, usesClaim: role === undefined }, terms);
    });
  }

  /** Answers one of the console's actions, or returns null if the form names none. */
  answerConsole(call: S3Call, form: Form): Promise<object> | null {
    const action = form.get("Action");
    if (action === "BeginSignIn") return this.guarded(call, () => this.begin(call, form));
    if (action === "FinishSignIn") return this.guarded(call, () => this.finish(call, form));
    const change = KEY_ACTIONS.get(action ?? "");
    if (change !== undefined) return this.guarded(call, () => changeOwnKey(call, form, change));
    if (action !== "ListIssuers") return null;
    const shown = issuersIn(call.services).filter(isForConsole);
    return Promise.resolve({ issuers: shown.map(({ name, label }) => ({ name, label })) });
  }

  private async guarded<T>(call: S3Call, work: () => Promise<T>): Promise<T> {
    if (!this.signIns.allows(this.deps.monotonicMs())) throw new S3Error("Throttling");
    await toPromise(readBarrier(call.services.table.deps));
    return work();
  }

  private issuerIn(call: S3Call, form: Form): Issuer {
    const name = form.get("Issuer");
    const issuer = issuersIn(call.services).find(
      (each) => each.name === name && isForConsole(each),
    );
    if (issuer !== undefined) return issuer;
    throw new S3Error("InvalidArgument", `The console has no issuer ${quoted(name)}.`);
  }

  private async begin(call: S3Call, form: Form): Promise<object> {
    const issuer = this.issuerIn(call, form);
    const [verifier, state] = [call.services.random(32).toHex(), call.services.random(16).toHex()];
    const pending = { redirectUri: form.get("RedirectUri") ?? "", verifier, state };
    const url = await authorizationUrl(this.providerOf(issuer), issuer, pending);
    return { url, verifier, state };
  }

  /** Ends a sign-in in the console, where a person has what the claim names, and every role that admits them. */
  private async finish(call: S3Call, form: Form): Promise<object> {
    const issuer = this.issuerIn(call, form);
    const field = (name: string): string => form.get(name) ?? "";
    const { idToken, accessToken } = await redeemCode(this.providerOf(issuer), issuer, {
      ...{ redirectUri: field("RedirectUri"), verifier: field("Verifier"), state: field("State") },
      ...{ response: field("Response"), aheadMs: (await agreedTime(call)) - call.nowMs },
    });
    const verified = await this.verify(call, [issuer], idToken, accessToken);
    // Whoever sits at the browser can take the demand to ask again out of the provider's address.
    const authenticatedS = verified.claims["auth_time"];
    if (typeof authenticatedS !== "number")
      throw new S3Error(
        "AccessDenied",
        "The provider's token has no auth_time, so it may be that of whoever used this browser before. The provider must honour max_age.",
      );
    if ((await agreedTime(call)) / 1_000 - authenticatedS > AUTHENTICATED_SECONDS_MAX)
      throw new S3Error(
        "AccessDenied",
        "The provider did not ask who you are just now. Sign out at the provider, and try again.",
      );
    const roles = call.services.table.deps
      .read((rows) => namedRows(rows, issuerKeys.role(""), roleRow, ROLE_COUNT_MAX))
      .filter(([, role]) => role.issuer === issuer.name);
    const terms = { seconds: CONSOLE_SECONDS, inlinePolicy: null };
    const session = await this.issue(call, verified, { roles, usesClaim: true }, terms);
    const { accessKey, secretKey, token: sessionToken, expiresMs, claims } = session;
    const name = displayNameOf(claims) ?? claims.sub;
    const signOutProof = signOutProofOf(
      openSession(call.services.keyring, accessKey, sessionToken),
    );
    return { accessKey, secretKey, sessionToken, expiresMs, name, signOutProof };
  }

  /** Finds the issuer that accepts a token. None waits for the provider of another. */
  private async verify(
    call: S3Call,
    issuers: readonly Issuer[],
    token: string,
    accessToken: string | undefined,
  ): Promise<Named> {
    if (token.length > TOKEN_LENGTH_MAX)
      throw new S3Error("InvalidIdentityToken", `The token has over ${TOKEN_LENGTH_MAX} bytes.`);
    const [{ iss, aud, azp }, nowMs] = [unverifiedClaimsOf(token), await agreedTime(call)];
    const issOf = (issuer: Issuer): unknown => this.providerOf(issuer).known?.metadata.issuer;
    const named = issuers.filter((each) => iss !== undefined && issOf(each) === iss);
    // Another client of the same provider, or a provider of the same name, may not have been fetched yet.
    const unfetched = issuers.filter(
      (each) => issOf(each) === undefined && [aud, azp].flat().includes(each.audience),
    );
    const errors: unknown[] = [];
    for (const round of named.length > 0 ? [named, unfetched] : [issuers]) {
      const attempts = round.map(async (issuer) => ({
        issuer,
        claims: await this.providerOf(issuer).verify(issuer, token, nowMs),
      }));
      const found = await Promise.any(attempts).catch((all: AggregateError) => {
        errors.push(...all.errors);
      });
      if (found !== undefined) {
        call.applicant = {
          issuer: found.issuer.name,
          subject: found.claims.sub,
          ...call.applicant,
        };
        return this.completed(found, accessToken);
      }
      if (!errors.every((each) => each instanceof UnknownToken)) break;
    }
    throw errors.toSorted((a, b) => rankOf(a) - rankOf(b))[0] ?? untrustedIssuer(iss);
  }

  private async completed(
    { issuer, claims }: Verified,
    accessToken: string | undefined,
  ): Promise<Named> {
    const all = issuer.usesUserinfo
      ? await withUserinfo(this.providerOf(issuer), issuer, claims, accessToken)
      : claims;
    return {
      issuer,
      claims: withoutUnverified(all),
      names: [...new Set([all, claims].flatMap(namesIn))],
    };
  }

  private async issue(
    call: S3Call,
    { issuer, claims, names }: Named,
    rights: Omit<WantedRights, "inlinePolicy" | "names">,
    { seconds, inlinePolicy }: SessionTerms,
  ): Promise<WebSession> {
    const { services } = call;
    const nowMs = await agreedTime(call);
    const nowS = Math.floor(nowMs / 1_000);
    const asked = seconds ?? Math.max(SESSION_SECONDS.usual, Math.floor(claims.exp) - nowS);
    const expiresMs = (nowS + Math.min(asked, issuer.sessionSecondsMax)) * 1_000;
    const parent = authorOf(issuer.name, claims.sub);
    const [issued, key] = services.table.deps.read((rows) => {
      const web = admit(rows, issuer, claims, { ...rights, inlinePolicy, names });
      const session = { parent, generation: 0, expiresMs, policy: inlinePolicy, web };
      const made = issueSession(services, issuer, session);
      return [made, findKey(services.keyring, rows, made.accessKey, made.token)] as const;
    });
    call.agreedMs = nowMs;
    // The issuer or the role may have changed while the token was checked.
    if (key === null || isSignInDenied(call, key))
      throw new S3Error(
        "AccessDenied",
        `${quoted(parent)} may not sign in: a policy denies sts:AssumeRoleWithWebIdentity.`,
      );
    logSignIn(call, expiresMs, {
      ...{ key: undefined, issuer: issuer.name, subject: claims.sub, name: displayNameOf(claims) },
      policies: key.identity?.webPolicies?.join(),
    });
    return { ...issued, issuer, claims };
  }
}
