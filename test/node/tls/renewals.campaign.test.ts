/** Clients that check certificates see no error while the certificates last only seconds. */
import { expect, test } from "bun:test";
import { X509Certificate } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../../cluster/eventually.ts";
import { SECRET } from "../../cluster/from-settings.ts";
import { TlsCluster } from "./cluster.ts";

test("renewals, a replaced node, new secrets and a long stop fail no request", async () => {
  await using live = await new TlsCluster().reserve([..."abc"]);
  const config = join(live.bench.folder, "short.toml");
  writeFileSync(config, '[tls]\nlifetimeMs = "15s"\n');
  for (const name of "abc") live.secure(name, { config });
  await live.formed([..."abc"]);
  await live.logIn();
  const ca = await live.ok("tls", "ca");
  await live.ok("kv", "put", "motd", "hello");
  const leafOf = (name) => new X509Certificate(readFileSync(live.path(name, "tls-auto/node.pem")));

  const [errors, serials, done] = [[], new Set(), new AbortController()];
  let count = 0;
  const repeat = async (work) => {
    for (; !done.signal.aborted; count++) await work().catch((error) => errors.push(String(error)));
  };
  // Node c is stopped twice, so only the login, which goes to any node, may meet it.
  const ports = [..."ab"].flatMap((name) => [1, 2, 4, 5].map((offset) => live.port(name, offset)));
  const clients = [
    repeat(() => live.ok("kv", "get", "motd", "--cluster", "prod")),
    repeat(async () => {
      for (const port of ports)
        await fetch(`https://127.0.0.1:${port}/.well-known/cairn`, {
          method: "HEAD",
          tls: { ca },
          keepalive: false,
        });
      serials.add(leafOf("a").serialNumber);
    }),
  ];

  await live.loseDisk("c");
  live.secure("c", { config });
  await live.passes("/readyz", "c");
  await live.ok("secret", "rotate", "--yes");
  const token = "the-next-secret-of-this-test-0123";
  writeFileSync(live.secretFile, `${token}\n${SECRET}\n`);
  await eventually(
    () => live.probe("a", "/status", token),
    ({ status }) => status === 200,
  );
  await live.signal("c", "SIGTERM");
  const { validToDate } = leafOf("c");
  await eventually(Date.now, (nowMs) => nowMs > validToDate.getTime(), 60_000);
  live.secure("c", { config });
  await live.passes("/readyz", "c");
  expect(await live.trustedBy(ca)).toBe("abc");
  await eventually(
    () => serials.size,
    (size) => size > 3,
    60_000,
  );
  done.abort();
  await Promise.all(clients);
  expect(errors).toEqual([]);
  console.log(`note: ${count} rounds of requests through ${serials.size} certificates of one node`);
}, 300_000);
