/** `cairn s3 import` from a real SeaweedFS, which has its own order of listings and its own conditions. */
import { test } from "bun:test";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { findFreePorts } from "../../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../../cluster/eventually.ts";
import { UpBench } from "../../node/up-bench.ts";
import { clientOf } from "./stores.ts";
import { expectUntidyImport } from "./untidy.ts";

const [accessKey, secretKey] = ["operator", "operator-secret"];
const PORT_FLAGS = ["s3", "master", "volume", "filer"].flatMap((part) => [
  `-${part}.port`,
  `-${part}.port.grpc`,
]);

async function startSeaweed(folder: string) {
  const ports = await findFreePorts(PORT_FLAGS.length);
  const [dir, config] = [join(folder, "weed"), join(folder, "weed.json")];
  await mkdir(dir);
  const identity = {
    name: "operator",
    credentials: [{ accessKey, secretKey }],
    actions: ["Admin"],
  };
  await Bun.write(config, JSON.stringify({ identities: [identity] }));
  const words = [
    ...["server", `-dir=${dir}`, "-ip=127.0.0.1", "-master.telemetry=false"],
    ...["-s3", `-s3.config=${config}`, "-s3.port.iceberg=0"],
    ...[`-s3.localSocket=${dir}/s3.sock`, `-filer.localSocket=${dir}/filer.sock`],
    ...["-volume.max=100", "-master.volumeSizeLimitMB=64", "-volume.minFreeSpace=0"],
    ...PORT_FLAGS.map((flag, at) => `${flag}=${ports[at]}`),
  ];
  await using closers = new AsyncDisposableStack();
  const child = Bun.spawn(["weed", ...words], { cwd: dir, stdout: "ignore", stderr: "ignore" });
  closers.defer(async () => {
    child.kill("SIGKILL");
    await child.exited;
  });
  const endpoint = `http://127.0.0.1:${ports[0]}`;
  await eventually(
    () =>
      clientOf(endpoint, accessKey, secretKey)
        .listBuckets()
        .catch(() => null),
    (answer) => answer !== null,
  );
  return Object.assign(closers.move(), { endpoint });
}

test.skipIf(!Bun.which("weed"))(
  "a SeaweedFS with untidy data is imported without a difference (needs weed)",
  async () => {
    await using bench = await UpBench.open();
    await using weed = await startSeaweed(bench.folder);
    const env = { AWS_ACCESS_KEY_ID: accessKey, AWS_SECRET_ACCESS_KEY: secretKey };
    await expectUntidyImport(bench, { endpoint: weed.endpoint, env, hasVersions: true });
  },
  300_000,
);
