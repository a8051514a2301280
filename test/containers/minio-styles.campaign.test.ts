/** The image in the ways in which Compose and CI files run MinIO (docs/reference/server.md). */
import { afterAll, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test";
import { chownSync, readdirSync } from "node:fs";
import { $ } from "bun";
import { MinioService, PASSWORD, ROOT_USER, USER } from "./minio-service.ts";
import { buildImage, canRunContainers } from "./podman.ts";

const healthcheck = "curl -f http://localhost:9000/minio/health/live";
const PLAIN = { command: ["server", "/data"], environment: ROOT_USER };
const ALIAS = `mc alias set s http://minio:9000 ${USER} ${PASSWORD}`;
const PREFLIGHT = "curl -si -X OPTIONS -H Access-Control-Request-Method:PUT";

setDefaultTimeout(300_000);

describe.skipIf(!canRunContainers || !Bun.which("mc"))("(root, podman, runc, mc)", () => {
  let minio: MinioService;
  beforeAll(() => {
    minio = new MinioService();
    return minio.open();
  });
  afterAll(() => minio.close());

  const buckets = async (port = 9_000): Promise<string[]> =>
    (await minio.s3(`minio:${port}/`)).match(/(?<=<Name>)[^<]+/g) ?? [];

  test("a plain command serves a set-up container and web pages, on two ports only", async () => {
    await minio.up({ ...PLAIN, healthcheck });
    expect(await buckets()).toEqual([]);
    await minio.client(`${ALIAS}; mc ready s; mc mb s/files; mc version enable s/files
      mc anonymous set download s/files; echo hello | mc pipe s/files/note`);
    expect(await minio.client("curl -sf minio:9000/files/note")).toBe("hello\n");
    expect(await minio.client(`${PREFLIGHT} -H Origin:http://a.test minio:9000/files/x`)).toContain(
      "access-control-allow-origin: http://a.test",
    );
    expect(await minio.openPorts()).toEqual([9_000, 9_001]);
    await $`${minio.podman} exec minio curl -f ${"http://[::1]:9000/minio/health/live"}`.quiet();
    expect(await $`${minio.podman} exec minio cairn s3 bucket list`.text()).toContain("files");
    await $`${minio.podman} stop --time 60 minio`.quiet();
    expect(await minio.logs()).toContain("node stopped");
  });

  test("an entry point makes buckets with mkdir, and works again in the next container", async () => {
    const folders = "/data/chunks /data/files /data/log /data/store";
    const entrypoint = ["sh", "-ec", `mkdir -p ${folders}; minio server --quiet /data`];
    const service = { entrypoint, environment: ROOT_USER, volumes: ["made:/data"], healthcheck };
    await minio.up(service);
    await minio.s3("-X PUT -d kept minio:9000/chunks/note");
    await minio.up(service);
    expect(await buckets()).toEqual(["chunks", "files", "log", "store"]);
    expect(await minio.s3("minio:9000/chunks/note")).toBe("kept");
    expect(await minio.logs()).not.toMatch(/node started|folder/);
  });

  test("a script may call MinIO's entry point, check with /dev/tcp, and be stopped", async () => {
    await minio.up({
      entrypoint: [
        "sh",
        "-c",
        "mkdir /data/files && /usr/bin/docker-entrypoint.sh minio server /data",
      ],
      environment: ROOT_USER,
      healthcheck: `: > /dev/tcp/127.0.0.1/9000 && ${healthcheck}`,
    });
    await $`${minio.podman} stop --time 60 minio`.quiet();
    expect(await minio.logs()).toContain("node stopped");
  });

  test("root's bind mount works with the line that the error names, and the older variables", async () => {
    const service = {
      command: ["minio", "server", "/objects"],
      environment: { MINIO_ACCESS_KEY: USER, MINIO_SECRET_KEY: PASSWORD, MINIO_BROWSER: "off" },
      volumes: [`${minio.directory("roots")}:/objects`],
    };
    await expect(minio.up(service)).rejects.toThrow('add `user: "0"`');
    await minio.up({ ...service, user: "0" });
    expect([await buckets(), await minio.openPorts()]).toEqual([[], [9_000]]);
  });

  test("a developer's own user runs it in the background of a script", async () => {
    const own = minio.directory("own");
    chownSync(own, 1_234, 1_234);
    const entrypoint = [
      "sh",
      "-c",
      `minio server /data & until ${healthcheck}; do sleep 1; done; wait`,
    ];
    await minio.up({ entrypoint, environment: ROOT_USER, user: "1234", volumes: [`${own}:/data`] });
    expect(await buckets()).toEqual([]);
  });

  test("other addresses, a domain, a region and chosen origins take effect", async () => {
    await minio.up({
      command: ["server", "--address", ":4400", "/export", "--console-address", ":4500"],
      environment: {
        ...ROOT_USER,
        MINIO_DOMAIN: "minio",
        MINIO_SITE_REGION: "north-2",
        MINIO_API_CORS_ALLOW_ORIGIN: "http://*.a.test",
      },
      volumes: ["export:/export"],
    });
    await minio.s3("-X PUT files.minio:4400/");
    expect([await buckets(4_400), await minio.openPorts()]).toEqual([["files"], [4_400, 4_500]]);
    expect(await minio.s3("minio:4400/files?location=")).toContain(">north-2<");
    const from = (host: string) =>
      minio.client(`${PREFLIGHT} -H Origin:http://${host} minio:4400/files`);
    expect(await from("www.a.test")).toStartWith("HTTP/1.1 200");
    expect(await from("b.test")).toStartWith("HTTP/1.1 403");
  });

  test.each(["one:/data", "two:/bitnami/minio/data"])(
    "a service without a command keeps its data in %s",
    async (volume) => {
      const environment = { ...ROOT_USER, MINIO_DEFAULT_BUCKETS: "files,site:download" };
      await minio.up({ environment, volumes: [volume] });
      await minio.s3("-X PUT -d page minio:9000/site/index");
      await minio.up({ environment, volumes: [volume] });
      expect(await buckets()).toEqual(["files", "site"]);
      expect(await minio.client("curl -sf minio:9000/site/index")).toBe("page");
    },
  );

  test("a new password or user ends the old one, and the first user can return", async () => {
    const keys = ["ann:first-secret", "ann:second-secret", "bob:second-secret"];
    for (const key of [...keys, keys[0]!]) {
      const [user, password] = key.split(":");
      await minio.up({
        ...PLAIN,
        environment: { MINIO_ROOT_USER: user!, MINIO_ROOT_PASSWORD_FILE: "word" },
        volumes: ["keys:/data", `${minio.write("word", `${password}\n`)}:/run/secrets/word`],
      });
      await minio.s3("-X PUT minio:9000/files", key);
      for (const other of keys.filter((each) => each !== key))
        await expect(minio.s3("minio:9000/", other)).rejects.toThrow("403");
    }
  });

  test("MinIO's data, a mounted certificate and a missing password end the container", async () => {
    minio.directory("old/.minio.sys");
    const old = minio.directory("old");
    await expect(minio.up({ ...PLAIN, user: "0", volumes: [`${old}:/data`] })).rejects.toThrow(
      "holds MinIO's data",
    );
    expect(readdirSync(old)).toEqual([".minio.sys"]);
    const volumes = [`${minio.directory("certs")}:/root/.minio/certs`];
    minio.write("certs/public.crt", "");
    await expect(minio.up({ ...PLAIN, volumes })).rejects.toThrow("public.crt asks for TLS");
    await $`chmod 700 ${minio.folder}/certs`;
    await expect(minio.up({ ...PLAIN, volumes })).rejects.toThrow("certs cannot be read");
    await expect(minio.up({ environment: { MINIO_ROOT_USER: USER } })).rejects.toThrow(
      "MINIO_ROOT_PASSWORD is not set",
    );
  });

  test("Cairn's own variables move every port, and then MinIO's are not read", async () => {
    const environment = { ...ROOT_USER, CAIRN_SINGLE: "1", CAIRN_S3_PORT: "9000" };
    const volumes = ["ports:/data"];
    await minio.up({ environment, volumes });
    expect(await minio.openPorts()).toEqual([7_101, 7_102, 7_103, 7_106, 7_107, 9_000]);
    await expect(buckets()).rejects.toThrow("InvalidAccessKeyId");
    const names = ["PEER", "ADMIN", "LOG", "NBD", "ETCD", "CONSOLE"];
    const moved = Object.fromEntries(names.map((name, at) => [`CAIRN_${name}_PORT`, `8${at}00`]));
    await minio.up({ environment: { ...environment, ...moved }, volumes });
    expect(await minio.openPorts()).toEqual([8_000, 8_100, 8_200, 8_400, 8_500, 9_000]);
    await $`${minio.podman} exec minio cairn log add --wait signed /etc/hosts`.quiet();
  });

  const mc = (...words: string[]) => $`${minio.podman} exec minio mc ${words}`.quiet().nothrow();

  test("without mc, the image answers its health check, and says how to get the rest", async () => {
    const environment = { ...ROOT_USER, MINIO_ADDRESS: ":4400" };
    await minio.up({ ...PLAIN, environment, healthcheck: "mc ready local" });
    expect(await buckets(4_400)).toEqual([]);
    for (const line of ["mb local/files", "ready other"]) {
      const { exitCode, stderr } = await mc(...line.split(" "));
      expect([exitCode, `${stderr}`]).toEqual([127, expect.stringContaining("--build-arg MC=mc")]);
    }
  });

  // This test replaces the image, so it comes last.
  test("a supplied mc has the alias `local`, also with Docker's secrets, until a script changes it", async () => {
    await buildImage(minio.folder, Bun.which("mc")!);
    const password = "odd:pass@word/$1";
    const secrets = Object.entries({ access_key: USER, secret_key: password }).map(
      ([name, value]) => `${minio.write(name, `${value}\n`)}:/run/secrets/${name}`,
    );
    for (const service of [
      { environment: { ...ROOT_USER, MINIO_ROOT_PASSWORD: password } },
      { environment: {}, volumes: secrets },
    ]) {
      await minio.up({ ...PLAIN, ...service, healthcheck: "mc ready local" });
      expect((await mc("mb", "local/files")).exitCode).toBe(0);
      expect(await minio.s3("minio:9000/", `'${USER}:${password}'`)).toContain("<Name>files<");
    }
    await mc("alias", "set", "local", "http://localhost:9000", "ann", "wrong-secret", "--api=s3v4");
    expect(`${(await mc("ls", "local")).stderr}`).toMatch(/access key/i);
  });
});
