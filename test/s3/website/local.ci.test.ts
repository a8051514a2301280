/** Websites under `cairn up` and `cairn server`, and starts that fail over the websites' port. */
import { expect, test } from "bun:test";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { autoTlsPaths } from "../../../src/engine/config/auto-tls-files.ts";
import { findFreePorts } from "../../../src/engine/node/directory/cluster-folder.ts";
import { websitePortsOf } from "../../../src/engine/node/up/ports.ts";
import { eventually } from "../../cluster/eventually.ts";
import { COMPILED, UpBench } from "../../node/up-bench.ts";

const withCurl = test.skipIf(Bun.which("curl") === null);
const takePort = (port: number) =>
  Bun.listen({ hostname: "127.0.0.1", port, socket: { data() {} } });
const curl = (url: string, ...words: string[]): Promise<string> =>
  Bun.$`curl -sS --noproxy ${"*"} ${words} ${url} 2>&1`.nothrow().text();

/** Publishes a site, and returns the address that the command shows. */
async function publish(bench: UpBench): Promise<string> {
  const page = join(bench.folder, "index.html");
  await Bun.write(page, "welcome");
  const lines = ["bucket create shop", `put ${page} shop/index.html`, "bucket public shop"];
  let shown = "";
  for (const line of [...lines, "bucket website shop --index index.html"]) {
    const ran = await bench.run("s3", ...line.split(" "), "--cluster", bench.data);
    expect(ran).toMatchObject({ status: 0 });
    shown = ran.stdout;
  }
  return /^Address +(\S+)/m.exec(shown)![1]!;
}

test("each node of `cairn up` gets the next port, and all must fit", () => {
  expect(websitePortsOf("[::1]:7108", 2)).toEqual(["[::1]:7108", "[::1]:7109"]);
  expect(websitePortsOf("", 2)).toEqual(["", ""]);
  for (const given of ["65535", "0", "web"])
    expect(() => websitePortsOf(given, 2)).toThrow("from 1 to 65534");
});

withCurl("`cairn up` serves websites, and a start that fails changes no node (curl)", async () => {
  await using bench = await UpBench.open();
  const ports = await findFreePorts(4);
  const [first = 0, , third = 0, spare = 0] = ports;
  const configs = (): string[] =>
    ["a", "b"].map((id) => readFileSync(join(bench.data, id, "config.toml"), "utf8"));
  {
    // No other port of the new cluster may be one of these.
    using held = new DisposableStack();
    for (const port of ports) held.use(takePort(port));
    await bench.run("up", "--data", bench.data, "--nodes", "2", "--run", "true");
  }
  const before = configs();
  {
    using _taken = takePort(spare);
    const ofUp = await bench.run("up", "--data", bench.data, "--website-port", `${third}`);
    expect(ofUp.stderr).toContain("error[CANNOT_LISTEN]: node b did not start");
    expect(configs()).toEqual(before);
    const runIn = (dir: string, ...words: string[]) =>
      bench.run("node", "run", "--dir", dir, "--website-port", `${spare}`, ...words);
    expect((await runIn(join(bench.data, "a"))).stderr).toContain("error[CANNOT_LISTEN]");
    expect(configs()).toEqual(before);
    const fresh = join(bench.folder, "fresh");
    const ofNew = await runIn(fresh, "--single", "--listen", "127.0.0.1");
    expect([ofNew.stderr.includes("CANNOT_LISTEN"), existsSync(fresh)]).toEqual([true, false]);
  }

  await using up = Bun.spawn([...COMPILED, "up", "--data", bench.data, "--stdin"], {
    env: { ...bench.env, CAIRN_WEBSITE_PORT: `${first}` },
    stdio: ["pipe", "pipe", "ignore"],
  });
  await up.stdout.getReader().read();
  const address = await publish(bench);
  const addresses = [first, first + 1].map((port) => `http://shop.localhost:${port}/`);
  expect(addresses).toContain(address);
  for (const each of addresses) expect(await curl(each)).toBe("welcome");
  await up.stdin.end();
  await up.exited;
});

withCurl(
  "`cairn server` serves a website at an address whose certificate curl accepts (curl)",
  async () => {
    await using bench = await UpBench.open();
    const names = ["PEER", "ADMIN", "LOG", "NBD", "S3", "ETCD", "CONSOLE"];
    const [port, ...others] = await findFreePorts(1 + names.length);
    const env = {
      ...bench.env,
      ...Object.fromEntries(names.map((name, at) => [`CAIRN_${name}_PORT`, `${others[at]}`])),
      CAIRN_LISTEN: "127.0.0.1",
      MINIO_ROOT_USER: "admin",
      MINIO_ROOT_PASSWORD: "a-long-password",
    };
    const words = ["server", bench.data, "--tls", "auto", "--website-port", `${port}`];
    await using server = Bun.spawn([...COMPILED, ...words], { env, stderr: "ignore" });
    await server.stdout.getReader().read();
    await eventually(
      () => bench.run("s3", "ls", "--cluster", bench.data),
      ({ status }) => status === 0,
    );
    const address = await publish(bench);
    expect(address).toBe(`https://shop.sites.localhost:${port}/`);
    expect(await curl(address, "--cacert", autoTlsPaths(bench.data).ca)).toBe("welcome");
    expect(await curl(`https://shop.localhost:${port}/`, "--insecure")).toBe("welcome");
  },
);
