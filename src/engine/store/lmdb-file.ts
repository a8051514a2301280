/**
 * Inspects LMDB's data file without LMDB (docs/design/storage.md). It checks that the file is long
 * enough before it is mapped, since a page beyond the end kills the process with SIGBUS, and
 * whether a failed commit hit a full disk. Never writes to the file.
 *
 * In data version 2 (little-endian), a page is a 24-byte header (flags u16 at 18, lower u16 at 20)
 * and its content; pages 0 and 1 are meta pages. A valid file may end before the last page that the
 * meta page names, if nothing refers to the missing pages (a page allocated and freed in one
 * transaction is never written). The trees are walked only in that case.
 */
import { closeSync, fstatSync, openSync, readSync, statSync, unlinkSync, writeSync } from "node:fs";
import { constants } from "node:os";
import { viewOf } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { isNoSpace } from "./file-system.ts";

export const PAGE_HEADER_BYTES = 24;
const PAGE_BYTES_MAX = 65_536;
const META_BYTES = 136;
const META_MAGIC = 0xbeefc0de;
const DATA_VERSION = 2;
export const BRANCH = 0x01;
export const LEAF = 0x02;
const META = 0x08;
export const NODE_BIG = 0x01;
const NODE_SUB_DATABASE = 0x02;
/** LMDB's own limit: a deeper path is a loop. */
export const DEPTH_MAX = 32;
const NO_PAGE = 0xffff_ffff_ffff_ffffn;

type Meta = {
  readonly pageBytes: number;
  readonly lastPage: number;
  readonly transaction: bigint;
  readonly roots: readonly bigint[];
};

/**
 * Another process may commit during a check, so a failure counts only if none did, or after this
 * many tries.
 */
const CHECKS_MAX = 16;

/** Throws STORE_TRUNCATED where the file ends before a page in use, STORE_CORRUPT where it is no LMDB file. */
export function checkDataFile(path: string): void {
  const fd = openSync(path, "r");
  try {
    let meta = newestMeta(fd, path);
    for (let left = CHECKS_MAX; ; left--) {
      try {
        checkPages(fd, path, meta);
        return;
      } catch (error) {
        const { transaction } = meta;
        meta = newestMeta(fd, path);
        if (meta.transaction === transaction || left <= 1) throw error;
      }
    }
  } finally {
    closeSync(fd);
  }
}

/** The size is read after the meta page: any page that it names was written before it. */
function checkPages(fd: number, path: string, { lastPage, pageBytes, roots }: Meta): void {
  const fileBytes = fstatSync(fd).size;
  const wantBytes = (lastPage + 1) * pageBytes;
  if (fileBytes < wantBytes)
    for (const root of roots) walk({ fd, path, fileBytes, wantBytes, pageBytes }, root, 0);
}

/** Throws like `checkDataFile` if the first meta page is unusable. */
export function pageBytesOf(path: string): number {
  const fd = openSync(path, "r");
  try {
    return readMeta(fd, path, 0).pageBytes;
  } finally {
    closeSync(fd);
  }
}

function newestMeta(fd: number, path: string): Meta {
  const first = readMeta(fd, path, 0);
  const second = readMeta(fd, path, first.pageBytes);
  return second.transaction > first.transaction ? second : first;
}

function readMeta(fd: number, path: string, at: number): Meta {
  const bytes = new Uint8Array(PAGE_HEADER_BYTES + META_BYTES);
  if (readSync(fd, bytes, 0, bytes.length, at) < bytes.length)
    throw new EngineError("STORE_TRUNCATED", `${path}: ends inside the meta page at ${at}`);
  const page = viewOf(bytes);
  const meta = new DataView(bytes.buffer, PAGE_HEADER_BYTES);
  const version = meta.getUint32(4, true) & 0xffff;
  if (
    (page.getUint16(18, true) & META) === 0 ||
    meta.getUint32(0, true) !== META_MAGIC ||
    version !== DATA_VERSION
  )
    throw new EngineError(
      "STORE_CORRUPT",
      `${path}: no meta page of data version ${DATA_VERSION} at ${at}`,
    );
  const pageBytes = meta.getUint32(24, true);
  if (pageBytes < 256 || pageBytes > PAGE_BYTES_MAX)
    throw new EngineError("STORE_CORRUPT", `${path}: page size ${pageBytes}`);
  return {
    pageBytes,
    lastPage: Number(meta.getBigUint64(120, true)),
    transaction: meta.getBigUint64(128, true),
    roots: [meta.getBigUint64(64, true), meta.getBigUint64(112, true)], // of the free list and of the table of databases
  };
}

type Walk = {
  readonly fd: number;
  readonly path: string;
  readonly fileBytes: number;
  readonly wantBytes: number;
  readonly pageBytes: number;
};

/** Visits each page of a tree and refuses one that the file does not hold. */
function walk(file: Walk, page: bigint, depth: number): void {
  if (page === NO_PAGE) return;
  const view = readPage(file, page, depth);
  const flags = view.getUint16(18, true);
  const nodeCount = Math.min(
    view.getUint16(20, true) >> 1,
    (file.pageBytes - PAGE_HEADER_BYTES) >> 1,
  );
  for (let i = 0; i < nodeCount; i++) {
    const at = PAGE_HEADER_BYTES + view.getUint16(PAGE_HEADER_BYTES + 2 * i, true);
    if (at + 8 > file.pageBytes) throw corrupt(file, page);
    if ((flags & BRANCH) !== 0) walk(file, childPage(view, at), depth + 1);
    else if ((flags & LEAF) !== 0) visitLeafNode(file, page, view, at, depth);
  }
}

function visitLeafNode(file: Walk, page: bigint, view: DataView, at: number, depth: number): void {
  const flags = view.getUint16(at + 4, true);
  if ((flags & (NODE_BIG | NODE_SUB_DATABASE)) === 0) return;
  const data = at + 8 + view.getUint16(at + 6, true);
  if (data + ((flags & NODE_BIG) !== 0 ? 24 : 48) > file.pageBytes) throw corrupt(file, page);
  if ((flags & NODE_SUB_DATABASE) !== 0) walk(file, view.getBigUint64(data + 40, true), depth + 1);
  else requirePage(file, view.getBigUint64(data, true) + view.getBigUint64(data + 16, true) - 1n); // the last page of a large value
}

/** A branch node keeps its 48-bit page number where a leaf node has the data's length and flags. */
const childPage = (view: DataView, at: number): bigint =>
  BigInt(view.getUint32(at, true)) | (BigInt(view.getUint16(at + 4, true)) << 32n);

function readPage(file: Walk, page: bigint, depth: number): DataView {
  if (depth > DEPTH_MAX) throw corrupt(file, page);
  requirePage(file, page);
  const bytes = new Uint8Array(file.pageBytes);
  readSync(file.fd, bytes, 0, bytes.length, Number(page) * file.pageBytes);
  return viewOf(bytes);
}

function requirePage(file: Walk, page: bigint): void {
  if ((page + 1n) * BigInt(file.pageBytes) > file.fileBytes)
    throw new EngineError(
      "STORE_TRUNCATED",
      `${file.path}: ${file.fileBytes} bytes, page ${page} is in use and its header says ${file.wantBytes}`,
    );
}

const corrupt = (file: Walk, page: bigint): EngineError =>
  new EngineError("STORE_CORRUPT", `${file.path}: page ${page} is damaged`);

/** LMDB reports errors by number, and EDQUOT's differs between systems. */
const { ENOSPC, EDQUOT, EFBIG, EIO } = constants.errno;
const PROBE_BYTES = 1_024 * 1_024;

type FailedCommit = {
  readonly code: unknown;
  readonly commitBytes: number /** The file had room of its own for it. */;
  readonly hasRoom: boolean;
};

/**
 * Whether a failed commit hit a full disk. LMDB reports a short write as EIO, and a full disk
 * starts with one. So on EIO, a probe file as long as the commit is written at the data file's end
 * offset. If that fits, the EIO was a real disk error. It was also if the data file had reserved
 * room, unless the file size limit was hit.
 */
export function commitMetFullDisk(
  dataPath: string,
  { code, commitBytes, hasRoom }: FailedCommit,
): boolean {
  if (code === ENOSPC || code === EDQUOT || code === EFBIG) return true;
  if (code !== EIO) return false;
  const probePath = `${dataPath}.space`;
  try {
    const probe = openSync(probePath, "w");
    try {
      writeZeros(probe, fileBytesOf(dataPath), commitBytes + PROBE_BYTES);
      return false;
    } finally {
      closeSync(probe);
      unlinkSync(probePath);
    }
  } catch (error) {
    return hasRoom
      ? error instanceof Error && "code" in error && error.code === "EFBIG"
      : isNoSpace(error);
  }
}

/** Writes them all or throws: after a short write, the next write reports the reason. */
function writeZeros(fd: number, start: number, length: number): void {
  const block = new Uint8Array(PROBE_BYTES);
  for (let at = 0; at < length; ) at += writeSync(fd, block, 0, block.length, start + at);
}

export const fileBytesOf = (path: string): number => statSync(path).size;
