/** The netlink messages, the evidence file and the handover of `cairn volume attach`, without a kernel driver. */
import { afterAll, expect, test } from "bun:test";
import {
  appendFileSync,
  closeSync,
  mkdtempSync,
  readFileSync,
  readSync,
  rmSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { isOwnDevice } from "../../src/engine/client/attach/device.ts";
import { EvidenceFile, readDeviceRecord } from "../../src/engine/client/attach/evidence-file.ts";
import { openKernelSocket } from "../../src/engine/client/attach/kernel-socket.ts";
import {
  decodeReply,
  encodeNbdRequest,
  NBD_COMMAND,
} from "../../src/engine/client/attach/netlink.ts";
import type { Evidence } from "../../src/engine/volume/attach/evidence.ts";
import { COMMAND, REQUEST_BYTES, REQUEST_MAGIC } from "../../src/engine/volume/nbd/protocol.ts";
import { eventually } from "../cluster/eventually.ts";
import { Bench } from "./failover-bench.ts";

const bytesOf = (...hex: string[]): Buffer => Buffer.from(hex.join("").replaceAll(" ", ""), "hex");

test("a request has the layout of linux/nbd-netlink.h", () => {
  const settings = { index: 3, sizeBytes: 2 ** 40, backend: "abcd", socket: 9, deadSeconds: 60 };
  expect(encodeNbdRequest(0x1c, NBD_COMMAND.reconfigure, settings)).toEqual(
    bytesOf(
      "50000000 1c00 0500 00000000 00000000 03 01 0000",
      "0800 0100 03000000",
      "0c00 0200 0000000000010000",
      "0900 0a00 6162636400 000000",
      "1000 0780 0c00 0180 0800 0100 09000000",
      "0c00 0800 3c00000000000000",
    ),
  );
});

test("a reply gives its attributes, and an acknowledgement its errno", () => {
  const rest = "0000 00000000 00000000";
  const reply = bytesOf(
    `28000000 1000 ${rest} 01020000`,
    "0900 0200 6e62640000 000000",
    "0600 0100 1c00 0000",
  );
  expect(decodeReply(reply)).toEqual(
    new Map([
      [2, bytesOf("6e62640000")],
      [1, bytesOf("1c00")],
    ]),
  );
  expect(decodeReply(bytesOf(`14000000 0200 ${rest} eaffffff`))).toBe(-22);
  expect(decodeReply(bytesOf(`14000000 0200 ${rest} 00000000`))).toBe(0);
});

test.each([
  ["cairn:v:1", "999", true],
  ["cairn:v2:1", "7", false],
  ["cairn:v:1", null, false],
  ["", "7", true],
  ["", "999", false],
])("a device with the backend %p and the PID %p is the volume's: %p", (backend, pid, isOwn) => {
  expect(isOwnDevice("v", { backend, pid }, "7")).toBe(isOwn);
});

const folder = mkdtempSync(join(tmpdir(), "cairn-evidence-"));
afterAll(() => rmSync(folder, { recursive: true }));
const OWNER = { backend: "cairn:v:1", attachment: { id: "0123456789", run: "abcdef" } };
const WRITE = { id: 1, from: 8, to: 9, hashes: [7] };
const EVIDENCE: Evidence = {
  ...{ cluster: "own", identity: "v", sizeBytes: 4_096, isReadOnly: false, generation: 1 },
  ...{ flushed: null, samples: [], wasHolder: true, failure: null, entries: [WRITE] },
};

function written(name: string): string {
  const path = join(folder, name);
  const file = new EvidenceFile(path, OWNER);
  file.replace({ ...EVIDENCE, generation: 0 });
  file.append(5);
  file.replace(EVIDENCE);
  file.append(1);
  return path;
}

test("a record has every finished append, and ignores one that a kill has cut", () => {
  const path = written("whole");
  appendFileSync(path, '{"id":2,"fr');
  const evidence = { ...EVIDENCE, entries: [WRITE, 1] };
  expect(readDeviceRecord(path, OWNER.backend)).toEqual({ ...OWNER, evidence });
});

test("a record that is missing, cut, changed or of another device is no evidence", () => {
  const path = written("torn");
  expect(readDeviceRecord(path, "cairn:v:2")).toContain("another device");
  expect(readDeviceRecord(join(folder, "none"), OWNER.backend)).toContain("none");
  const whole = readFileSync(path);
  for (let at = 0; at < whole.length; at++)
    for (const bytes of [whole.subarray(0, at), whole.with(at, whole[at]! ^ 1)]) {
      writeFileSync(path, bytes);
      expect(readDeviceRecord(path, OWNER.backend)).toContain("damaged");
    }
});

test.skipIf(process.platform !== "linux")(
  "a handover answers only once all is flushed, and then takes no request (needs Linux)",
  async () => {
    const bench = new Bench();
    const link = bench.open("a");
    const { fd, handOver } = await openKernelSocket("v", bench.granted);
    const request = Buffer.alloc(REQUEST_BYTES + 512);
    request.writeUInt32BE(REQUEST_MAGIC);
    request.writeUInt16BE(COMMAND.write, 6);
    request.writeUInt32BE(512, 24);
    writeSync(fd, request);
    await eventually(() => bench.failover.requests.open.size, Boolean);
    const leaving = handOver(bench.failover);
    expect(link.answer()).toEqual(["write"]);
    await eventually(() => bench.failover.requests.open.size, Boolean);
    const reply = Buffer.alloc(64);
    expect(() => readSync(fd, reply)).toThrow("EAGAIN");
    expect(link.answer()).toEqual(["flush"]);
    await leaving;
    expect([readSync(fd, reply), reply.readUInt32BE(4)]).toEqual([16, 0]);
    expect(() => writeSync(fd, request)).toThrow("EPIPE");
    closeSync(fd);
  },
);

test.skipIf(process.platform !== "linux")(
  "a cut fails the sends of a kernel whose socket is full (needs Linux)",
  async () => {
    const bench = new Bench();
    bench.open("a");
    const { fd, cut } = await openKernelSocket("v", bench.granted);
    const fill = (): void => {
      for (;;) writeSync(fd, Buffer.alloc(65_536));
    };
    expect(fill).toThrow("EAGAIN");
    cut();
    expect(fill).toThrow("EPIPE");
    closeSync(fd);
  },
);
