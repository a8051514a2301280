/** What the ID of an attachment depends on. */
import { expect, test } from "bun:test";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { deriveAttachmentId } from "../../src/engine/client/attach/identity.ts";

const FACTS = {
  socket: "/run/v.sock",
  name: "alpha",
  ip: "10.0.0.1",
  "etc/machine-id": "1",
  "sys/class/dmi/id/product_uuid": "2",
  "proc/net/dev": "Inter-| Receive\n  lo: 0\n  eth0: 0\n",
  "sys/class/net/eth0/device": "",
  "sys/class/net/eth0/address": "02:00:00:00:00:01",
};

function idWith(changes: Record<string, string>): string {
  const { socket, name, ip, ...files } = { ...FACTS, ...changes };
  const root = mkdtempSync(join(tmpdir(), "cairn-identity-"));
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  }
  const { id } = deriveAttachmentId(socket, { root, name, ip });
  rmSync(root, { recursive: true });
  return id;
}

test("clones, containers and sockets that differ in one fact have different IDs", () => {
  const facts = [
    "socket",
    "name",
    "etc/machine-id",
    "sys/class/dmi/id/product_uuid",
    "sys/class/net/eth0/address",
  ];
  const containers = ["10.0.0.1", "10.0.0.2"].map((ip) => ({ ip, "proc/net/dev": "veth0: 0" }));
  const ids = [{}, ...facts.map((fact) => ({ [fact]: "other" })), ...containers].map(idWith);
  expect(new Set(ids).size).toBe(ids.length);
});

test("a given name takes the place of the machine's facts", () => {
  const ids = ["db", "db", "web", undefined].map((name) => deriveAttachmentId("/v.sock", name).id);
  expect([ids[0] === ids[1], new Set(ids).size]).toEqual([true, 3]);
});

test("an ID outlasts a restart, a new lease, a new bridge and a random MAC address", () => {
  const [first, second] = [deriveAttachmentId("/v.sock"), deriveAttachmentId("/v.sock")];
  expect([second.id === first.id, second.run === first.run]).toEqual([true, false]);
  expect(idWith({ ip: "10.0.0.2", "proc/net/dev": "br0: 0\neth0: 9" })).toBe(idWith({}));
  const random = { "sys/class/net/eth0/addr_assign_type": "1\n" };
  expect(idWith({ ...random, "sys/class/net/eth0/address": "other" })).toBe(idWith(random));
});
