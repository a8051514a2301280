/** Self-signed certificates for the tests of websites. */
import { X509Certificate } from "node:crypto";
import { join } from "node:path";
import { connect } from "node:tls";

export const HAS_OPENSSL = Bun.which("openssl") !== null;

export type Issued = {
  readonly cert: string;
  readonly key: string;
  readonly fingerprint: string;
  /** The hash of its public key, by which Chromium is told to trust it. */
  readonly pin: string;
};

/** Writes a new certificate for these hosts into a folder, as certbot names the files. */
export async function certify(folder: string, ...hosts: string[]): Promise<Issued> {
  const names = `subjectAltName=${hosts.map((host) => `DNS:${host}`).join()}`;
  await Bun.$`mkdir -p ${folder} && cd ${folder} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=${hosts[0]} -addext ${names} -keyout privkey.pem -out fullchain.pem`.quiet();
  const [cert, key] = await Promise.all(
    ["fullchain.pem", "privkey.pem"].map((name) => Bun.file(join(folder, name)).text()),
  );
  const { fingerprint256: fingerprint, publicKey } = new X509Certificate(cert!);
  const pin = Bun.SHA256.hash(publicKey.export({ type: "spki", format: "der" }), "base64");
  return { cert: cert!, key: key!, fingerprint, pin };
}

/** Connects to a port on loopback by a name. Returns the certificate's fingerprint, and whether the port then answers. */
export async function knock(
  port: number,
  servername: string,
  own?: Pick<Issued, "cert" | "key">,
): Promise<{ fingerprint: string; isAnswered: boolean }> {
  const seen = { fingerprint: "", isAnswered: false };
  const socket = connect({
    host: "127.0.0.1",
    port,
    servername,
    rejectUnauthorized: false,
    ...own,
  });
  socket.on("secureConnect", () => {
    seen.fingerprint = socket.getPeerCertificate().fingerprint256;
    socket.write("GET / HTTP/1.0\r\n\r\n");
  });
  socket.on("data", () => {
    seen.isAnswered = true;
    socket.destroy();
  });
  await new Promise((resolve) => socket.on("error", () => {}).on("close", resolve));
  return seen;
}
