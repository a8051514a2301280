/** The chart's script that keeps the CSI driver's Secret, with a real node and an API server that the test plays. */
import { expect, test } from "bun:test";
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { $ } from "bun";
import { CHART } from "../../scripts/containers/write-manifest.ts";
import { authorityBundleOf, issueNodeCertificate } from "../../src/engine/node/tls/x509.ts";
import { authoritySeedOf, validityAt } from "../../src/engine/operations/authority.ts";
import { BINARY } from "../cli/run-cairn.ts";
import { TlsCluster } from "../node/tls/cluster.ts";

/** Serves one Secret, and writes the files of a service account that may use it into `folder`. */
function serveSecret(folder: string, data: Record<string, string>): Bun.Server<undefined> {
  const seeds = [authoritySeedOf(new Uint8Array(32).fill(7))] as const;
  const holder = { name: "api", names: ["127.0.0.1"] };
  const pem = issueNodeCertificate(seeds, holder, validityAt(Date.now(), 3_600_000));
  const files = { "ca.crt": authorityBundleOf(seeds), token: "pod-token", namespace: "shop" };
  mkdirSync(folder);
  for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
  async function fetch(request: Request): Promise<Response> {
    const isOwn = new URL(request.url).pathname === "/api/v1/namespaces/shop/secrets/cairn-csi";
    if (!isOwn || request.headers.get("authorization") !== "Bearer pod-token")
      return new Response(null, { status: 403 });
    if (request.method === "PATCH")
      Object.assign(data, ((await request.json()) as { data: object }).data);
    return Response.json({ kind: "Secret", data });
  }
  return Bun.serve({ hostname: "127.0.0.1", port: 0, tls: { cert: pem, key: pem }, fetch });
}

test.skipIf(Bun.which("curl") === null)(
  "the Secret gets a token for volumes and the authority, and only a refusal replaces the token (curl)",
  async () => {
    await using live = await new TlsCluster().reserve(["a"]);
    live.secure("a", {}, "a");
    await live.formed(["a"]);
    await live.logIn();
    const data: Record<string, string> = {};
    using api = serveSecret(live.path("account"), data);
    const stored = (key: string): string => atob(data[key] ?? "").trim();
    const env = {
      PATH: `${dirname(BINARY)}:${process.env["PATH"]}`,
      HOME: live.path("account"),
      KUBERNETES_SERVICE_HOST: "127.0.0.1",
      KUBERNETES_SERVICE_PORT: String(api.port),
      NAME: "cairn-csi",
      ACCOUNT: live.path("account"),
      ADMIN_TOKEN_FILE: live.secretFile,
      HAS_OWN_AUTHORITY: "true",
      CAIRN_CLUSTER: `127.0.0.1:${live.port("a", 1)}`,
    };
    const run = (more: object = {}): $.ShellPromise =>
      $`sh ${CHART}/files/csi-access.sh`.env({ ...env, ...more }).quiet();
    const isAdmitted = async (token: string): Promise<boolean> =>
      (await live.probe("a", "/volumes", token, stored("ca-cert.pem"))).status === 200;

    expect(await run().text()).not.toContain(stored("token"));
    const first = stored("token");
    expect(await isAdmitted(first)).toBe(true);
    expect(JSON.parse(await live.ok("token", "list", "--json"))).toMatchObject({
      name: "cairn-csi",
      grants: ["volume:pvc-*:rw"],
    });
    expect(await run().text()).toBe("");

    await live.ok("tls", "rotate");
    await run();
    expect(stored("ca-cert.pem")).toBe((await live.ok("tls", "ca")).trim());
    // The cluster is away for the token's check, and back for whatever would follow.
    mkdirSync(live.path("outage"));
    const away = `echo '{"error":{"code":"UNAVAILABLE"}}' && exit 1`;
    const wrapper = `#!/bin/sh\n[ "$1" != volume ] || { ${away}; }\nexec '${BINARY}' "$@"`;
    writeFileSync(live.path("outage/cairn"), wrapper, { mode: 0o755 });
    const outage = { PATH: `${live.path("outage")}:${env.PATH}` };
    expect((await run(outage).nothrow()).exitCode).toBe(1);
    expect(stored("token")).toBe(first);

    await live.ok("token", "delete", "cairn-csi");
    await run();
    const second = stored("token");
    expect([await isAdmitted(first), await isAdmitted(second)]).toEqual([false, true]);
    delete data["token"];
    await run();
    expect([await isAdmitted(second), await isAdmitted(stored("token"))]).toEqual([false, true]);
  },
  240_000,
);
