import { expect, test } from "bun:test";
import { chmodSync, cpSync, readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { ADD_CHECKPOINT_BYTES_MAX } from "../../../src/engine/log/witness/decide.ts";
import { witnessHash } from "../../../src/engine/log/witness/directory.ts";
import { serveWitness } from "../../../src/engine/node/log/witness-server.ts";
import { emptyFolder } from "../../cli/run-cairn.ts";
import { History, LOG, ORIGIN } from "./histories.ts";

const FIXTURE = join(import.meta.dir, "../../../fixtures/formats/witness-v1");
const [honest, forked] = [new History("a", 2), new History("b", 2)];

function serve(
  dir: string,
  during: (url: string, name: string) => Promise<unknown>,
): Promise<void> {
  const listen = { host: "127.0.0.1", port: 0 };
  const options = { dir, logs: [LOG], logLine() {}, name: undefined, listen, certificate: null };
  return serveWitness(options, ({ name }, port) => during(`http://127.0.0.1:${port}`, name));
}

const add = (url: string, body: Uint8Array): Promise<Response> =>
  fetch(`${url}/add-checkpoint`, { method: "POST", body });

test("a witness answers over HTTP, below any prefix, and serves what it has cosigned", async () => {
  await using folder = await emptyFolder();
  await serve(folder.path, async (url) => {
    const monitor = `${url}/${witnessHash(ORIGIN)}/checkpoint`;
    expect((await fetch(monitor)).status).toBe(404);
    const line = await (await add(`${url}/prefix`, honest.request(0, 5))).text();
    expect(await (await fetch(monitor)).text()).toBe(honest.note(5) + line);
    const conflict = await add(url, honest.request(0, 6));
    expect([conflict.status, conflict.headers.get("content-type"), await conflict.text()]).toEqual([
      409,
      "text/x.tlog.size",
      "5\n",
    ]);
    expect((await fetch(`${url}/add-checkpoint`)).status).toBe(405);
    expect((await add(url, new Uint8Array(ADD_CHECKPOINT_BYTES_MAX + 1))).status).toBe(413);
  });
  expect(statSync(join(folder.path, "witness.key")).mode & 0o777).toBe(0o600);
});

test("a second witness on the same directory is refused", async () => {
  await using folder = await emptyFolder();
  const second = (): Promise<void> => serve(folder.path, async () => {});
  await expect(serve(folder.path, second)).rejects.toMatchObject({ code: "NODE_RUNNING" });
  await second();
});

test("the directory in fixtures/formats/witness-v1 still binds its witness. Its key protects nothing", async () => {
  await using folder = await emptyFolder();
  cpSync(FIXTURE, folder.path, { recursive: true });
  chmodSync(join(folder.path, "witness.key"), 0o600);
  await serve(folder.path, async (url, name) => {
    expect(name).toBe("north.example");
    expect(await (await add(url, forked.request(0, 9))).text()).toBe("5\n");
    expect((await add(url, forked.request(5, 9))).status).toBe(422);
    expect((await add(url, honest.request(5, 9))).status).toBe(200);
  });
  const cases = readdirSync(join(folder.path, "evidence"));
  const refused = (name: string): string =>
    readFileSync(join(folder.path, "evidence", name, "refused.checkpoint"), "utf8");
  expect(cases.map(refused)).toEqual([forked.note(7)]);
});
