/** Three real nodes are copied to a MinIO and to a second Cairn, while nodes, copies and targets are killed. */
import { expect, test } from "bun:test";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { PASSWORD, startMinio, USER } from "../../interop/minio.ts";
import { randomBytes, sdkAt } from "../cluster.ts";
import { clientOf, MIB, putInParts, startS3 } from "../import/stores.ts";

const Bucket = "docs";
const lacksTools = ["minio", "rclone"].some((tool) => !Bun.which(tool));

test.skipIf(lacksTools)(
  "rclone finds both watched copies equal after kills",
  async () => {
    await using live = await new Cluster().open(["--nodes", "3"]);
    await using second = await new Cluster().open(["--nodes", "1"]);
    for (const cluster of [live, second]) {
      await cluster.stopUp();
      await cluster.startAll();
    }
    await using minio = await startMinio(live.bench.folder);
    const storeOf = (cluster: Cluster) => ({ url: cluster.ready.nodes[0].s3, ...cluster.ready.s3 });
    const targets = [
      { url: minio.endpoint, accessKey: USER, secretKey: PASSWORD },
      storeOf(second),
    ];
    for (const { url, accessKey, secretKey } of [storeOf(live), ...targets])
      await clientOf(url, accessKey, secretKey).createBucket({ Bucket });
    const start = ({ url, accessKey, secretKey }) => {
      const env = { AWS_ACCESS_KEY_ID: accessKey, AWS_SECRET_ACCESS_KEY: secretKey };
      const line = ["sync", `s3://${Bucket}`, `${url}/${Bucket}`, "--watch", "--delete", "--quiet"];
      return startS3(live.bench, env, ...line).child;
    };
    const clients = live.ids.map((_, at) => sdkAt(live, at));
    let serial = 0;
    const write = (): Promise<unknown> => {
      const [client, Key] = [clients[++serial % 3], `folder ${serial % 7}/é+${serial % 61}`];
      if (serial % 5 === 0) return client.deleteObject({ Bucket, Key });
      if (serial % 199 === 0) return putInParts(client, { Bucket, Key }, [5 * MIB, serial]);
      return client.putObject({ Bucket, Key, Body: randomBytes((serial * 997) % 40_000) });
    };
    const burst = () =>
      Promise.all(
        Array.from({ length: 4 }, async () => {
          for (let at = 0; at < 40; at++) await write().catch(() => null);
        }),
      );
    const subscribers = async () =>
      (await (await fetch(`${live.admin("a")}/s3/status`)).json()).subscribers ?? [];

    await burst();
    const copies = targets.map(start);
    using stack = new DisposableStack();
    stack.defer(() => copies.map((each) => each.kill("SIGKILL")));
    await eventually(subscribers, (all) => all.length === 2);
    for (const id of live.ids) {
      await Promise.all([burst(), live.kill(id)]);
      // The copies must find another gateway, and catch up while this node is down.
      const other = live.ids.find((each) => each !== id);
      await eventually(
        async () => (await (await fetch(`${live.admin(other)}/s3/status`)).json()).subscribers,
        (all) => all?.every(({ backlog }) => backlog === 0),
      );
      await live.startAll();
    }
    await second.kill("a");
    await burst();
    await eventually(subscribers, (all) => all.some(({ failure }) => failure !== null));
    await second.startAll();
    expect(copies.map(({ exitCode }) => exitCode)).toEqual([null, null]);
    for (const [at, target] of targets.entries()) {
      const writing = burst();
      await write();
      copies[at].kill("SIGKILL");
      await writing;
      copies[at] = start(target);
    }
    await burst();
    await eventually(
      subscribers,
      (all) => all.length === 2 && all.every(({ backlog }) => backlog === 0),
    );

    const remoteOf = ({ url, accessKey, secretKey }) =>
      `:s3,provider=Other,endpoint="${url}",access_key_id="${accessKey}",secret_access_key="${secretKey}":${Bucket}`;
    for (const target of targets) {
      const line = ["rclone", "check", "--download", remoteOf(storeOf(live)), remoteOf(target)];
      const env = {
        PATH: process.env["PATH"],
        HOME: live.bench.folder,
        AWS_EC2_METADATA_DISABLED: "true",
      };
      const check = Bun.spawn(line, { env, stderr: "pipe" });
      const report = await check.stderr.text();
      expect(await check.exited, report).toBe(0);
      expect(Number(/(\d+) matching files/.exec(report)?.[1])).toBeGreaterThan(200);
    }
  },
  600_000,
);
