/** One node that `cairn server` runs on loopback, with MinIO's variables. */

import { eventually } from "../../cluster/eventually.ts";
import { SettingsCluster } from "../../cluster/from-settings.ts";
import { PASSWORD, USER } from "../../interop/minio.ts";

export const ROOT = { accessKey: USER, secretKey: PASSWORD };

export async function startCairnServer(variables: Record<string, string>) {
  await using closers = new AsyncDisposableStack();
  const live = closers.use(new SettingsCluster());
  await live.reserve(["a"]);
  const ports = ["PEER", "ADMIN", "LOG", "NBD", "S3", "ETCD"].map(
    (name, at) => `CAIRN_${name}_PORT=${live.port("a", at)}`,
  );
  const settings = Object.entries({
    ...{ MINIO_ROOT_USER: USER, MINIO_ROOT_PASSWORD: PASSWORD, MINIO_VOLUMES: live.path("a") },
    ...{ CAIRN_LISTEN: "127.0.0.1", MINIO_BROWSER: "off", ...variables },
  }).map((pair) => pair.join("="));
  live.spawn("a", ["env", ...ports, ...settings, ...live.bench.program, "--quiet", "server"]);
  closers.defer(async () => void (await live.signal("a", "SIGTERM")));
  const endpoint = `http://127.0.0.1:${live.port("a", 4)}`;
  await eventually(
    () => fetch(`${endpoint}/minio/health/ready`).catch(() => null),
    (answer) => answer?.status === 200,
    60_000,
  );
  return Object.assign(closers.move(), { endpoint, folder: live.bench.folder });
}
