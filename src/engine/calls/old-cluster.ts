/**
 * Looks for the cluster that a backup was made of, at its saved addresses. The certificates there are not
 * verified, so no request has a token, and the one that is signed asks for an empty list.
 */
import type { Sighting } from "../operations/restored/verdict.ts";
import { isOnLoopback } from "../os/endpoint.ts";
import { random } from "../os/random.ts";
import type { OldCluster } from "../paxos/services/restored.ts";
import { REGION, type S3Credentials } from "../s3/policy/keys.ts";
import { scopeOf, signInHeaders } from "../s3/protocol/signing.ts";
import { amzTime, signingKey } from "../s3/protocol/sigv4.ts";
import type { Trust } from "./client-trust.ts";
import {
  clusterFingerprint,
  clusterPartOf,
  FINGERPRINT_HEADER,
  FINGERPRINT_PATH,
  TLS_REQUIRED_HEADER,
} from "./fingerprint.ts";
import { boundedBody, fieldsOf, parseObject } from "./http-answer.ts";

/** The timeout of one request. It allows for a lost SYN, which is sent again after a second. */
const ANSWER_MS = 4_000;
const ANSWER_BYTES_MAX = 64 * 1_024;

type Send = (url: string, init: RequestInit) => Promise<Response | null>;

/** Asks all addresses at once. `old.ids` are the clusters to recognise. */
export async function lookForOldCluster(
  old: OldCluster,
  rootKey: S3Credentials | null,
  trust: Trust,
): Promise<Sighting[]> {
  const tls = { ...(await trust.ownIdentity()), rejectUnauthorized: false };
  const sender =
    (mayUseProxy: boolean): Send =>
    (url, init) =>
      fetch(url, {
        ...init,
        ...((!mayUseProxy || isOnLoopback(url)) && { proxy: false }),
        tls,
        keepalive: false,
        redirect: "manual",
        signal: AbortSignal.timeout(ANSWER_MS),
      }).catch(() => null);
  const atAdmins = old.admins.map((address) => lookAtMember(address, old, false, sender(false)));
  const atLogs = old.logs.map((address) => lookAtMember(address, old, true, sender(false)));
  const atPublicUrls = old.publicUrls.map(async (address): Promise<Sighting> => {
    const send = sender(true);
    const [answer, takesRootKey] = await Promise.all([
      send(address + FINGERPRINT_PATH, { method: "HEAD" }),
      rootKey !== null && takesKey(address, rootKey, send),
    ]);
    return { address, clusterId: clusterIdIn(answer, old.ids), takesRootKey };
  });
  return await Promise.all([...atAdmins, ...atLogs, ...atPublicUrls]);
}

async function lookAtMember(
  address: string,
  { ids, vkeys }: OldCluster,
  isLogPort: boolean,
  send: Send,
): Promise<Sighting> {
  const head = { method: "HEAD" };
  const plain = await send(`http://${address}${FINGERPRINT_PATH}`, head);
  const hasTls = plain?.headers.has(TLS_REQUIRED_HEADER) === true;
  const origin = `${hasTls ? "https" : "http"}://${address}`;
  const answer = hasTls ? await send(origin + FINGERPRINT_PATH, head) : plain;
  const clusterId = clusterIdIn(answer, ids);
  const isOtherCluster = clusterId === null && answer?.headers.has(FINGERPRINT_HEADER) === true;
  const log = isLogPort && isOtherCluster ? await bodyOf(await send(`${origin}/log/`, {})) : null;
  const hasLogKey = log !== null && vkeys.includes(String(fieldsOf(parseObject(log))["vkey"]));
  return { address, clusterId, hasLogKey, wantsCertificate: hasTls && answer === null };
}

const bodyOf = async (answer: Response | null): Promise<Uint8Array | null> =>
  answer?.ok ? await boundedBody(answer, answer.url, ANSWER_BYTES_MAX).catch(() => null) : null;

function clusterIdIn(answer: Response | null, ids: readonly string[]): string | null {
  const shown = clusterPartOf(answer?.headers.get(FINGERPRINT_HEADER) ?? "");
  return ids.find((id) => clusterFingerprint(Uint8Array.fromHex(id)) === shown) ?? null;
}

async function takesKey(
  origin: string,
  { accessKey, secretKey }: S3Credentials,
  send: Send,
): Promise<boolean> {
  const time = amzTime(Date.now());
  const scope = scopeOf(time, REGION);
  const signer = { scope, time, key: signingKey(secretKey, scope) };
  const { target, headers } = signInHeaders(
    { accessKey, signer, host: new URL(origin).host, collapsesSpaces: false },
    { method: "GET", path: "", query: { prefix: random(16).toHex() } },
  );
  const body = await bodyOf(await send(origin + target, { headers }));
  // A web server may answer any request with 200.
  return body !== null && new TextDecoder().decode(body).includes("<ListAllMyBucketsResult");
}
