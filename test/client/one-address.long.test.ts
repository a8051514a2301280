/**
 * Commands reach three real nodes through one load balancer. The nodes' own addresses lead nowhere,
 * because the balancer changes their host in the answers.
 */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { connect, createServer, type Server } from "node:net";
import { join } from "node:path";
import { NodeAddresses } from "../../src/engine/client/attach/nodes.ts";
import { cairn } from "../cli/run-cairn.ts";
import { SECRET, SettingsCluster } from "../cluster/from-settings.ts";

setDefaultTimeout(120_000);
const NAMES = ["a", "b", "c"];
const OUTER = "127.0.0.2";
/** Offsets from a node's first port. The last one forwards to the admin port of a alone. */
const [ADMIN, NBD, S3, ADMIN_OF_A] = [1, 3, 4, 0];
const live = new SettingsCluster();
const balancers: Server[] = [];
const outer = (offset: number): string => `${OUTER}:${live.port("a", offset)}`;

function balance(offset: number, names: readonly string[], at = offset): Server {
  let turn = 0;
  return createServer((client) => {
    const node = connect(live.port(names[turn++ % names.length]!, offset), "127.0.0.1");
    for (const each of [client, node]) each.on("error", () => each.destroy());
    client.pipe(node);
    node.on("close", () => client.end());
    node.on("data", (bytes: Buffer) => {
      const text = bytes.toString("latin1");
      const tellsAddresses = /"addresses"|"accessKey"/.test(text);
      client.write(
        tellsAddresses ? text.replaceAll("//127.0.0.1:", "//127.0.0.9:") : text,
        "latin1",
      );
    });
  }).listen(live.port("a", at), OUTER);
}

async function run(line: string, address = outer(ADMIN)): Promise<string> {
  const env = { CAIRN_CLUSTER: address, CAIRN_TOKEN: SECRET, CAIRN_BACKUP_PASSPHRASE: SECRET };
  const words = [...line.split(" "), "--timeout", "60s"];
  const { status, stdout, stderr } = await cairn(words, { env, folder: live.bench.folder });
  expect({ line, status, stderr }).toMatchObject({ status: 0 });
  return stdout + stderr;
}

beforeAll(async () => {
  await live.reserve(NAMES);
  for (const name of NAMES) live.begin(name, NAMES, { listen: "127.0.0.1" });
  await live.formed(NAMES);
  balancers.push(balance(ADMIN, NAMES), balance(S3, ["a"]), balance(NBD, ["a"]));
  balancers.push(balance(ADMIN, ["a"], ADMIN_OF_A));
}, 120_000);
afterAll(async () => {
  for (const each of balancers) each.close();
  await live[Symbol.asyncDispose]();
});

test("objects, log entries, a backup and a scrub work through the one address", async () => {
  writeFileSync(join(live.bench.folder, "file"), "x".repeat(9_000));
  await run("s3 bucket create docs");
  await run("s3 put file docs/o --node b");
  expect(await run("s3 get docs/o - --node c")).toStartWith("x".repeat(9_000));
  await run("log add file --wait signed");
  expect(await run("backup create --init --to dir:backups")).toContain("1 log entry, 1 object");
  expect(await run("log scrub c")).toContain("c: intact");
});

test("env and attach find the published ports, and env leaves out the others", async () => {
  const printed = await run("env", outer(ADMIN_OF_A));
  expect(printed).toContain(`export S3_ENDPOINT=http://${outer(S3)}\n`);
  expect(printed).toContain("export LOG_URL=''\n");
  expect(printed).toContain("LOG_URL leaves out http://127.0.0.9:");
  const given = `http://:${SECRET}@${outer(ADMIN)}`;
  const withToken = new NodeAddresses(given);
  await withToken.refresh();
  expect(withToken.roster.addresses()).toEqual([`http://${outer(ADMIN)}`]);
  expect(withToken.roster.closed()).toEqual([]);
  const addresses = new NodeAddresses(given, undefined, { usesToken: false });
  await addresses.refresh();
  expect(addresses.roster.addresses()).toEqual([`nbd://${outer(NBD)}`]);
  expect(addresses.roster.closed().sort()).toEqual(["b", "c"]);
});
