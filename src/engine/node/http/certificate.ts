/**
 * The TLS certificate of a node's client ports (docs/security.md). Each new connection takes the
 * current one, so a reload closes no port and no connection.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { EngineError } from "../../base/errors.ts";
import type { TlsFiles } from "../config/security-config.ts";
import { readText } from "../os/read-whole.ts";
import { PEM_LIMIT } from "./fetch-node.ts";

export type Certificate = {
  /** PEM texts: the chain, starting with the node's own certificate, and the private key. */
  readonly pem: { readonly cert: string; readonly key: string };
  readonly expires: Date;
};

/** Throws BAD_CONFIG. Its message never quotes a file's contents. */
export async function readCertificate(files: TlsFiles): Promise<Certificate> {
  const [cert, leaf] = await readPem("cert", files.cert, (text) => new X509Certificate(text));
  const [key, secret] = await readPem("key", files.key, (text) => createPrivateKey(text));
  if (files.ca !== null) await readPem("ca", files.ca, (text) => new X509Certificate(text));
  if (!leaf.checkPrivateKey(secret))
    throw new EngineError(
      "BAD_CONFIG",
      `tls.key ${files.key} is not the key of the first certificate in tls.cert ${files.cert}`,
    );
  try {
    createSecureContext({ cert, key });
  } catch (cause) {
    throw new EngineError("BAD_CONFIG", `tls.cert ${files.cert} cannot be used: ${cause}`, {
      cause,
    });
  }
  return { pem: { cert, key }, expires: leaf.validToDate };
}

async function readPem<T>(
  setting: keyof TlsFiles,
  path: string,
  parse: (text: string) => T,
): Promise<[text: string, parsed: T]> {
  const refusal = (why: string, cause: unknown): EngineError =>
    new EngineError("BAD_CONFIG", `tls.${setting} ${path} ${why}`, { cause });
  const text = await readText(path, PEM_LIMIT).catch((cause: Error) => {
    throw refusal(`cannot be read: ${cause.message}`, cause);
  });
  try {
    return [text, parse(text)];
  } catch (cause) {
    const wanted = setting === "key" ? "an unencrypted PEM private key" : "a PEM certificate";
    throw refusal(`is not ${wanted}`, cause);
  }
}

/**
 * Starts TLS as the server on an accepted socket. Returns the two sockets that replace it: the
 * listener's handlers go on seeing the encrypted bytes on `raw`. Both start with null as data.
 */
export function startTls<Data, Binary extends Bun.BinaryType>(
  socket: Bun.Socket<Data | null>,
  { pem }: Certificate,
  handlers: Bun.SocketHandler<Data | null, Binary>,
): [raw: Bun.Socket<Data | null>, secure: Bun.Socket<Data | null>] {
  // The runtime's types lack `isServer`, which its own `node:tls` uses.
  const options = { tls: pem, isServer: true, socket: handlers as Bun.SocketHandler<Data | null> };
  const sockets = socket.upgradeTLS(options);
  for (const each of sockets) each.data = null;
  return sockets;
}
