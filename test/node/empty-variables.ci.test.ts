/** Real nodes on the directories of earlier releases refuse a stranger, whichever variables are empty or absent. */
import { expect, test } from "bun:test";
import { copyFileSync, readFileSync } from "node:fs";
import { prng } from "../../src/engine/base/prng.ts";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../cluster/eventually.ts";
import { ALL_EMPTY, drawVariables, releasedNode } from "./released-settings.ts";
import { UpBench } from "./up-bench.ts";

test.skipIf(Bun.which("openssl") === null).each([
  ["0.4.0-values", 1],
  ["0.5.0-single", 2],
])(
  "a node on %s stays closed with seed %d, and with only empty variables (openssl)",
  async (name, seed) => {
    await using bench = await UpBench.open();
    const ports = await findFreePorts(6);
    await using old = await releasedNode(name, ports);
    const [cert, key] = [old.path("tls-cert"), old.path("tls-key")];
    await Bun.$`openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -addext subjectAltName=IP:127.0.0.1 -keyout ${key} -out ${cert}`.quiet();
    for (const file of ["tls-ca", "tls-client-ca"]) copyFileSync(cert, old.path(file));
    const tls = { ca: readFileSync(cert, "utf8"), checkServerIdentity: () => undefined };
    const statusOf = (url: string, init: RequestInit = {}): Promise<number> =>
      fetch(url, { ...init, tls }).then(
        ({ status }) => status,
        () => 0,
      );
    const [, admin, log, , s3] = ports.map((port) => `https://127.0.0.1:${port}`);
    const mode = { CAIRN_SINGLE: old.variables["CAIRN_SINGLE"] ?? "", CAIRN_CONSOLE: "" };
    for (const variables of [drawVariables(prng(seed), old.variables), ALL_EMPTY]) {
      await using _node = Bun.spawn(
        [...bench.program, "node", "run", "--dir", old.dir, "--stdin"],
        {
          env: { ...bench.env, ...variables, ...mode },
          stdio: ["pipe", "ignore", "ignore"],
        },
      );
      await eventually(
        () => statusOf(`${admin}/health`),
        (status) => status === 200,
        60_000,
      );
      expect(await statusOf(`${admin}/s3/access`)).toBe(403);
      expect(await statusOf(`${log}/log/add`, { method: "POST", body: "x" })).toBe(403);
      expect(await statusOf(`${s3}/`)).toBe(403);
      expect(await statusOf(`http://127.0.0.1:${ports[1]}/livez`)).not.toBe(200);
      expect(await statusOf(`https://127.0.0.2:${ports[1]}/livez`)).toBe(0);
    }
  },
  180_000,
);
