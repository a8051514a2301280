/**
 * The file in which `cairn volume attach` keeps the evidence for its successor. It is never synced, since
 * the device does not outlive the kernel. Its first line has the length and checksum of the JSON lines
 * that follow. That line is updated last, so whatever a kill leaves of an append is ignored. Hot path.
 */
import { closeSync, openSync, readFileSync, renameSync, rmSync, writeSync } from "node:fs";
import { crc32 } from "node:zlib";
import { lenientText, utf8 } from "../../base/bytes.ts";
import { fileError } from "../../os/write-file.ts";
import type { Evidence, EvidenceEntry, EvidenceStore } from "../../volume/attach/evidence.ts";
import type { Attachment } from "../../volume/owner/clients/generations.ts";

const FORMAT = "cairn-attach-1";
const hex = (value: number): string => value.toString(16).padStart(8, "0");
const headerOf = (length: number, sum: number): string => `${FORMAT} ${hex(length)} ${hex(sum)}\n`;
const HEADER_BYTES = headerOf(0, 0).length;

/** What stays the same for the life of a device. `backend` is random, and the kernel shows it too. */
export type DeviceOwner = { readonly backend: string; readonly attachment: Attachment };
export type DeviceRecord = DeviceOwner & { readonly evidence: Evidence };

/** Reads the record of the device that has this backend identifier. Returns why there is none otherwise. */
export function readDeviceRecord(path: string, backend: string): DeviceRecord | string {
  let bytes: Uint8Array;
  try {
    bytes = readFileSync(path);
  } catch (cause) {
    return fileError(path, cause).message;
  }
  const header = lenientText(bytes.subarray(0, HEADER_BYTES));
  const length = Number.parseInt(header.split(" ")[1] ?? "", 16);
  const body = bytes.subarray(HEADER_BYTES, HEADER_BYTES + length);
  if (length === 0 || header !== headerOf(body.length, crc32(body)))
    return `${path} is damaged, or has the format of another release`;
  const lines = lenientText(body).trimEnd().split("\n");
  const [record, ...appended] = lines.map((line) => JSON.parse(line)); // trusted: its checksum is right
  if (record.backend !== backend) return `${path} belongs to another device`;
  const entries = [...record.evidence.entries, ...appended];
  return { ...record, evidence: { ...record.evidence, entries } };
}

export class EvidenceFile implements EvidenceStore {
  private readonly path: string;
  private readonly owner: DeviceOwner;
  private fd = -1;
  private length = 0;
  private sum = 0;

  constructor(path: string, { backend, attachment }: DeviceOwner) {
    this.path = path;
    this.owner = { backend, attachment };
  }

  replace(evidence: Evidence): void {
    const draft = `${this.path}.new`;
    if (this.fd >= 0) closeSync(this.fd);
    rmSync(draft, { force: true });
    this.fd = openSync(draft, "wx", 0o600);
    [this.length, this.sum] = [0, 0];
    this.append({ ...this.owner, evidence });
    renameSync(draft, this.path);
  }

  /** Throws if the file system is full, so that the process ends before it gives the answer. */
  append(entry: EvidenceEntry | DeviceRecord): void {
    const line = utf8(`${JSON.stringify(entry)}\n`);
    try {
      for (let at = 0; at < line.length;)
        at += writeSync(this.fd, line, at, line.length - at, HEADER_BYTES + this.length + at);
      this.length += line.length;
      this.sum = crc32(line, this.sum);
      writeSync(this.fd, headerOf(this.length, this.sum), 0);
    } catch (cause) {
      throw fileError(this.path, cause);
    }
  }
}
