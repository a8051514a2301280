/**
 * A node's requests to identity providers, and its access to the Kubernetes that it runs in.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { EngineError } from "../../base/errors.ts";
import { PEM_LIMIT } from "../../calls/authorities.ts";
import { boundedBody } from "../../calls/http-answer.ts";
import { failureAtProxy, failureText, proxyVariableFor } from "../../calls/request-failures.ts";
import { endpointText, isOnLoopback } from "../../os/endpoint.ts";
import { readText } from "../../os/read-whole.ts";
import {
  type ProviderAccess,
  type ProviderDeps,
  ProviderFailure,
} from "../../s3/api/sign-in/provider.ts";

const ANSWER_MS = 5_000;
const ANSWER_BYTES_MAX = 256 * 1_024;
const ACCOUNT_FOLDER = "/var/run/secrets/kubernetes.io/serviceaccount";

async function request(access: ProviderAccess, url: string, init: RequestInit): Promise<Response> {
  const { authority } = access;
  const isDirect = access.isDirect === true || isOnLoopback(url);
  const signal = AbortSignal.timeout(ANSWER_MS);
  try {
    const answer = await fetch(url, {
      ...init,
      signal,
      redirect: "manual",
      ...(isDirect && { proxy: false }),
      tls: {
        rejectUnauthorized: true,
        ...(authority !== null && { ca: authority, allowPartialTrustChain: true }),
      },
    });
    const body = await boundedBody(answer, url, ANSWER_BYTES_MAX);
    const { status, headers } = answer;
    return new Response(body.length === 0 ? null : body, { status, headers });
  } catch (cause) {
    if (cause instanceof EngineError) throw new ProviderFailure(cause.message);
    if (signal.aborted)
      throw new ProviderFailure(`${url} does not answer within ${ANSWER_MS / 1_000} s`);
    const proxy = isDirect ? null : proxyVariableFor(url);
    const why = failureText(proxy === null ? cause : failureAtProxy(proxy, cause));
    throw new ProviderFailure(`${url}: ${why}`);
  }
}

/** The files are read for each fetch, since Kubernetes replaces the token. */
async function kubernetes(): Promise<ProviderAccess> {
  const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port } = process.env;
  if (!host) throw new ProviderFailure("the node does not run in a pod of Kubernetes");
  const read = (name: string): Promise<string> =>
    readText(`${ACCOUNT_FOLDER}/${name}`, PEM_LIMIT).catch(() =>
      Promise.reject(new ProviderFailure(`the node's pod cannot read ${ACCOUNT_FOLDER}/${name}`)),
    );
  const url = `https://${endpointText({ host, port: Number(port) || 443 })}`;
  // The discovery document names an address for outsiders, which a pod may be unable to reach.
  const keysUrl = `${url}/openid/v1/jwks`;
  const [authority, bearerToken] = [await read("ca.crt"), (await read("token")).trim()];
  return { url, keysUrl, authority, bearerToken, isDirect: true };
}

export const REAL_PROVIDER_DEPS: ProviderDeps = {
  request,
  kubernetes,
  monotonicMs: () => performance.now(),
  sleep: (ms) => sleep(ms, undefined, { ref: false }),
};
