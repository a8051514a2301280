/** Public certificates on a port in this process: which one a name gets, and whom the port then trusts. */
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PublicCertificates } from "../../../src/engine/node/http/public-certificates.ts";
import { startTls } from "../../../src/engine/node/http/tls-sessions.ts";
import { certify, HAS_OPENSSL, knock } from "./certificates.ts";

async function openPort() {
  const folder = mkdtempSync(join(tmpdir(), "cairn-test-"));
  const at = (name: string): string => join(folder, name);
  const own = await certify(at("own"), "alpha.example.test");
  const pem = { cert: own.cert, key: own.key };
  const host = { host: "alpha.example.test" };
  const node = {
    self: { admin: host, log: host, peer: host },
    publicCerts: [at("wild"), at("www")],
  };
  const certificates = new PublicCertificates(node, { info() {}, warn() {} });
  const answering = { data: (socket) => void socket.write("hello") };
  const listener = Bun.listen({
    hostname: "127.0.0.1",
    port: 0,
    socket: {
      open: (socket) => void startTls(socket, certificates.beside({ pem }), answering),
      data() {},
    },
  });
  const close = (): void => {
    listener.stop(true);
    rmSync(folder, { recursive: true });
  };
  return { at, own, pem, certificates, port: listener.port, [Symbol.dispose]: close };
}

test.skipIf(!HAS_OPENSSL)(
  "a name gets its certificate, also a late or renewed one (openssl)",
  async () => {
    using bench = await openPort();
    const { at, own, certificates, port } = bench;
    const shown = async (name: string) => (await knock(port, name)).fingerprint;
    await certificates.load();
    expect(await shown("www.example.test")).toBe(own.fingerprint);
    expect(certificates.status()?.[0]?.fault).toContain("has no fullchain.pem");
    const wild = await certify(at("wild"), "*.example.test");
    const www = await certify(at("www"), "example.test", "WWW.example.test");
    await certificates.load();
    for (const [name, { fingerprint }] of Object.entries({
      "www.Example.test": www,
      "docs.example.test": wild,
      "a.b.example.test": own,
      "alpha.example.test": own,
      "": own,
    }))
      expect(await shown(name), name).toBe(fingerprint);
    const renewed = await certify(at("www"), "www.example.test");
    await certificates.load();
    expect(await shown("www.example.test")).toBe(renewed.fingerprint);
    writeFileSync(at("www/privkey.pem"), wild.key);
    await certificates.load();
    expect(await shown("www.example.test")).toBe(renewed.fingerprint);
    expect(certificates.status()?.map(({ fault }) => fault)).toEqual([
      null,
      expect.stringContaining("is not the key of"),
    ]);
  },
);

test.skipIf(!HAS_OPENSSL)("a public name needs the same client certificate (openssl)", async () => {
  using bench = await openPort();
  const { at, pem, certificates, port } = bench;
  const [client, stranger] = [await certify(at("c"), "client"), await certify(at("s"), "stranger")];
  const www = await certify(at("www"), "www.example.test");
  await certificates.load();
  const admitted = async (): Promise<boolean[]> => {
    const all = [client, stranger, undefined].map((own) => knock(port, "www.example.test", own));
    expect((await all[0]!).fingerprint).toBe(www.fingerprint);
    return (await Promise.all(all)).map(({ isAnswered }) => isAnswered);
  };
  expect(await admitted()).toEqual([true, true, true]);
  Object.assign(pem, { ca: client.cert, requestCert: true, rejectUnauthorized: true });
  expect(await admitted()).toEqual([true, false, false]);
  Object.assign(pem, { ca: stranger.cert });
  expect(await admitted()).toEqual([false, true, false]);
});
