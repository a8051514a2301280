/**
 * A node behind a real nginx, with the configuration of docs/reference/installing.md#proxies.
 */

import { expect, test } from "bun:test";
import { resolve } from "node:path";
import { MANUAL_ROOT } from "../../scripts/docs/pages.ts";
import { S3Client } from "../../src/engine/client/s3.ts";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { UpBench } from "../node/up-bench.ts";
import { startNginx } from "./nginx.ts";

test.skipIf(!Bun.which("nginx") || !Bun.which("curl"))(
  "streams, large values and S3 pass through nginx (needs nginx and curl)",
  async () => {
    await using bench = await UpBench.open();
    const [websitePort] = await findFreePorts(1);
    const { ready } = await bench.up("--nodes", "1", "--no-merge", `--website-port=${websitePort}`);
    const node = ready.nodes[0]!;
    await using nginx = await startNginx(bench.folder, node, websitePort);
    const [proxy, s3] = [`http://${nginx.admin}`, nginx.s3];

    // A stream never ends, so a line that nginx holds back does not come at all.
    const firstPiece = async (path: string): Promise<string> => {
      const reader = (await fetch(`${proxy}${path}`)).body!.getReader();
      const { value } = await reader.read();
      await reader.cancel();
      return new TextDecoder().decode(value);
    };
    const put = await bench.run("kv", "put", "w/1", "one", "--cluster", proxy);
    const watch = bench.spawn("kv", "watch", "w/", "--from", put.stdout.trim(), "--cluster", proxy);
    await bench.run("kv", "put", "w/2", "two", "--cluster", proxy);
    const { value } = await watch.stdout.getReader().read();
    expect(new TextDecoder().decode(value)).toContain("w/2");
    expect(await firstPiece("/sync/trace")).toStartWith("{");
    expect(await bench.run("debug", "store", "diff", proxy, node.admin)).toMatchObject({
      status: 0,
    });

    const largest = Buffer.alloc(1_024 * 1_024, "v");
    await fetch(`${proxy}/kv/large`, { method: "PUT", body: largest });
    expect(largest.equals(await (await fetch(`${proxy}/kv/large`)).bytes())).toBe(true);

    await bench.run("s3", "bucket", "create", "docs");
    const { accessKey: accessKeyId, secretKey: secretAccessKey } = ready.s3;
    const client = new Bun.S3Client({
      endpoint: `http://${s3}`,
      bucket: "docs",
      accessKeyId,
      secretAccessKey,
    });
    const object = Buffer.concat([largest, largest, largest]);
    await client.write("a b//c+d", object);
    expect(object.equals(await client.file("a b//c+d").bytes())).toBe(true);

    // Commands take this way if they cannot reach the S3 port.
    const relayed = new S3Client(
      { ...ready.s3, region: "us-east-1", url: `${proxy}/via/a/s3` },
      30_000,
    );
    // The release check uses the manual of 0.5.0, whose block limits a body on this port to 1 MiB.
    const body =
      resolve(MANUAL_ROOT) === resolve(import.meta.dir, "../..")
        ? object
        : object.subarray(0, 100_000);
    await relayed.send({ method: "PUT", path: "docs/re layed//+", body });
    expect(body.equals(await client.file("re layed//+").bytes())).toBe(true);

    const sign = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", `${accessKeyId}:${secretAccessKey}`];
    const headers = ["x-amz-content-sha256: UNSIGNED-PAYLOAD", "x-amz-meta-my_name.x: kept"];
    const words = [...sign, ...headers.flatMap((each) => ["-H", each]), "--noproxy", "*"];
    await Bun.$`curl -fsS -X PUT -d x ${words} ${`http://${s3}/docs/named`}`;
    const stored = await fetch(client.presign("named"));
    expect(stored.headers.get("x-amz-meta-my_name.x")).toBe("kept");

    // The manual of 0.10.0, which the release check uses, has no block for the other two ports.
    if (body !== object) return;
    expect(await (await fetch(`http://${nginx.console}/about`)).json()).toHaveProperty("vkey");
    await client.write("index.html", "for the office");
    await bench.run("s3", "bucket", "website", "docs", "--index", "index.html");
    const Condition = { IpAddress: { "aws:SourceIp": ["127.0.0.1", "127.0.0.2"] } };
    const office = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Condition };
    const policy = `${bench.folder}/policy.json`;
    await Bun.write(
      policy,
      JSON.stringify({ Statement: [{ ...office, Resource: "arn:aws:s3:::docs/*" }] }),
    );
    await bench.run("s3", "bucket", "policy", "docs", policy, "--yes");
    const visit = (from: string): Promise<string> =>
      Bun.$`curl -sS --noproxy '*' --interface ${from} -H 'Host: docs.localhost' -H 'X-Forwarded-For: 127.0.0.2' ${`http://${nginx.website}/`}`.text();
    expect(await visit("127.0.0.2")).toBe("for the office");
    expect(await visit("127.0.0.3")).toContain("403");
  },
  60_000,
);
