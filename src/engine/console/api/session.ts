/**
 * The signed-in user, and requests with that user's credentials. The secret stays in this tab's memory,
 * or in its session storage if the user asks for that.
 */
import type { ConsoleInfo } from "../../node/console/about.ts";
import {
  type Grant,
  grantsAllow,
  isAccessKey,
  type S3Credentials,
} from "../../s3/api/auth/keys.ts";
import type { XmlElement } from "../../s3/api/body/xml.ts";
import { SharedState } from "../parts/state.ts";
import { readXml } from "./read-xml.ts";
import { parseRequestFailure, RequestFailure, sendXhr, type XhrOptions } from "./send.ts";
import { signedHeaders, signedUrl, type UnsignedRequest, urlOf } from "./sign.ts";

const STORED = "cairn-console";
/** Reads are retried for as long as an election may take. */
const READ_TIMEOUT_MS = 8_000;
const RETRY_MS = 1_000;

export type Login = S3Credentials | { readonly token: string };
export type OwnIdentity = Readonly<Record<"policies" | "groups", readonly string[]>> & {
  readonly parent: string | null;
};
type Session = S3Credentials & {
  readonly token: string | null;
  readonly grants: readonly Grant[];
  readonly identity: OwnIdentity | undefined;
};
export type ConsoleCall = UnsignedRequest &
  XhrOptions & { readonly timeoutMs?: number; onRetry?(): Promise<void> };

export const session = new SharedState<Session | null>(null);
let clockOffsetMs = 0;

export const nowMs = (): number => Date.now() + clockOffsetMs;

/** Fetches the node's description, and sets the clock for signing requests from it. */
export async function fetchAbout(): Promise<ConsoleInfo> {
  const about: ConsoleInfo = JSON.parse((await sendXhr("GET", "about", {})).responseText);
  clockOffsetMs = about.timeMs - Date.now();
  return about;
}

export function requireSession(): Session {
  if (session.value === null) throw new Error("You are signed out.");
  return session.value;
}

export async function signIn(login: Login, isKept: boolean): Promise<void> {
  await fetchAbout();
  const token = "token" in login ? login.token : null;
  if (token !== null && !/^[!-~]+$/.test(token)) throw new Error("The token is wrong.");
  // As in `cairn s3`, the admin token acts on objects with the root key.
  const keys =
    "token" in login ? await callAdmin<S3Credentials>("access", undefined, token) : login;
  if (!isAccessKey(keys.accessKey)) throw new RequestFailure(403, "InvalidAccessKeyId");
  const { grants, identity } = await callS3({ path: "", query: { "cairn-grants": "" } }, keys).then(
    ({ responseText }) => JSON.parse(responseText),
    // With the admin token, sign in even if the root key is deleted, so that keys can still be managed.
    (error: unknown) => (token === null ? Promise.reject(error) : { grants: [] }),
  );
  if (isKept) sessionStorage.setItem(STORED, JSON.stringify(login));
  session.set({ accessKey: keys.accessKey, secretKey: keys.secretKey, token, grants, identity });
}

export async function resumeSession(): Promise<void> {
  const stored = sessionStorage.getItem(STORED);
  if (stored !== null) await signIn(JSON.parse(stored), true);
}

/** Signs out and reloads the page, so that no credentials stay in memory. */
export function signOut(): void {
  sessionStorage.removeItem(STORED);
  location.replace(location.pathname);
}

export async function callAdmin<T>(
  route: string,
  body?: object,
  token = requireSession().token,
): Promise<T> {
  const headers = { authorization: `Bearer ${token}` };
  const sending = body && { body: JSON.stringify(body) };
  const answer = await sendXhr(body ? "POST" : "GET", `admin/s3/${route}`, headers, sending);
  return JSON.parse(answer.responseText);
}

/** Sends an S3 request. A read is retried after transient errors, and a write only if it has `timeoutMs`. */
export async function callS3(
  call: ConsoleCall,
  keys: S3Credentials = requireSession(),
): Promise<XMLHttpRequest> {
  const { method = "GET", timeoutMs = method === "GET" ? READ_TIMEOUT_MS : 0 } = call;
  for (let failedMs: number | undefined; ; ) {
    try {
      return await sendXhr(method, urlOf(call), signedHeaders(keys, call, nowMs()), call);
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

export const presignedLink = (ask: UnsignedRequest, lastsS = 3_600): string =>
  signedUrl(requireSession(), ask, nowMs(), lastsS);

/** The prefixes of a bucket that the signed-in key has grants for. They guide navigation, and enforce nothing. */
export function grantedPrefixes(bucket: string): string[] {
  const { grants } = requireSession();
  const prefixes = grants.flatMap((grant) =>
    grantsAllow([grant], null, bucket, null) ? [grant.prefix ?? ""] : [],
  );
  const isOpen = prefixes.length === 0 || grantsAllow(grants, "l", bucket, null);
  return isOpen ? [""] : [...new Set(prefixes)];
}
