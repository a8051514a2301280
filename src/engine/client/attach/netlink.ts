/**
 * The generic netlink interface of Linux's nbd driver (`linux/nbd-netlink.h`). Its numbers are in the
 * machine's byte order, which is little-endian wherever Cairn runs.
 */
import { FFIType } from "bun:ffi";
import { closeSync, read, write } from "node:fs";
import { getSystemErrorName, promisify } from "node:util";
import { concatBytes, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { fromLibc } from "../../store/os/libc.ts";

export const NBD_COMMAND = { connect: 1, disconnect: 2, reconfigure: 3 } as const;
const NBD_ATTRIBUTE = {
  index: 1,
  sizeBytes: 2,
  blockBytes: 3,
  serverFlags: 5,
  socket: 7,
  deadSeconds: 8,
  backend: 10,
} as const;
type NumberName = Exclude<keyof typeof NBD_ATTRIBUTE, "backend">;
export type NbdSettings = Partial<Record<NumberName, number> & { backend: string }>;

const CONTROLLER = { family: 0x10, getFamily: 3, idAttribute: 1, nameAttribute: 2 } as const;
const [AF_NETLINK, NETLINK_GENERIC] = [16, 16];
const SOCK_RAW_CLOEXEC = 0x3 | 0x8_0000;
const NLM_F_REQUEST_ACK = 0x1 | 0x4;
const NLMSG_ERROR = 2;
const NLA_F_NESTED = 0x8000;
/** NBD_SOCK_ITEM and NBD_SOCK_FD have the same number. */
const SOCKET_PART = 1;
const HEADER_BYTES = 16;
const GENERIC_HEADER_BYTES = 4;
const GENERIC_VERSION = 1;
const REPLY_BYTES_MAX = 8_192;

const aligned = (bytes: number): number => Math.ceil(bytes / 4) * 4;
const u16 = (value: number): Uint8Array => new Uint8Array(Uint16Array.of(value).buffer);
const u32 = (value: number): Uint8Array => new Uint8Array(Uint32Array.of(value).buffer);
const u64 = (value: number): Uint8Array => new Uint8Array(BigUint64Array.of(BigInt(value)).buffer);
const viewOf = (bytes: Uint8Array): DataView =>
  new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);

function attribute(type: number, value: Uint8Array): Uint8Array {
  const padding = new Uint8Array(aligned(value.length) - value.length);
  return concatBytes(u16(4 + value.length), u16(type), value, padding);
}

/** Builds a request. Its sequence number and port are 0, since each socket carries only one. */
function message(family: number, command: number, attributes: readonly Uint8Array[]): Uint8Array {
  const body = concatBytes(Uint8Array.of(command, GENERIC_VERSION, 0, 0), ...attributes);
  const length = u32(HEADER_BYTES + body.length);
  return concatBytes(length, u16(family), u16(NLM_F_REQUEST_ACK), u32(0), u32(0), body);
}

export function encodeNbdRequest(
  family: number,
  command: number,
  settings: NbdSettings,
): Uint8Array {
  const attributes = Object.entries(settings).map(([name, value]) => {
    const type = NBD_ATTRIBUTE[name as keyof NbdSettings];
    if (typeof value === "string") return attribute(type, utf8(`${value}\0`));
    if (name !== "socket") return attribute(type, name === "index" ? u32(value) : u64(value));
    const item = attribute(SOCKET_PART | NLA_F_NESTED, attribute(SOCKET_PART, u32(value)));
    return attribute(type | NLA_F_NESTED, item);
  });
  return message(family, command, attributes);
}

/** Decodes a reply into its attributes, or an acknowledgement into its errno, which is 0 or negative. */
export function decodeReply(bytes: Uint8Array): Map<number, Uint8Array> | number {
  const view = viewOf(bytes);
  if (view.getUint16(4, true) === NLMSG_ERROR) return view.getInt32(HEADER_BYTES, true);
  const attributes = new Map<number, Uint8Array>();
  for (let at = HEADER_BYTES + GENERIC_HEADER_BYTES; at + 4 <= bytes.length;) {
    const length = Math.max(4, view.getUint16(at, true));
    attributes.set(view.getUint16(at + 2, true), bytes.subarray(at + 4, at + length));
    at += aligned(length);
  }
  return attributes;
}

/**
 * Sends a request, and returns the attributes of its reply. It writes on another thread, since the
 * kernel may wait inside that call for requests that only this thread can answer.
 */
async function exchange(request: Uint8Array, what: string): Promise<Map<number, Uint8Array>> {
  const { i32 } = FFIType;
  const libc = fromLibc({ socket: { args: [i32, i32, i32], returns: i32 } });
  const fd = libc?.socket(AF_NETLINK, SOCK_RAW_CLOEXEC, NETLINK_GENERIC) ?? -1;
  if (fd < 0) throw new EngineError("VOLUME_DEVICE", "cannot open a netlink socket");
  using _open = { [Symbol.dispose]: () => closeSync(fd) };
  await promisify(write)(fd, request);
  let attributes = new Map<number, Uint8Array>();
  for (;;) {
    const buffer = new Uint8Array(REPLY_BYTES_MAX);
    const { bytesRead } = await promisify(read)(fd, buffer, 0, buffer.length, null);
    const reply = decodeReply(buffer.subarray(0, bytesRead));
    if (reply === 0) return attributes;
    if (typeof reply === "number")
      throw new EngineError(
        "VOLUME_DEVICE",
        `the kernel cannot ${what}: ${getSystemErrorName(reply)}`,
      );
    attributes = reply;
  }
}

/** Sends a command to the nbd driver. Returns the device's index, which only `connect` reports. */
export async function askNbdDriver(
  command: keyof typeof NBD_COMMAND,
  settings: NbdSettings,
): Promise<number | undefined> {
  const name = attribute(CONTROLLER.nameAttribute, utf8("nbd\0"));
  const lookup = message(CONTROLLER.family, CONTROLLER.getFamily, [name]);
  const found = await exchange(lookup, "find its nbd driver from this network namespace");
  const family = viewOf(found.get(CONTROLLER.idAttribute) ?? u16(0)).getUint16(0, true);
  const request = encodeNbdRequest(family, NBD_COMMAND[command], settings);
  const reply = await exchange(request, `${command} an nbd device`);
  const index = reply.get(NBD_ATTRIBUTE.index);
  return index && viewOf(index).getUint32(0, true);
}
