/**
 * Requests objects at the API server of the Kubernetes that the CSI driver runs in, with its pod's service
 * account. The files are read for each request, since Kubernetes replaces the token.
 */
import { join } from "node:path";
import { lenientText } from "../../base/bytes.ts";
import { parseShaped } from "../../base/shape.ts";
import { PEM_LIMIT } from "../../calls/authorities.ts";
import { boundedBody } from "../../calls/http-answer.ts";
import { failureText } from "../../calls/request-failures.ts";
import { CsiError } from "../../csi/errors.ts";
import {
  type FetchObject,
  type KubernetesApi,
  kubernetesApiOver,
  LASTING_NAMESPACE,
} from "../../csi/kubernetes.ts";
import { AUTHORITY_DIGITS } from "../../csi/ownership.ts";
import { shortDigest } from "../../csi/requests.ts";
import { endpointText } from "../../os/endpoint.ts";
import { readOrEmpty } from "../../os/mounts.ts";
import { readText } from "../../os/read-whole.ts";

const LEASES_PATH = `apis/coordination.k8s.io/v1/namespaces/${LASTING_NAMESPACE}`;
const ANSWER_MS = 5_000;
/** Kubernetes stores no larger object. */
const ANSWER_BYTES_MAX = 2 * 1_024 * 1_024;

const objectFetcherOf =
  (accountFolder: string): FetchObject =>
  async (kind, name, replacement) => {
    const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port } = process.env;
    if (!host) return null;
    const origin = `https://${endpointText({ host, port: Number(port) || 443 })}`;
    const url = `${origin}/${kind === "leases" ? LEASES_PATH : "api/v1"}/${kind}/${encodeURIComponent(name)}`;
    const read = (file: string): Promise<string> => readText(join(accountFolder, file), PEM_LIMIT);
    try {
      const [ca, token] = [await read("ca.crt"), (await read("token")).trim()];
      const answer = await fetch(url, {
        proxy: false,
        redirect: "manual",
        signal: AbortSignal.timeout(ANSWER_MS),
        headers: {
          authorization: `Bearer ${token}`,
          accept: "application/json",
          "content-type": "application/json",
        },
        ...(replacement && { method: "PUT", body: JSON.stringify(replacement) }),
        tls: { rejectUnauthorized: true, ca },
      });
      const body = parseShaped({}, lenientText(await boundedBody(answer, url, ANSWER_BYTES_MAX)));
      return { status: answer.status, body };
    } catch (cause) {
      throw new CsiError("UNAVAILABLE", `cannot ask Kubernetes: ${url}: ${failureText(cause)}`);
    }
  };

export function kubernetesApiOf(accountFolder: string): KubernetesApi {
  const authority = shortDigest(readOrEmpty(join(accountFolder, "ca.crt")));
  return kubernetesApiOver(objectFetcherOf(accountFolder), authority.slice(0, AUTHORITY_DIGITS));
}
