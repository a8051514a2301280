/**
 * A cluster that is given by the addresses of admin ports: `URL` or `HOST:PORT`, separated by
 * commas. Its token comes from the URL or from CAIRN_TOKEN. Errors never quote a token.
 */
import { EngineError } from "../base/errors.ts";
import type { Trust } from "../calls/client-trust.ts";
import { isOnLoopback, parseEndpoint } from "../os/endpoint.ts";

/** The timeout for probing whether an address speaks HTTP or HTTPS. */
const PROBE_MS = 2_000;

export const isUrl = (text: string): boolean => /^https?:\/\//.test(text);
export const isAddressList = (text: string): boolean =>
  text.split(",").some((each) => isUrl(each) || parseEndpoint(each) !== null);

/** CAIRN_TOKEN, without the line end that a file leaves on it. */
export function environmentToken(): string | null {
  const token = process.env["CAIRN_TOKEN"]?.trim() || null;
  if (token !== null && !/^[\x21-\x7e]+$/.test(token))
    throw new EngineError("BAD_OPTION", "CAIRN_TOKEN has characters other than visible ASCII");
  return token;
}

/** The variable in which `cairn env` lists what it has set for the trust and the token of its cluster. */
export const EXPORTED_VARIABLE = "CAIRN_EXPORTED";

/** CAIRN_TOKEN, unless it is still the one that `cairn env` has set, perhaps for another cluster. */
export function chosenToken(): string | null {
  const token = environmentToken();
  const isExported =
    EXPORTED_VARIABLE in process.env && process.env["ETCDCTL_USER"] === `root:${token}`;
  return isExported ? null : token;
}

export async function clusterFromAddresses(text: string, trust: Trust) {
  const addresses = text.split(",");
  const scheme = await schemeOf(
    addresses.filter((each) => parseEndpoint(each) !== null),
    trust,
  );
  const nodes = addresses.map((each) => {
    const url = URL.parse(parseEndpoint(each) === null ? each : `${scheme}://${each}`);
    if (url === null || !/^https?:$/.test(url.protocol) || url.pathname !== "/")
      throw new EngineError(
        "BAD_OPTION",
        `--cluster ${JSON.stringify(each.replace(/(^|\/\/)[^/]*@/, "$1"))}: expected http://HOST:PORT of a node's admin port`,
      );
    const token = tokenInUrl(url) ?? environmentToken();
    return { id: url.host, admin: url.origin, log: null, dir: null, token };
  });
  const origins = nodes.map(({ admin }) => admin).filter((each) => each.startsWith("https:"));
  const token = nodes[0]?.token ?? null;
  const lookup = token === null || origins.length === 0 ? null : { origins, token, path: null };
  return {
    access: lookup === null ? undefined : { ...trust.access, lookup },
    hints: {
      token: `set CAIRN_TOKEN to a token of this cluster (a node has it in /etc/cairn/secret), or save one with \`cairn login ${nodes[0]?.id}\`. An application's token also needs CAIRN_CA, the file that \`cairn tls ca\` prints for the administrator`,
      authority: `run \`cairn login ${nodes[0]?.id}\`, for which a cluster with --tls auto proves its authority by its token; for another authority, set CAIRN_CA to its PEM file`,
    },
    name: nodes.map(({ admin }) => admin).join(","), // the text may hold a token
    vkey: null,
    nodes,
    logToken: token,
    isPartial: true,
  };
}

/**
 * The scheme of addresses that have none. It is http only if no authority is configured and a node
 * answers plain HTTP. The probe carries no token. Anyone on the way could give that answer, so a token
 * leaves this machine in clear text only if a node proves it. Throws TLS_UNTRUSTED.
 */
async function schemeOf(endpoints: readonly string[], trust: Trust): Promise<"http" | "https"> {
  if (trust.caPath() !== null || !(await speaksPlainHttp(endpoints))) return "https";
  const [token, origins] = [environmentToken(), endpoints.map((each) => `http://${each}`)];
  if (token === null || origins.every(isOnLoopback)) return "http";
  const { provesNoTls } = await import("../calls/authority-proof.ts");
  if (await provesNoTls(origins, token)) return "http";
  throw new EngineError(
    "TLS_UNTRUSTED",
    `${endpoints.join()} answers without TLS, and cannot prove that by this token, which was not sent: the token is wrong or an application's, the node has no cluster yet, or another machine answers in its place`,
    { hint: `to send the token in clear text anyway, give --cluster ${origins.join()}` },
  );
}

/** Whether the first of these ports to answer has no TLS. */
export async function speaksPlainHttp(endpoints: readonly string[]): Promise<boolean> {
  const done = new AbortController();
  const signal = AbortSignal.any([done.signal, AbortSignal.timeout(PROBE_MS)]);
  const probes = endpoints.map((each) =>
    fetch(`http://${each}/health`, { method: "HEAD", proxy: false, redirect: "error", signal }),
  );
  const answer = await Promise.any(probes).catch(() => null);
  done.abort();
  // A port with TLS answers plain HTTP with 400.
  return answer !== null && answer.status !== 400;
}

function tokenInUrl({ password, origin }: URL): string | null {
  try {
    return password === "" ? null : decodeURIComponent(password);
  } catch (cause) {
    throw new EngineError(
      "BAD_OPTION",
      `--cluster ${origin}: the token has a % that is not followed by two hex digits; write a literal % as %25`,
      { cause },
    );
  }
}
