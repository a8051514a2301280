/** What `cairn server` makes of MinIO's settings, and the variables for ports, without a process. */

import { expect, test } from "bun:test";
import { mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { webhooksFromVariables } from "../../src/engine/config/webhook-config.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { translateMinio } from "../../src/engine/node/join/minio-settings.ts";
import { corsHeaders, OPEN_CORS } from "../../src/engine/s3/api/buckets/cors.ts";
import { startedWith, type Variables } from "./started-with.ts";
import { UpBench } from "./up-bench.ts";

const ROOT = { MINIO_ROOT_USER: "ann", MINIO_ROOT_PASSWORD: "new-password" };
const OLDER = { MINIO_ACCESS_KEY: "bob", MINIO_SECRET_KEY: "old-password" };
const ABSENT = join(import.meta.dir, "absent");

const translated = (variables: Variables, options = {}, drives = [ABSENT]) =>
  translateMinio(drives, { "certs-dir": ABSENT, ...options } as never, { ...ROOT, ...variables });

test("MinIO's variables name webhooks, and a bad one is refused without its value", async () => {
  const named = (values: Variables): Variables =>
    Object.fromEntries(
      Object.entries(values).map(([name, value]) => [`MINIO_NOTIFY_WEBHOOK_${name}`, value]),
    );
  const endpoint = "http://app:80/in?code=1";
  const variables = named({
    ENABLE: "on",
    ENDPOINT: endpoint,
    AUTH_TOKEN: "Basic eA==",
    ENABLE_OLD: "off",
  });
  expect(webhooksFromVariables(variables)).toEqual([
    { name: "_", endpoint, authToken: "Basic eA==", batchCount: 1 },
  ]);
  expect((await translated(variables)).warnings).toEqual([]);
  for (const ENDPOINT_A of [undefined, "file:///secret", "http://me:secret@app/"])
    await expect(translated(named({ ENABLE_A: "on", ENDPOINT_A }))).rejects.toThrow(
      /^MINIO_NOTIFY_WEBHOOK_ENDPOINT_A is not valid: expected an http.* without credentials$/,
    );
});

test("only S3 and the console listen beyond loopback, and an option wins over its variable", async () => {
  const line = async (variables: Variables, options = {}) =>
    (await translated(variables, options)).words.join(" ").replace(/\[::\]|0\.0\.0\.0/g, "*");
  expect(await line({})).toContain("--listen=127.0.0.1 --s3-port=*:9000 --console-port=*:9001");
  expect(await line({ MINIO_ADDRESS: ":1" }, { address: "localhost:80" })).toContain(
    "--s3-port=localhost:80 --console-port=localhost:81",
  );
  expect(await line({ MINIO_API_PORT_NUMBER: "5", MINIO_CONSOLE_ADDRESS: ":7" })).toContain(
    "--s3-port=*:5 --console-port=*:7",
  );
  expect(await line({ MINIO_DOMAIN: "S3.test" }, { quiet: true })).toEndWith(
    "--s3-domain=s3.test --website-port= --log-level=warn",
  );
});

test("the root user comes from a file, the newer names or the older ones, and never from a mix", async () => {
  await using bench = await UpBench.open();
  const file = join(bench.folder, "password");
  writeFileSync(file, " from-a-file\n");
  const key = async (variables: Variables) =>
    Object.values((await translated({ ...OLDER, ...variables })).presets.key!).join();
  expect(await key({})).toBe("ann,new-password");
  expect(await key({ MINIO_ROOT_PASSWORD_FILE: file })).toBe("ann,from-a-file");
  expect(await key({ MINIO_ROOT_USER: "", MINIO_ROOT_PASSWORD: "" })).toBe("bob,old-password");
  await expect(key({ MINIO_ROOT_PASSWORD: "" })).rejects.toThrow("MINIO_ROOT_PASSWORD is not set");
  await expect(key({ MINIO_ROOT_PASSWORD_FILE: ABSENT })).rejects.toThrow(ABSENT);
});

test("a variable that asks for protection, or has a wrong value, is refused by name", async () => {
  for (const [name, value] of Object.entries({
    MINIO_KMS_KES_ENDPOINT: "https://kes.test:7373",
    MINIO_KMS_AUTO_ENCRYPTION: "on",
    MINIO_IDENTITY_LDAP_SERVER_ADDR: "ldap.test:636",
    MINIO_POLICY_PLUGIN_URL: "http://policy.test",
    MINIO_AUDIT_KAFKA_ENABLE_ONE: "on",
    MINIO_AUDIT_WEBHOOK_CLIENT_CERT: "client.crt",
    MINIO_AUDIT_WEBHOOK_ENABLE_ONE: "perhaps",
    MINIO_API_ROOT_ACCESS: "off",
    MINIO_WORM: "on",
    MINIO_SCHEME: "https",
    MINIO_STORAGE_CLASS_STANDARD: "EC:2",
    MINIO_VOLUMES: "/disk{1...4}",
    MINIO_CONFIG_ENV_FILE: "/etc/minio.env",
    MINIO_ROOT_PASSWORD: "short",
    MINIO_BROWSER: "perhaps",
    MINIO_DOMAIN: "a.test,b.test",
    MINIO_REGION: "<north>",
    MINIO_ADDRESS: ":70000",
    MINIO_API_CORS_ALLOW_ORIGIN: "http://*.a.*.test",
    MINIO_DEFAULT_BUCKETS: "site:open",
  }))
    await expect(translated({ [name]: value })).rejects.toThrow(name);
});

test("other variables share one warning, which has no values", async () => {
  const others = { MINIO_PASSWORD: "hidden", MINIO_KMS_AUTO_ENCRYPTION: "off", MINIO_WORM: "" };
  expect(
    await translated({ ...others, MINIO_BROWSER: "OFF", MINIO_REGION_NAME: "r1" }),
  ).toMatchObject({
    warnings: ["these variables have no effect: MINIO_KMS_AUTO_ENCRYPTION,MINIO_PASSWORD"],
    hasNoConsole: true,
    mode: { region: "r1", origins: ["*"] },
  });
});

test("default buckets are never more open than their policy", async () => {
  const { presets, warnings } = await translated({
    MINIO_DEFAULT_BUCKETS: "one;two:download, box:upload,one",
  });
  expect(presets.buckets.map(({ name, traits }) => `${name}:${traits}`)).toEqual([
    "one:",
    "two:public",
    "box:",
  ]);
  expect(warnings).toEqual(["anonymous writes to box need `mc anonymous set upload`"]);
});

test("several drives, MinIO's data and a certificate are refused", async () => {
  await using bench = await UpBench.open();
  for (const drives of [["/a", "/b"], ["/disk{1...4}"], ["http://a.test/disk"], [""]])
    await expect(translated({}, {}, drives)).rejects.toThrow("expected one drive");
  mkdirSync(join(bench.data, ".minio.sys"), { recursive: true });
  await expect(translated({}, {}, [bench.data])).rejects.toThrow("docs/s3-from-minio.md");
  expect(readdirSync(bench.data)).toEqual([".minio.sys"]);
  const certs = { "certs-dir": bench.folder };
  await translated({}, certs);
  writeFileSync(join(bench.folder, "public.crt"), "");
  await expect(translated({}, certs)).rejects.toThrow("public.crt asks for TLS");
  await translated({ CAIRN_TLS_CERT: "public.crt" }, certs);
});

test("empty folders are buckets, unless they are the node's own", async () => {
  await using bench = await UpBench.open();
  const folders = async () => (await translated({}, {}, [bench.data])).presets.server?.folders;
  for (const name of ["files", "chunks", "lost+found", "full/inner"])
    mkdirSync(join(bench.data, name), { recursive: true });
  writeFileSync(join(bench.data, "files/.gitkeep"), "");
  expect(await folders()).toEqual(["chunks", "files"]);
  const warnings = async () => (await translated({}, {}, [bench.data])).warnings;
  expect(await warnings()).toEqual([expect.stringMatching(/not empty.*: full$/)]);
  writeFileSync(join(bench.data, "config.toml"), "");
  expect(await warnings()).toEqual([]);
  writeFileSync(join(bench.data, "lock.node"), "");
  expect(await folders()).toEqual(["files"]);
  mkdirSync(join(bench.data, "secret"));
  await expect(folders()).rejects.toThrow("the node needs the name");
});

test.each(["MINIO_ARGS", "MINIO_VOLUMES", "MINIO_ENDPOINTS"])(
  "%s wins over the command line's drive",
  async (name) => {
    await using bench = await UpBench.open();
    const variable = { [name]: bench.folder };
    const followed = { words: expect.arrayContaining([`--dir=${bench.folder}`]), warnings: [] };
    expect(await translated(variable)).toMatchObject(followed);
    expect(await translated(variable, {}, [])).toMatchObject(followed);
    expect(await translated(variable, {}, [`${bench.folder}/.`])).toMatchObject({ warnings: [] });
    await expect(translated(variable, {}, ["/a", "/b"])).rejects.toThrow("expected one drive");
  },
);

test("the first variable for the drive counts, and something must name one", async () => {
  const two = { MINIO_VOLUMES: "/second", MINIO_ENDPOINTS: "/third" };
  expect((await translated(two, {}, [])).words).toContain("--dir=/second");
  expect((await translated({ ...two, MINIO_ARGS: "/first" }, {}, [])).words).toContain(
    "--dir=/first",
  );
  await expect(translated({}, {}, [])).rejects.toThrow("name a directory");
});

test.each(["MINIO_ARGS", "MINIO_ENDPOINTS"])("several drives in %s are refused", async (name) => {
  const several = { [name]: "/a /b /c /d" };
  await expect(translated(several)).rejects.toThrow(`one drive in ${name}`);
  await expect(translated(several, {}, [])).rejects.toThrow(`one drive in ${name}`);
});

test("a node is never left for a variable's directory", async () => {
  await using bench = await UpBench.open();
  writeFileSync(join(bench.folder, "config.toml"), "");
  expect(await translated({ MINIO_VOLUMES: ABSENT }, {}, [bench.folder])).toMatchObject({
    words: expect.arrayContaining([`--dir=${bench.folder}`]),
    warnings: [`MINIO_VOLUMES has no effect, since ${bench.folder} already holds a node`],
  });
});

test("the variables of MinIO's image count only if their files exist", async () => {
  await using bench = await UpBench.open();
  const image = {
    MINIO_ROOT_USER_FILE: "access_key",
    MINIO_SECRET_KEY_FILE: "secret_key",
    MINIO_KMS_SECRET_KEY_FILE: "kms_master_key",
    MINIO_CONFIG_ENV_FILE: "config.env",
  };
  expect((await translated(image)).warnings).toEqual([]);
  const before = process.cwd();
  process.chdir(bench.folder);
  using _ = { [Symbol.dispose]: () => process.chdir(before) };
  writeFileSync("access_key", "carl");
  expect((await translated(image)).presets.key?.accessKey).toBe("carl");
  writeFileSync("kms_master_key", "key");
  expect((await translated(image)).words).toContain("--seal-key-file=kms_master_key");
});

test("MinIO's static key is the seal key, unless another one is given too", async () => {
  const key = { MINIO_KMS_SECRET_KEY: `my-key:${"A".repeat(43)}=` };
  expect(await translated(key)).toMatchObject({
    sealKeyVariable: "MINIO_KMS_SECRET_KEY",
    warnings: [],
  });
  for (const other of ["MINIO_KMS_SECRET_KEY_FILE", "CAIRN_SEAL_KEY_COMMAND"])
    await expect(translated({ ...key, [other]: "/other" })).rejects.toThrow(
      `and ${other} exclude each other`,
    );
});

test("a domain may have a port, and a URL in its place has no effect", async () => {
  expect((await translated({ MINIO_DOMAIN: "s3.test:80" })).words).toContain("--s3-domain=s3.test");
  expect(await translated({ MINIO_DOMAIN: "http://s3.test" })).toMatchObject({
    words: expect.arrayContaining(["--s3-domain="]),
    warnings: [expect.stringContaining("MINIO_DOMAIN is a URL")],
  });
});

test("a restored node is found, unless the drive has another use or the restore is unfinished", async () => {
  await using bench = await UpBench.open();
  const words = async () => (await translated({}, {}, [bench.data])).words;
  mkdirSync(join(bench.data, "a"), { recursive: true });
  expect(await words()).toContain(`--dir=${bench.data}`);
  writeFileSync(join(bench.data, "a/config.toml"), "");
  expect(await words()).toContain(`--dir=${bench.data}/a`);
  const byVariable = await translated({ MINIO_VOLUMES: bench.data }, {}, []);
  expect(byVariable.words).toContain(`--dir=${bench.data}/a`);
  for (const name of ["config.toml", "cluster.json", "unfinished-restore"]) {
    writeFileSync(join(bench.data, name), "");
    expect(await words()).toContain(`--dir=${bench.data}`);
    rmSync(join(bench.data, name));
  }
});

test("a port that a variable opened closes again without it", async () => {
  await using bench = await UpBench.open();
  await createCluster(bench.data, { nodeCount: 1, knobs: {}, hosts: ["alpha"] });
  const start = async (variables: Variables) => {
    const { words } = await translated(variables);
    const options = words.filter((word) => /^--(?!dir)/.test(word));
    return startedWith(join(bench.data, "a"), variables, options);
  };
  writeFileSync(join(bench.data, "a/single"), "");
  expect(
    await start({ CAIRN_ADMIN_PORT: "0.0.0.0:7102", CAIRN_LOG_PORT: "[::]:7103" }),
  ).toMatchObject({
    listen: { admin: "0.0.0.0:7102", log: "[::]:7103" },
  });
  expect(
    await start({ CAIRN_ADMIN_PORT: "8102", CAIRN_LOG_PORT: "tcp://a.test:80" }),
  ).toMatchObject({
    listen: { admin: "127.0.0.1:8102", log: "127.0.0.1:7103", nbd: "127.0.0.1:7104" },
  });
  expect(await start({ CAIRN_LISTEN: "::" })).toMatchObject({
    listen: { admin: "[::]:7102", nbd: "127.0.0.1:7104" },
  });
  expect(await start({ CAIRN_WEBSITE_PORT: "9100" })).toHaveProperty("listen.website");
  expect(await start({})).not.toHaveProperty("listen.website");
  await expect(start({ CAIRN_ETCD_PORT: "high" })).rejects.toThrow('"high", expected');
});

test("MinIO's origins count only under `server`, and for a bucket without rules", () => {
  const allowed = (origins: string[] | null, own: unknown = null) =>
    corsHeaders({
      services: { minio: origins && { origins } },
      headers: new Map([["origin", "http://a.test"]]),
      request: { method: "PUT" },
      found: {},
      read: () => own,
    } as never)?.["access-control-allow-origin"];
  expect(allowed(["*"])).toBe("http://a.test");
  expect(allowed(["http://b.test"])).toBeUndefined();
  expect(allowed(null)).toBeUndefined();
  expect(allowed(["*"], [{ ...OPEN_CORS[0], methods: ["GET"] }])).toBeUndefined();
});

test("variables set the ports and the domain, and CAIRN_CONSOLE=0 closes a stored console", async () => {
  await using bench = await UpBench.open();
  await createCluster(bench.data, { nodeCount: 1, knobs: {}, hosts: ["alpha"] });
  const start = (variables: Variables) =>
    startedWith(join(bench.data, "a"), {
      CAIRN_SINGLE: "1",
      CAIRN_LISTEN: "127.0.0.2",
      ...variables,
    });
  const ports = { CAIRN_S3_PORT: "[::]:9000", CAIRN_CONSOLE_PORT: "9001", CAIRN_NBD_PORT: "9002" };
  expect(
    await start({ ...ports, CAIRN_ETCD_PORT: "2379", CAIRN_S3_DOMAIN: "s3.test" }),
  ).toMatchObject({
    listen: {
      s3: "[::]:9000",
      console: "[::]:9001",
      nbd: "127.0.0.1:9002",
      etcd: "127.0.0.2:2379",
    },
    s3: { domain: "s3.test" },
  });
  expect(await start({ CAIRN_CONSOLE_PORT: "tcp://10.0.0.1:80" })).toHaveProperty(
    "listen.console",
    "[::]:9001",
  );
  expect(await start({ ...ports, CAIRN_CONSOLE: "0" })).not.toHaveProperty("listen.console");
  expect(await start({ CAIRN_WEBSITE_PORT: "9003" })).toHaveProperty("listen.website", "[::]:9003");
  expect(await start({})).toHaveProperty("listen.website");
  expect(await start({ CAIRN_WEBSITE_PORT: "" })).not.toHaveProperty("listen.website");
  expect(await start({ CAIRN_ADMIN_PORT: "8100" })).toHaveProperty(
    "member.0.admin",
    "127.0.0.2:8100",
  );
  for (const port of ["0", "65536", "high"])
    await expect(start({ CAIRN_S3_PORT: port })).rejects.toThrow("expected [HOST:]PORT");
});
