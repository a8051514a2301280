/** A MinIO of a test's own, on loopback. Needs `minio` on the PATH. */
import { join } from "node:path";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../cluster/eventually.ts";

export const [USER, PASSWORD] = ["campaign", "campaign-secret"];

export async function startMinio(folder: string, variables: Record<string, string> = {}) {
  const [port] = await findFreePorts(1);
  const endpoint = `http://127.0.0.1:${port}`;
  await using closers = new AsyncDisposableStack();
  closers.use(
    Bun.spawn(
      ["minio", "server", "--quiet", "--address", `127.0.0.1:${port}`, join(folder, "minio")],
      {
        env: {
          PATH: process.env["PATH"],
          HOME: folder,
          MINIO_ROOT_USER: USER,
          MINIO_ROOT_PASSWORD: PASSWORD,
          MINIO_KMS_SECRET_KEY: `test:${"A".repeat(43)}=`,
          MINIO_UPDATE: "off",
          MINIO_BROWSER: "off",
          ...variables,
        },
        stdout: "ignore",
      },
    ),
  );
  await eventually(
    () =>
      fetch(`${endpoint}/minio/health/cluster`).then(
        ({ ok }) => ok,
        () => false,
      ),
    (ok) => ok,
  );
  const env = {
    AWS_ENDPOINT_URL: endpoint,
    AWS_ACCESS_KEY_ID: USER,
    AWS_SECRET_ACCESS_KEY: PASSWORD,
  };
  return Object.assign(closers.move(), { endpoint, env });
}
