/**
 * Scrubs a node's `log` database (docs/design/log.md): reads every row, proves every tile and entry
 * against the tree's edge, and the tree against the signed checkpoints that the node holds.
 * Read-only, and safe beside the running merge.
 */

import { compareBytes, equalBytes, toHex } from "../../../base/bytes.ts";
import type { Snapshot } from "../../../base/effects.ts";
import { EngineError } from "../../../base/errors.ts";
import type { LogId } from "../../../base/ids.ts";
import type { ScrubSchedule } from "../../../host/scrub-schedule.ts";
import type { Task } from "../../../host/task.ts";
import { keyOwner, LOG_FORMAT_KEY, logKeys, nextValidKey } from "../../../store/keys.ts";
import { bytes, nullable, u53 } from "../../../wire/codec.ts";
import { record } from "../../../wire/record.ts";
import type { MerkleEdge } from "../../format/merkle.ts";
import { LogReader } from "../../format/reader.ts";
import type { MergeConfig } from "../config.ts";
import { readSth } from "../files.ts";
import { mergeRows, readEdge } from "../records.ts";
import { FINDING_COUNT_MAX, type LogFinding, readOrDamage } from "./findings.ts";
import type { KeyedSnapshot, RepairRun } from "./run.ts";
import { isSigned } from "./sources.ts";
import { walkTree } from "./tree.ts";

/** Limits on the rows read in one step. */
const PAGE_COUNT_MAX = 256;
const PAGE_BYTES_MAX = 1_024 * 1_024;
const TAG_AT = 8;

/** The scrub's saved cursor: the next row's `key`, or, once that is null, the next `leaf` to verify. */
const positionRow = record("log scrub position", { key: nullable(bytes(1_025)), leaf: u53 });

/** The minimum and maximum number of bytes after each tag in a key of `store/keys.ts`. */
const KEY_REST_BYTES: readonly (readonly [tags: string, least: number, most: number])[] = [
  ["eyfpgskn", 0, 0],
  ["oahvqrw", 8, 8],
  ["b", 8, 9],
  ["t", 9, 9],
  ["cij", 1, 32],
];

export type LogScrubReport = {
  /** The size of the tree that was checked. */
  readonly size: number;
  readonly rowCount: number;
  readonly findings: readonly LogFinding[];
};

export const keyTagOf = (key: Uint8Array): string => String.fromCharCode(key[TAG_AT] ?? 0);

/** Whether the row is a tile, a bundle or an entry. */
export const isTreeRow = (finding: LogFinding): boolean =>
  finding.kind === "row" && "otba".includes(keyTagOf(finding.key));

/** Scrubs from the saved position. The position never passes damage, so a restart finds the damage again. */
export function* scrubLog(
  run: RepairRun,
  schedule: ScrubSchedule | null = null,
): Task<LogScrubReport> {
  const { config } = run;
  const findings: LogFinding[] = [];
  const saved = schedule?.position;
  const begun = saved?.length ? positionRow.decode(saved) : { key: Uint8Array.of(0), leaf: 0 };
  function* note(key: Uint8Array | null, leaf: number): Task {
    if (schedule !== null && findings.length === 0)
      yield* schedule.reached(positionRow.encode({ key, leaf }));
  }
  let rowCount = 0;
  for (let from = begun.key; from !== null; yield* run.pause()) {
    const start: Uint8Array = from;
    yield* note(start, 0);
    const page = run.read((snap) =>
      readOrDamage(() => readPage(snap, config.log, start, findings)),
    );
    if (page instanceof EngineError)
      return { size: 0, rowCount, findings: [{ kind: "structure", detail: page.message }] };
    rowCount += page.count;
    from = page.next;
  }
  const edge = run.read((snap) => readOrDamage(() => readCheckedEdge(snap, config)));
  if (edge instanceof EngineError) {
    const key = logKeys.edge(config.log);
    if (!findings.some((each) => each.kind === "row" && equalBytes(each.key, key)))
      findings.push({ kind: "row", key, detail: edge.message });
    return { size: 0, rowCount, findings };
  }
  if (run.read((snap) => readOrDamage(() => lacksWholeLog(snap, config))) === true)
    findings.push({ kind: "structure", detail: "it has none of the signed entries" });
  const only = [{ from: begun.leaf, to: edge.size }];
  findings.unshift(...(yield* walkTree(run, edge, { only, reached: (leaf) => note(null, leaf) })));
  if (findings.length === 0) findings.push(...run.read((snap) => wrongHeads(snap, config)));
  return { size: edge.size, rowCount, findings };
}

/** Checks one page of rows. Throws STORE_CORRUPT if the keys themselves are damaged. */
function readPage(
  snap: KeyedSnapshot,
  log: LogId,
  from: Uint8Array,
  findings: LogFinding[],
): { count: number; next: Uint8Array | null } {
  let count = 0;
  let bytes = 0;
  let least = from;
  for (const key of snap.logKeys(from)) {
    const value = readOrDamage(() => snap.peek("log", key));
    const isDamaged = value instanceof EngineError;
    if (value === undefined || compareBytes(key, least) < 0 || (isDamaged && !isKey(log, key)))
      throw new EngineError("STORE_CORRUPT", `key 0x${toHex(key)} is damaged or out of place`);
    if (!isDamaged) bytes += value.length;
    else if (findings.length < FINDING_COUNT_MAX) {
      const detail = `row 0x${toHex(key)} (${keyOwner("log", key).what}) is unreadable`;
      findings.push({ kind: "row", key, detail });
    }
    const next = nextValidKey(key);
    if (next === null || ++count >= PAGE_COUNT_MAX || bytes >= PAGE_BYTES_MAX)
      return { count, next };
    least = next;
  }
  return { count, next: null };
}

function isKey(log: LogId, key: Uint8Array): boolean {
  if (equalBytes(key, LOG_FORMAT_KEY)) return true;
  const restBytes = key.length - TAG_AT - 1;
  return (
    equalBytes(key.subarray(0, TAG_AT), log) &&
    KEY_REST_BYTES.some(
      ([tags, least, most]) =>
        tags.includes(keyTagOf(key)) && restBytes >= least && restBytes <= most,
    )
  );
}

/** Reads the right edge. A missing one looks like an empty tree, so other rows are checked too. */
export function readCheckedEdge(snap: Snapshot, { log, self, primary }: MergeConfig): MerkleEdge {
  const edge = readEdge(snap, log);
  const isLost = readOrDamage(() =>
    self === primary
      ? new LogReader(snap, log).hashAt(0) !== null
      : mergeRows.copy(snap, log).verifiedSize > 0,
  );
  if (edge.size === 0 && isLost === true)
    throw new EngineError("STORE_CORRUPT", "the edge of the tree is missing");
  return edge;
}

/** Whether this is a primary on a new disk. It must fetch its log, as no one sends it a copy. */
export function lacksWholeLog(snap: Snapshot, config: MergeConfig): boolean {
  const row = config.self === config.primary ? mergeRows.register(snap, config.log) : null;
  return (
    row?.primary === config.self &&
    (row.head?.size ?? 0) > 0 &&
    readSth(snap, config).kind === "missing" &&
    readEdge(snap, config.log).size === 0
  );
}

function wrongHeads(snap: Snapshot, config: MergeConfig): LogFinding[] {
  const { log } = config;
  return [mergeRows.published, mergeRows.cosigned].flatMap((read): LogFinding[] => {
    const head = readOrDamage(() => read(snap, log));
    if (head === null) return [];
    if (head instanceof EngineError) return [{ kind: "structure", detail: head.message }];
    const root = readOrDamage(() => new LogReader(snap, log).rootAt(head.size));
    if (root instanceof Uint8Array && equalBytes(root, head.root) && isSigned(config, head))
      return [];
    const detail = `the tree does not have the signed root of size ${head.size}, ${toHex(head.root)}`;
    return [{ kind: "structure", detail }];
  });
}
