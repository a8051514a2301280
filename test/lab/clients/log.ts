/** A client that adds entries to the log, waits until they are published, and reads them back. */
import { strictEqual } from "node:assert";
import { encodeBundle } from "../../../src/engine/log/format/entry.ts";
import { parseProof } from "../../../src/engine/log/format/proof-file.ts";
import { TILE_WIDTH, tilePath } from "../../../src/engine/log/format/tile.ts";
import { LARGE_BATCH_MIN } from "../../../src/engine/log/merge/config.ts";
import { type LabNode, lab, variable } from "../lab.ts";
import { ask, type LoadClient, REQUEST_MS, Unserved } from "./client.ts";

const POLL_MS = 500;
/** One round in so many makes a large add. */
const LARGE_ONE_IN = 4;

/** The last entry of every add that has receipts, with its index once that has been published. */
export type Promised = Map<string, { readonly others: readonly string[]; index: number | null }>;

export function logClient(via: LabNode, promised: Promised): LoadClient {
  const url = `https://${lab.address(via, "log")}/log`;
  const headers = { authorization: `Bearer ${variable("LAB_LOG_TOKEN")}` };
  let addCount = 0;

  async function get(path: string): Promise<Buffer> {
    const body = await ask(`${url}/${path}`);
    if (body === null) throw new Error(`${url}/${path} is missing`);
    return body;
  }

  async function entriesFrom(first: number): Promise<string[]> {
    const size = Number(String(await get("checkpoint")).split("\n")[1]);
    const entries: string[] = [];
    for (let tile = Math.floor(first / TILE_WIDTH); tile * TILE_WIDTH < size; tile++) {
      let bundle = await get(
        tilePath("entries", tile, Math.min(TILE_WIDTH, size - tile * TILE_WIDTH)),
      );
      while (bundle.length > 0) {
        const end = 2 + bundle.readUInt16BE();
        entries.push(bundle.toString("utf8", 2, end));
        bundle = bundle.subarray(end);
      }
    }
    return entries.slice(first % TILE_WIDTH);
  }

  async function awaitIndex(entry: string): Promise<number> {
    for (const endMs = performance.now() + REQUEST_MS; performance.now() < endMs;) {
      const proof = await ask(`${url}/proof?hash=${Bun.SHA256.hash(`\0${entry}`, "hex")}`);
      if (proof !== null) return parseProof(String(proof)).index;
      await Bun.sleep(POLL_MS);
    }
    throw new Unserved(`entry ${entry} has a receipt, and is not published after ${REQUEST_MS} ms`);
  }

  /** Returns the entries that were added with it. */
  async function add(entry: string): Promise<string[]> {
    if (addCount++ % LARGE_ONE_IN !== 0) {
      await ask(`${url}/add`, { method: "POST", headers, body: entry });
      return [];
    }
    const others = Array.from({ length: LARGE_BATCH_MIN - 1 }, () => crypto.randomUUID());
    const body = encodeBundle([...others, entry].map((each) => Buffer.from(each)));
    await ask(`${url}/add-many`, { method: "POST", headers, body });
    return others;
  }

  return {
    async round() {
      const entry = crypto.randomUUID();
      const others = await add(entry);
      promised.set(entry, { others, index: null });
      const index = await awaitIndex(entry);
      promised.set(entry, { others, index });
      strictEqual((await entriesFrom(index))[0], entry, `entry ${index} is not ${entry}`);
    },
    async readAll() {
      for (const [entry, added] of promised) added.index ??= await awaitIndex(entry);
      const entries = await entriesFrom(0);
      const found = new Set(entries);
      for (const [entry, { others, index }] of promised) {
        strictEqual(entries[index!], entry, `entry ${index} is not ${entry}`);
        for (const other of others) if (!found.has(other)) await awaitIndex(other);
      }
      strictEqual(found.size, entries.length, "an entry is in the log twice");
    },
  };
}
