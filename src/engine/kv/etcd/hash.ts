/**
 * The checksum of `HashKV`, which a worker thread computes (docs/design/lanes.md). It covers the keys
 * as they were at one revision, and not how they are stored, so it is the same on all nodes.
 */
import { crc32 } from "node:zlib";
import { invariant } from "../../base/invariant.ts";
import type { LargeRead } from "../../paxos/services/large-read.ts";
import { KvFault, type KvFaultCode, type KvRange } from "../commands.ts";
import { findRange, keyStateBytes, RangeMatches, splitIntoParts, WorkBudget } from "../range.ts";
import { kvStateOf } from "../schema.ts";
import { kvViewOf, withValue } from "../stored.ts";
import { unlimitedRange } from "../txn.ts";
import { largeRangeRead } from "./long-answers.ts";

const STEP_ROWS = 1_024;
const STEP_BYTES = 4 * 1_024 * 1_024;
export const EVERY_KEY = { key: Uint8Array.of(0), end: Uint8Array.of(0) };

const rangeAt = (revision: number): KvRange => ({ ...unlimitedRange(EVERY_KEY), revision });

type Hashed = { readonly hash: number; readonly revision: number; readonly compacted: number };

/** Hashes all keys at a revision, where 0 means the newest. The result always reports the newest revision. */
export const hashKvRead: LargeRead<{ readonly revision: number }, Hashed | KvFaultCode> = {
  name: "hash.keys",
  spansOf: ({ revision }) =>
    largeRangeRead.spansOf?.({
      range: rangeAt(revision),
      known: undefined,
      encoding: "protobuf",
      header: {},
    }) ?? [],
  *run({ view }, { revision }) {
    const state = kvStateOf(view);
    invariant(state !== null, "the etcd API reads a store that has revisions");
    const source = kvViewOf(view, state);
    const range = rangeAt(revision);
    const found = new RangeMatches(range);
    const meter = new WorkBudget(STEP_ROWS, STEP_BYTES);
    const reading = findRange(range, source, meter, { found });
    try {
      for (let hash = 0; ;) {
        const step = reading.next();
        for (const part of splitIntoParts(
          step.done === true ? step.value.heads : found.take(),
          keyStateBytes,
        )) {
          for (const head of part) {
            const { key, value, createRevision, modRevision, version, lease } = withValue(
              source,
              head,
            );
            const numbers = [key.length, value.length, createRevision, modRevision, version, lease];
            for (const bytes of [`${numbers} `, key, value])
              if (bytes.length > 0) hash = crc32(bytes, hash);
          }
          yield;
        }
        if (step.done === true)
          return { hash, revision: state.revision, compacted: state.compacted };
        yield;
        meter.rows = STEP_ROWS;
        meter.bytes = STEP_BYTES;
      }
    } catch (error) {
      if (error instanceof KvFault) return error.fault;
      throw error;
    }
  },
};

export const READS = [hashKvRead];
