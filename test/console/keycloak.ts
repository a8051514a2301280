/** A Keycloak of a test's own, on loopback and in memory. Needs the `kc.sh` that `.ci/run campaign` installs. */
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../cluster/eventually.ts";

export const KEYCLOAK: string | null = Bun.which("kc.sh");
const ADMIN = { username: "admin", password: "the-password-of-the-admin" };
const START_MS = 600_000;

export async function startKeycloak() {
  const [port] = await findFreePorts(1);
  const url = `http://127.0.0.1:${port}`;
  const options = `--optimized --cache=local --http-enabled=true --http-host=127.0.0.1 --http-port=${port} --hostname=${url}`;
  const child = Bun.spawn([KEYCLOAK!, "start", ...options.split(" "), "--log-level=warn"], {
    env: {
      PATH: process.env["PATH"],
      KC_BOOTSTRAP_ADMIN_USERNAME: ADMIN.username,
      KC_BOOTSTRAP_ADMIN_PASSWORD: ADMIN.password,
      // A short run costs less without the optimizing compiler.
      JAVA_OPTS_APPEND: "-XX:TieredStopAtLevel=1",
    },
    stdout: "inherit",
  });
  await using closers = new AsyncDisposableStack();
  closers.use(child);
  const askForToken = (): Promise<Response> =>
    fetch(`${url}/realms/master/protocol/openid-connect/token`, {
      method: "POST",
      body: new URLSearchParams({ grant_type: "password", client_id: "admin-cli", ...ADMIN }),
    });
  await eventually(
    () => askForToken().catch(() => null),
    (answer) => answer?.ok === true || child.exitCode !== null,
    START_MS,
  );

  /** Calls the admin API, at a path below `/admin/realms`. */
  async function admin(method: string, path: string, body?: object) {
    const { access_token } = await (await askForToken()).json();
    const headers = { authorization: `Bearer ${access_token}`, "content-type": "application/json" };
    const init = { method, headers, body: JSON.stringify(body) };
    const answer = await fetch(`${url}/admin/realms${path}`, init);
    const text = await answer.text();
    if (!answer.ok) throw new Error(`Keycloak answers ${method} ${path} with ${text}`);
    return JSON.parse(text || "null");
  }
  return Object.assign(closers.move(), { url, admin });
}
