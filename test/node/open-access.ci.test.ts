/** What is open ends with its credential. These are the parts without a node, in which bugs can be planted. */

import { expect, test } from "bun:test";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect } from "node:net";
import { connect as connectTls, type TLSSocket } from "node:tls";
import { admitCaller } from "../../src/engine/http/access.ts";
import { type HttpHandler, textAnswer } from "../../src/engine/http/types.ts";
import { ACCEPT_ALL, HTTP_LIMITS, listenHttp } from "../../src/engine/node/http/server.ts";
import { trustClients } from "../../src/engine/node/http/tls-sessions.ts";
import { S3Call } from "../../src/engine/s3/api/call.ts";
import { emptyFolder, shell } from "../cli/run-cairn.ts";
import { eventually } from "../cluster/eventually.ts";
import { Bench } from "../s3/identity/bench.ts";

const AT = { host: "127.0.0.1", port: 0 };
const REQUEST = "GET / HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer old\r\n\r\n";
const CERTIFY = `set -e
key="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
certify() { # NAME AUTHORITY EXTENSIONS
  openssl req -new $key -subj /CN=$1 -keyout $1.key |
    openssl x509 -req -CA $2.crt -CAkey $2.key -extfile <(echo $3) -out $1.crt
}
for ca in kept gone; do openssl req -x509 $key -subj /CN=$ca -keyout $ca.key -out $ca.crt; done
certify middle kept basicConstraints=CA:true
certify staying middle extendedKeyUsage=clientAuth; cat middle.crt >> staying.crt
certify leaving gone extendedKeyUsage=clientAuth`;

test("a waiting request is cut once its token is removed", async () => {
  const access = { token: "old", hosts: [] };
  const admitted = Promise.withResolvers<void>();
  const handle: HttpHandler = (request) => {
    request.keepWaiting?.();
    request.keepAdmitted?.(() => admitCaller(request, undefined, access));
    admitted.resolve();
    return new Promise(() => {});
  };
  const server = await listenHttp(AT, handle);
  const socket = connect(server.port, AT.host).on("error", () => {});
  socket.resume().write(REQUEST);
  await admitted.promise;
  access.token = "new";
  await eventually(() => socket.destroyed, Boolean, 10_000).finally(() => server.close(0));
  expect(socket.bytesRead).toBe(0);
}, 30_000);

test.skipIf(Bun.which("openssl") === null)(
  "a removed authority's connection ends, and one behind an intermediate stays (needs openssl)",
  async () => {
    await using folder = await emptyFolder();
    expect((await shell(CERTIFY, { folder: folder.path })).status).toBe(0);
    const text = (name: string): string => readFileSync(`${folder.path}/${name}`, "utf8");
    const pairOf = (name: string) => ({ cert: text(`${name}.crt`), key: text(`${name}.key`) });
    const pem = { ...pairOf("kept"), requestCert: true };
    trustClients({ authorities: [text("kept.crt"), text("gone.crt")], endsUntrusted: false });
    const entrance = { ...ACCEPT_ALL, certificate: () => ({ pem }) as never };
    const limits = { ...HTTP_LIMITS, headersMs: 60_000 };
    const server = await listenHttp(AT, () => textAnswer(200, "text/plain", ""), limits, entrance);
    const ask = (socket: TLSSocket): Promise<unknown[]> => {
      socket.write(REQUEST);
      return once(socket, "data");
    };
    const open = (name: string): TLSSocket =>
      connectTls({ ...AT, port: server.port, ...pairOf(name), rejectUnauthorized: false });
    const [staying, leaving] = [open("staying"), open("leaving").on("error", () => {})];
    await Promise.all([ask(staying), ask(leaving)]);
    trustClients({ authorities: [text("kept.crt")], endsUntrusted: true });
    await eventually(() => leaving.destroyed, Boolean, 10_000);
    expect(String(await ask(staying))).toStartWith("HTTP/1.1 200");
    staying.destroy();
    await server.close(0);
  },
  60_000,
);

test("an S3 write commits only while its key exists", () => {
  const bench = new Bench();
  const { accessKey } = bench.standalone("app", ["docs:w"]);
  const target = { path: "/", query: new Map(), bucket: "docs", key: "k" };
  const call = new S3Call(bench.editor, { isGone: () => false }, target);
  call.caller = { key: bench.keyring.find(bench.master.rows, accessKey) };
  expect(() => call.checkMayCommit()).not.toThrow();
  bench.master.run({ kind: "revoke-key", accessKey });
  expect(() => call.checkMayCommit()).toThrow(
    expect.objectContaining({ code: "InvalidAccessKeyId" }),
  );
});
