/**
 * `fetch` for requests to Cairn's ports, from commands and from nodes. It verifies certificates
 * against CAIRN_CA or the cluster's `tls.ca`, and keeps tokens away from HTTP proxies.
 */
import { X509Certificate } from "node:crypto";
import { EngineError } from "../../base/errors.ts";
import { isLoopback } from "../os/endpoint.ts";
import { readText } from "../os/read-whole.ts";

export const PEM_LIMIT = { of: "a certificate or key file", bytesMax: 1_024 * 1_024 };
/** The codes of X.509 verification errors, such as CERT_HAS_EXPIRED. */
const UNTRUSTED = /CERT|^UNABLE_TO_|^INVALID_(?:CA|PURPOSE)$|^PATH_LENGTH_EXCEEDED$/;

let clusterCa: string | null = null;
let loaded: { readonly path: string; readonly text: Promise<string> } | null = null;

/** Names the file to trust where CAIRN_CA is not set. Either file is read again after this. */
export function trustCluster(path: string | null): void {
  clusterCa = path;
  loaded = null;
}

export const caPath = (): string | null => process.env["CAIRN_CA"] || clusterCa;

/** The TLS options of a client. Without a file, the public authorities are trusted. */
export async function clientTls(): Promise<{ ca?: string; rejectUnauthorized: true }> {
  const path = caPath();
  if (path === null) return { rejectUnauthorized: true };
  if (loaded?.path !== path) loaded = { path, text: readCa(path) };
  return { ca: await loaded.text, rejectUnauthorized: true };
}

async function readCa(path: string): Promise<string> {
  try {
    const text = await readText(path, PEM_LIMIT);
    new X509Certificate(text);
    return text;
  } catch (cause) {
    const why =
      cause instanceof Error && "syscall" in cause ? cause.message : "not a PEM certificate";
    throw new EngineError(
      "TLS_UNTRUSTED",
      `cannot use ${path} as the certificate authority: ${why}`,
      {
        cause,
      },
    );
  }
}

/** Throws TLS_UNTRUSTED, in which case nothing was sent, or what `fetch` throws. */
export async function fetchNode(url: string, init: BunFetchRequestInit = {}): Promise<Response> {
  if (!url.startsWith("https:")) {
    // A proxy can read plain HTTP. It cannot read TLS, for which it only opens a tunnel.
    const isDirect =
      new Headers(init.headers).has("authorization") ||
      isLoopback(URL.parse(url)?.hostname.replace(/^\[|\]$/g, "") ?? "");
    return fetch(url, isDirect ? { ...init, proxy: false } : init);
  }
  const tls = await clientTls();
  try {
    return await fetch(url, { ...init, tls });
  } catch (cause) {
    throw untrusted(url, cause) ?? cause;
  }
}

/** TLS_UNTRUSTED if `cause` is a failed verification of the server at `url`. */
export function untrusted(url: string, cause: unknown): EngineError | null {
  if (!(cause instanceof Error && "code" in cause && UNTRUSTED.test(String(cause.code))))
    return null;
  const { origin, hostname } = new URL(url);
  const why =
    cause.code === "ERR_TLS_CERT_ALTNAME_INVALID"
      ? `is not for ${hostname}`
      : `is not trusted by ${caPath() ?? "the public authorities"}: ${cause.message}`;
  return new EngineError("TLS_UNTRUSTED", `the certificate of ${origin} ${why}`, { cause });
}
