/**
 * The signed-in user, and requests with that user's credentials. The secret stays in this tab's memory,
 * or in its session storage if the user asks for that.
 */
import { ADMIN_API, type ConsoleInfo } from "../../node/console/about.ts";
import type { XmlElement } from "../../s3/api/body/xml.ts";
import type { AccountAction } from "../../s3/policy/actions.ts";
import { type Grant, grantsAllow, isAccessKey, type S3Credentials } from "../../s3/policy/keys.ts";
import { hrefOf, messageOf, refresh, SharedState } from "../parts/state.ts";
import { leaveKey, leaveTabKey, type RevocableKeys, reclaimKey } from "./left-keys.ts";
import { readXml } from "./read-xml.ts";
import {
  parseRequestFailure,
  RequestFailure,
  sendXhr,
  UNKNOWN_KEY,
  type XhrOptions,
} from "./send.ts";
import {
  type SigningKeys,
  type StringMap,
  signedHeaders,
  signedUrl,
  type UnsignedRequest,
  urlOf,
} from "./sign.ts";

const STORED = "cairn-console";
/** Reads are retried for as long as an election may take. */
const READ_TIMEOUT_MS = 8_000;
const RETRY_MS = 1_000;

/** How the node refuses a key or a token itself, whatever the request. */
const ENDED_CODES = [
  "ExpiredToken",
  "InvalidToken",
  "InvalidAccessKeyId",
  "SignatureDoesNotMatch",
  "NOT_ALLOWED",
];
const SIGNED_OUT = "You are signed out.";
const EXPIRED = "Your session has expired or was revoked. Sign in again to go on.";
/** The longest delay that a browser's timer takes. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** A key. One from a provider also has the person's name and an expiry. */
type Keys = RevocableKeys & { readonly name?: string; readonly expiresMs?: number };
type Folder = { readonly bucket: string; readonly prefix: string };
export type Login = Keys | { readonly token: string };
/** The page at which a session has ended by itself. Only the same person returns to it. */
export type LastPlace = { readonly person: string; readonly hash: string };
export type OwnIdentity = Readonly<Record<"policies" | "groups", readonly string[]>> & {
  readonly parent: string | null;
};
type Session = Keys & {
  readonly token: string | null;
  readonly grants: readonly Grant[];
  readonly identity: OwnIdentity | undefined;
  readonly folders: readonly Folder[];
  readonly actions: readonly AccountAction[];
};
export type ConsoleCall = UnsignedRequest &
  XhrOptions & { readonly timeoutMs?: number; onRetry?(): Promise<void> };

export const session = new SharedState<Session | null>(null);
/** Why nobody is signed in, if a sign-in has failed or a session has ended. */
export const signInFailure = new SharedState<unknown>(undefined);
let clockOffsetMs = 0;
let expiry: ReturnType<typeof setTimeout> | undefined;
/** Counts the sessions that have ended, so that nothing that one has begun reaches the next. */
let endedCount = 0;
let lastPlace: LastPlace | null = null;
let rereading: Promise<void> | null = null;

export const nowMs = (): number => Date.now() + clockOffsetMs;

/** Fetches the node's description, and sets the clock for signing requests from it. */
export async function fetchAbout(): Promise<ConsoleInfo> {
  const about: ConsoleInfo = JSON.parse((await sendXhr("GET", "about", {})).responseText);
  clockOffsetMs = about.timeMs - Date.now();
  return about;
}

export function requireSession(): Session {
  if (session.value === null) throw new Error(SIGNED_OUT);
  return session.value;
}

/** Asks the node what a login may do. The admin token works without a quorum or a root key, and then keeps the rights `known`. */
async function readSession(login: Login, known?: Session): Promise<Session> {
  const token = "token" in login ? login.token : null;
  if (token !== null && !/^[!-~]+$/.test(token)) throw new Error("The token is wrong.");
  // As in `cairn s3`, the admin token acts on objects with the root key.
  const keys: Keys =
    "token" in login
      ? await callAdmin<S3Credentials>("access", undefined, token).then(
          ({ accessKey, secretKey }) => ({ accessKey, secretKey }),
        )
      : login;
  if (!isAccessKey(keys.accessKey)) throw new Error(UNKNOWN_KEY);
  const asks = [{ path: "", query: { "cairn-grants": "" } }, adminAsk("GET cairn-actions")];
  const timeoutMs = token === null ? READ_TIMEOUT_MS : 0;
  const [{ grants = [], folders = [], identity } = {}, actions = []] = await Promise.all(
    asks.map(async (ask) => JSON.parse((await callS3({ ...ask, timeoutMs }, keys)).responseText)),
  ).catch((error: unknown) => (token === null ? Promise.reject(error) : [known, known?.actions]));
  return { ...keys, token, grants, folders, identity, actions };
}

const storedLogin = (): (Login & Partial<Keys>) | null =>
  JSON.parse(sessionStorage.getItem(STORED) ?? "null");

/** The keys of this tab's session, or of the login that it is about to resume. */
function ownKeys(): Keys | null {
  const login = session.value ?? storedLogin();
  return login !== null && "secretKey" in login ? (login as Keys) : null;
}

/** A person from a provider has another key at each sign-in, and the same name. */
const personOf = ({ name, accessKey }: Keys): string =>
  name === undefined ? accessKey : `/${name}`;

export const placeToReturnTo = (): LastPlace | null => lastPlace;

export async function signIn(login: Login, isKept: boolean, place = lastPlace): Promise<void> {
  const isResumed = storedLogin() !== null;
  // The login is stored before it is tried, so that a failure ends it like any other.
  if (isKept) sessionStorage.setItem(STORED, JSON.stringify(login));
  reclaimSession();
  const user = await fetchAbout()
    .then(() => readSession(login))
    .catch((error: unknown) => {
      // A mistyped secret must not lose the link that somebody is signing in for.
      if (!isResumed && !("signOutProof" in login)) sessionStorage.removeItem(STORED);
      endSession(isResumed ? error : undefined);
      throw error;
    });
  lastPlace = null;
  if (place?.person === personOf(user) && location.hash === "")
    history.replaceState(null, "", place.hash || location.pathname);
  const leftMs = (user.expiresMs ?? Number.POSITIVE_INFINITY) - nowMs();
  if (leftMs < TIMER_MS_MAX) expiry = setTimeout(() => endSession(EXPIRED), leftMs);
  session.set(user);
  const home = onlyFolder();
  if (home !== undefined && location.hash === "") history.replaceState(null, "", hrefOf(home));
}

/** Reads the session again. New rights reload the page's data, and a login that no longer works ends. */
export function rereadSession(): Promise<void> {
  rereading ??= reread().finally(() => {
    rereading = null;
  });
  return rereading;
}

async function reread(): Promise<void> {
  const before = session.value;
  if (before === null) return;
  const { token, ...keys } = before;
  try {
    const user = await readSession(token === null ? keys : { token }, before);
    const isSame = Object.entries(user).every(
      ([name, value]) => JSON.stringify(value) === JSON.stringify(before[name as keyof Session]),
    );
    if (isSame || session.value !== before) return;
    session.set(user);
    refresh();
  } catch (error) {
    if (
      session.value === before &&
      error instanceof RequestFailure &&
      ENDED_CODES.includes(error.code)
    )
      endSession(before.sessionToken ? EXPIRED : `You were signed out. ${messageOf(error)}`);
  }
}

/** Call this once a key's secret has been changed. If it is the tab's own key, the session goes on with it. */
export function noteNewSecret(accessKey: string, secretKey: string): void {
  const user = requireSession();
  if (user.accessKey !== accessKey || user.token !== null) return;
  if (sessionStorage.getItem(STORED) !== null)
    sessionStorage.setItem(STORED, JSON.stringify({ accessKey, secretKey }));
  session.set({ ...user, secretKey });
}

/** Call this when the page goes. A tab cannot tell whether it is closed or reloaded. */
export function leaveTab(): void {
  const keys = ownKeys();
  if (keys !== null) leaveTabKey(keys);
}

/** Call this when another tab may have given up this tab's key. */
export function reclaimSession(): void {
  const keys = ownKeys();
  if (keys !== null) reclaimKey(keys);
}

/**
 * The only way to the sign-in form. It leaves nothing with which the tab could sign in again, and no name
 * of a folder. `reason` says why, unless the person has asked for it.
 */
export function endSession(reason?: unknown): void {
  const keys = ownKeys();
  if (keys !== null) leaveKey(keys);
  // Without a login, the address is a link that somebody is about to sign in for.
  if (keys !== null || storedLogin() !== null) {
    lastPlace =
      keys && reason !== undefined ? { person: personOf(keys), hash: location.hash } : null;
    history.replaceState(null, "", location.pathname);
  }
  endedCount++;
  sessionStorage.removeItem(STORED);
  clearTimeout(expiry);
  signInFailure.set(reason);
  session.set(null);
}

export async function resumeSession(): Promise<void> {
  const stored = storedLogin();
  if (stored !== null) await signIn(stored, true);
}

/** Returns a check that throws once the present session has ended. */
function sessionCheck(): () => void {
  const count = endedCount;
  return () => {
    if (endedCount !== count) throw new Error(SIGNED_OUT);
  };
}

/** Sends every request that has credentials. A refusal may mean that they, or their rights, have changed. */
function send(...request: Parameters<typeof sendXhr>): Promise<XMLHttpRequest> {
  return sendXhr(...request).catch((error: unknown) => {
    const isRefusal =
      error instanceof RequestFailure && (error.status === 403 || ENDED_CODES.includes(error.code));
    if (isRefusal) void rereadSession();
    throw error;
  });
}

/** Reads one of the admin port's reports, such as `overview`. */
export async function fetchReport<T>(route: string, signal: AbortSignal): Promise<T> {
  const user = requireSession();
  const headers =
    user.token === null
      ? signedHeaders(user, adminAsk("GET cairn-health"), nowMs())
      : { authorization: `Bearer ${user.token}` };
  return JSON.parse((await send("GET", `admin/${route}`, headers, { signal })).responseText);
}

/** Calls a route of the admin token. The answer is dropped if the session has ended, unless the `token` is given. */
export async function callAdmin<T>(
  route: string,
  body?: object,
  token?: string | null,
): Promise<T> {
  const headers = { authorization: `Bearer ${token ?? requireSession().token}` };
  const sending = body && { body: JSON.stringify(body) };
  const checkSession = token === undefined ? sessionCheck() : () => {};
  const answer = await send(body ? "POST" : "GET", `admin/s3/${route}`, headers, sending);
  checkSession();
  return JSON.parse(answer.responseText);
}

/** A request to MinIO's admin API, for an operation such as `GET list-users`. */
export function adminAsk(operation: string, query: StringMap = {}): UnsignedRequest {
  const [method = "", name] = operation.split(" ");
  return { method, path: `${ADMIN_API}/${name}`, query, headers: { "x-cairn-admin": "1" } };
}

export async function callOperation<T>(
  operation: string,
  query?: StringMap,
  body?: object | string,
  conditions?: StringMap,
): Promise<T> {
  const text = typeof body === "object" ? JSON.stringify(body) : body;
  const ask = adminAsk(operation, query);
  const { responseText } = await callS3({
    ...ask,
    headers: { ...ask.headers, ...conditions },
    ...(text && { body: text }),
  });
  return JSON.parse(responseText || "null");
}

/** Whether the gateway allowed an action when last asked. This hides what would be refused, and enforces nothing. */
export const may = (action: AccountAction): boolean => requireSession().actions.includes(action);

/** Sends an S3 request. A read is retried after transient errors, and a write only if it has `timeoutMs`. */
export async function callS3(call: ConsoleCall, keys?: SigningKeys): Promise<XMLHttpRequest> {
  const { method = "GET", timeoutMs = method === "GET" ? READ_TIMEOUT_MS : 0 } = call;
  const checkSession = keys === undefined ? sessionCheck() : () => {};
  for (let failedMs: number | undefined; ;) {
    // Somebody else may have signed in since the last attempt, or may before the answer.
    checkSession();
    const headers = signedHeaders(keys ?? requireSession(), call, nowMs());
    try {
      const answer = await send(method, urlOf(call), headers, call);
      checkSession();
      return answer;
    } catch (error) {
      if (!(error instanceof RequestFailure) || call.signal?.aborted) throw error;
      if (error.code === "RequestTimeTooSkewed" && failedMs === undefined) await fetchAbout();
      else if (!error.isPassing || performance.now() - (failedMs ?? performance.now()) >= timeoutMs)
        throw error;
      failedMs ??= performance.now();
      await call.onRetry?.();
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}

export async function fetchXml(call: ConsoleCall): Promise<XmlElement> {
  const { responseText } = await callS3(call);
  const xml = readXml(responseText);
  // A long copy or completion reports its failure after the status 200.
  if (xml.name === "Error") throw parseRequestFailure(500, responseText);
  return xml;
}

/** A `catch` handler that turns a 404 into null, unless the whole bucket is missing. */
export const nullIfNotFound = (error: unknown): Promise<null> =>
  error instanceof RequestFailure && error.status === 404 && error.code !== "NoSuchBucket"
    ? Promise.resolve(null)
    : Promise.reject(error);

/** Sets a sub-resource of a bucket, such as `policy`. */
export const putSetting = (bucket: string, name: string, body = ""): Promise<unknown> =>
  callS3({ method: "PUT", path: bucket, query: { [name]: "" }, body });

export const presignedLink = (ask: UnsignedRequest, lastsS = 3_600, origin?: string): string =>
  signedUrl(requireSession(), ask, nowMs(), lastsS, origin);

/** The folder in which the key starts, if its grants and policies name only one. */
function onlyFolder(): Folder | undefined {
  const { grants, folders } = requireSession();
  const [first, ...others] = [...grants, ...folders].map(({ bucket, prefix }) => ({
    bucket,
    prefix: prefix ?? "",
  }));
  const isOnly = others.every(
    (each) => each.bucket === first?.bucket && each.prefix === first.prefix,
  );
  return isOnly && first?.bucket !== "*" ? first : undefined;
}

/** The prefixes at which the signed-in key enters a bucket. They guide navigation, and enforce nothing. */
export function grantedPrefixes(bucket: string): string[] {
  const { grants, folders } = requireSession();
  const prefixes = [
    ...grants.filter((grant) => grantsAllow([grant], null, bucket, null)),
    ...folders.filter((folder) => [bucket, "*"].includes(folder.bucket)),
  ].map(({ prefix }) => prefix ?? "");
  const isOpen = prefixes.length === 0 || grantsAllow(grants, "l", bucket, null);
  return isOpen ? [""] : [...new Set(prefixes)];
}
