/**
 * Reads a range of keys through etcd's API, in pages that are all of one revision.
 */
import type { LivePage } from "../../engine/backup/keys/saved-keys.ts";
import { concatBytes } from "../../engine/base/bytes.ts";
import type { JsonFields } from "../../engine/calls/http-answer.ts";
import type { ClientCluster } from "../../engine/client/cluster.ts";
import { isRequestTooLarge, listIn, requestEtcd, revisionOf } from "../../engine/client/etcd.ts";
import { prefixSpan } from "../../engine/kv/spans.ts";

const PAGE_COUNT = 10_000;
const ZERO = Uint8Array.of(0);

export type Bounds = { readonly key: string; readonly range_end: string };

export function prefixBounds(prefix: Uint8Array): Bounds {
  const { key, end } = prefixSpan(prefix);
  return { key: (key.length === 0 ? ZERO : key).toBase64(), range_end: end.toBase64() };
}

export const bytesIn = (field: unknown): Uint8Array => Uint8Array.fromBase64(String(field ?? ""));
export const behind = (row: JsonFields | undefined): string =>
  concatBytes(bytesIn(row?.["key"]), ZERO).toBase64();

/** Yields a key range in pages, all read at the revision of the first page. */
export async function* pagesOf(
  cluster: ClientCluster,
  range: Bounds & { readonly keys_only?: boolean },
  timeoutMs: number,
): AsyncGenerator<{ readonly rows: JsonFields[]; readonly revision: number }> {
  for (let [key, revision, limit] = [range.key, 0, PAGE_COUNT]; ;) {
    let page: JsonFields;
    try {
      const body = { ...range, key, revision, limit };
      page = await requestEtcd(cluster, "kv/range", body, { timeoutMs, mayRepeat: true });
    } catch (error) {
      if (!isRequestTooLarge(error) || limit === 1) throw error;
      limit = Math.ceil(limit / 8);
      continue;
    }
    revision ||= revisionOf(page);
    const rows = listIn(page, "kvs");
    yield { rows, revision };
    if (page["more"] !== true) return;
    key = behind(rows.at(-1));
  }
}

/** Yields the keys of a prefix with their values. There is at least one page. */
export async function* livePagesOf(
  cluster: ClientCluster,
  prefix: Uint8Array,
  timeoutMs: number,
): AsyncGenerator<LivePage> {
  for await (const { rows, revision } of pagesOf(cluster, prefixBounds(prefix), timeoutMs)) {
    const keys = rows.map(({ key, value, lease }) => ({
      key: bytesIn(key),
      value: bytesIn(value),
      isLeased: lease !== undefined,
    }));
    yield { keys, revision };
  }
}
