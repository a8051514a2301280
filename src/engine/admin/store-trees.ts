/**
 * Digest trees of a running node's replicated store, served on the admin port, so that a remote
 * comparison costs in proportion to the difference.
 *
 * `GET /store/tree` pins a snapshot and reads each row of the range once, in steps that interleave
 * with the node's other work. The tree and the snapshot live as long as that response is open. The
 * client queries them, under a name that it chose, with `/store/digests` and `/store/rows`. With
 * `of=TREE`, the new tree is built from that tree's snapshot, advanced to exactly version `at`.
 */
import { EngineError } from "../base/errors.ts";
import {
  type HttpAnswer,
  type HttpRequest,
  type JsonAnswer,
  jsonAnswer,
  NO_STORE,
  splitTarget,
} from "../http/types.ts";
import { errorLine, jsonLine } from "../kv/api/line.ts";
import {
  type DigestLevels,
  type DigestSet,
  digestLevelsOf,
  type NodeSet,
} from "../store/digest-levels.ts";
import type { StoredRows } from "../store/steps.ts";
import { versionRangeOf } from "../store/versions.ts";
import {
  keyParameter,
  numberParameter,
  overlayUpTo,
  type PinnedSnapshot,
  rowLines,
  type SnapshotProvider,
} from "./store-rows.ts";
import type { AnswerTo, ResponseLineOf } from "./table.ts";

/** Maximum tree nodes per request. The response lists their children, about 16 each. */
export const TREE_NODES_MAX = 1_024;
/** The longest that a request waits for the node to apply the requested version. */
const WAIT_MS_MAX = 30_000;
/** Scan steps between two progress lines. */
const PROGRESS_STEPS = 64;
/** The keepalive interval of an open digest tree, which is dropped after `IDLE_BEATS_MAX` idle intervals. */
const KEEPALIVE_MS = 5_000;
const IDLE_BEATS_MAX = 24;
/** An empty piece, which is yielded to let other work run without sending anything. */
const NOTHING = new Uint8Array(0);

const scanLine: (line: ResponseLineOf<"GET /store/tree">) => Uint8Array = jsonLine;

type Held = {
  readonly pinned: PinnedSnapshot;
  /** The number of responses that are reading the snapshot. The last one closes it. */
  userCount: number;
  /** Whether another tree overlays later versions on this snapshot. Only one may, which bounds their memory. */
  isBrought: boolean;
};
type OpenTree = Held & {
  readonly from: Uint8Array | undefined;
  readonly to: Uint8Array | undefined;
  readonly levels: DigestLevels;
  idleBeats: number;
};
type Wanted = Pick<OpenTree, "from" | "to"> & {
  readonly name: string;
  readonly of: string | null;
  readonly seed: number;
  readonly at: number;
};

export class StoreTrees {
  private readonly store: SnapshotProvider;
  private readonly trees = new Map<string, OpenTree>();
  /** The pinned snapshots by tree name. They are added before the tree is built, and overlays are not among them. */
  private readonly held = new Map<string, Held>();

  constructor(store: SnapshotProvider) {
    this.store = store;
  }

  async answerTree({ target, signal }: HttpRequest): Promise<HttpAnswer> {
    const { query } = splitTarget(target);
    const at = numberParameter(query, "at") ?? 0;
    const of = query.has("of") ? nameOf(query, "of") : null;
    const wanted = {
      name: nameOf(query),
      of,
      seed: (numberParameter(query, "seed") ?? 0) >>> 0, // runtimes differ on the upper half of a seed
      from: keyParameter(query, "from"),
      to: keyParameter(query, "to"),
      at,
    };
    await this.store.moved(
      at - 1,
      Math.min(numberParameter(query, "wait") ?? 0, WAIT_MS_MAX),
      signal,
    );
    return jsonLinesResponse(this.keepTree(wanted, signal));
  }

  /** Returns the children of tree nodes on one level. */
  answerDigests({ target }: HttpRequest): JsonAnswer<AnswerTo<"GET /store/digests">> {
    const { query } = splitTarget(target);
    const tree = this.named(nameOf(query));
    return jsonAnswer(
      200,
      shownDigests(tree.levels.below(nodesOf(query, tree.levels, TREE_NODES_MAX))),
    );
  }

  /** Returns the rows under tree nodes of one level; with `values=1`, also their values. */
  answerRows({ target }: HttpRequest): HttpAnswer {
    const { query } = splitTarget(target);
    const name = nameOf(query);
    const nodes = nodesOf(query, this.named(name).levels, Number.POSITIVE_INFINITY);
    return jsonLinesResponse(this.rowsBelow(name, nodes, query.get("values") === "1"));
  }

  /**
   * Streams the stored version range, scan progress, the root, then keepalives until the client
   * disconnects.
   */
  private async *keepTree(
    { name, of, seed, from, to, at }: Wanted,
    signal: AbortSignal,
  ): AsyncGenerator<Uint8Array> {
    const pinned = of === null ? this.store.pin() : await this.brought(of, at, signal);
    const tree = { pinned, from, to, userCount: 1, isBrought: false, idleBeats: 0 };
    try {
      const { first, last } = versionRangeOf(pinned.rows);
      if (last < at)
        throw new EngineError(
          "NOT_READY",
          `version ${at} was requested, but the newest applied here is ${last}`,
        );
      if (of === null && !this.held.has(name)) this.held.set(name, tree);
      yield scanLine({ first, last });
      const levels = yield* reported(digestLevelsOf(pinned.rows, { from, to }, seed), pinned);
      if (this.trees.has(name))
        throw new EngineError("USAGE", `the tree name ${name} is already in use`);
      const open = Object.assign(tree, { levels });
      this.trees.set(name, open);
      yield scanLine({ ...shownDigests(levels.top()), rows: levels.root.rowCount });
      while (open.userCount > 1 || open.idleBeats++ < IDLE_BEATS_MAX) {
        await this.store.pause(KEEPALIVE_MS, signal);
        if (signal.aborted) return;
        pinned.stepped();
        yield scanLine({});
      }
      throw new EngineError(
        "TIMEOUT",
        `tree ${name} was idle for ${(IDLE_BEATS_MAX * KEEPALIVE_MS) / 1_000} s`,
      );
    } finally {
      if (this.trees.get(name) === tree) this.trees.delete(name);
      if (this.held.get(name) === tree) this.held.delete(name);
      leave(tree);
    }
  }

  /** Advances the snapshot of tree `of` to exactly version `at`. A new snapshot might be at a later version. */
  private async brought(of: string, at: number, signal: AbortSignal): Promise<PinnedSnapshot> {
    const earlier = this.held.get(of);
    if (earlier === undefined) throw notOpen(of);
    if (earlier.isBrought)
      throw new EngineError(
        "LOG_BUSY",
        `the snapshot of tree ${of} is being advanced for another tree`,
      );
    earlier.isBrought = true;
    earlier.userCount++;
    const close = (): void => {
      earlier.isBrought = false;
      leave(earlier);
    };
    try {
      return {
        rows: await overlayUpTo(this.store, earlier.pinned.rows, at, signal),
        stepped: earlier.pinned.stepped,
        close,
      };
    } catch (error) {
      close();
      throw error;
    }
  }

  private async *rowsBelow(
    name: string,
    nodes: NodeSet,
    hasValues: boolean,
  ): AsyncGenerator<Uint8Array> {
    const tree = this.named(name);
    tree.userCount++;
    try {
      yield* rowLines(storedBelow(tree, nodes), hasValues, tree.pinned.stepped);
    } finally {
      leave(tree);
    }
  }

  private named(name: string): OpenTree {
    const found = this.trees.get(name);
    if (found === undefined) throw notOpen(name);
    found.idleBeats = 0;
    return found;
  }
}

const notOpen = (name: string): EngineError =>
  new EngineError(
    "NOT_FOUND",
    `tree ${name} is not open here: it exists only while the response of /store/tree is open`,
  );

function leave(tree: Held): void {
  tree.userCount--;
  if (tree.userCount === 0) tree.pinned.close();
}

function* storedBelow(
  { pinned, levels, ...bounds }: OpenTree,
  nodes: NodeSet,
): StoredRows & Generator {
  for (const { from, to } of levels.ranges(nodes))
    yield* pinned.rows.peekStored(from ?? bounds.from, to ?? bounds.to);
}

/** Runs a scan, one step per turn of the event loop, with occasional progress lines. */
async function* reported<T>(
  steps: Generator<number, T>,
  { stepped }: PinnedSnapshot,
): AsyncGenerator<Uint8Array, T> {
  const result: T[] = [];
  const whole = function* (): Generator<number> {
    result.push(yield* steps);
  };
  let stepCount = 0;
  for (const read of whole()) {
    stepped();
    yield ++stepCount % PROGRESS_STEPS === 0 ? scanLine({ read }) : NOTHING;
  }
  return result[0] as T;
}

export function jsonLinesResponse(pieces: AsyncGenerator<Uint8Array>): HttpAnswer {
  return {
    status: 200,
    headers: { ...NO_STORE, "content-type": "application/jsonl" },
    body: NOTHING,
    stream: withError(pieces),
  };
}

async function* withError(pieces: AsyncGenerator<Uint8Array>): AsyncGenerator<Uint8Array> {
  try {
    yield* pieces;
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    yield errorLine(error);
  }
}

// ------------------------------------------------------------------ nodes as text

/** Formats a set of tree nodes as ranges, such as `3-7,12`. */
export function nodeSetText({ nodes }: NodeSet): string {
  const parts: string[] = [];
  for (let at = 0; at < nodes.length; at++) {
    const first = nodes[at] as number;
    while (nodes[at + 1] === (nodes[at] as number) + 1) at++;
    parts.push(first === nodes[at] ? `${first}` : `${first}-${nodes[at]}`);
  }
  return parts.join(",");
}

function nodesOf(query: URLSearchParams, levels: DigestLevels, countMax: number): NodeSet {
  const level = numberParameter(query, "level") ?? 0;
  const nodes: number[] = [];
  for (const part of (query.get("nodes") ?? "").split(",")) {
    const [, first = "", last = first] = /^([0-9]{1,9})(?:-([0-9]{1,9}))?$/.exec(part) ?? [];
    const [from, to] = [Number(first), Number(last)];
    if (
      first === "" ||
      from > to ||
      from <= (nodes.at(-1) ?? -1) ||
      to >= levels.countOf(level) ||
      nodes.length + to - from >= countMax
    )
      throw new EngineError(
        "USAGE",
        `nodes: ${JSON.stringify(part)} is not one of the ${levels.countOf(level)} nodes of level ${level}, or too many were requested`,
      );
    for (let node = from; node <= to; node++) nodes.push(node);
  }
  return { level, nodes };
}

const shownDigests = (set: DigestSet): AnswerTo<"GET /store/digests"> => ({
  level: set.level,
  nodes: nodeSetText(set),
  digests: set.digests.join(""),
});

function nameOf(query: URLSearchParams, field = "tree"): string {
  const name = query.get(field) ?? "";
  if (!/^[0-9a-f]{16,64}$/.test(name))
    throw new EngineError(
      "USAGE",
      `${field} is ${JSON.stringify(name)}: expected 16 to 64 hex digits of the client's choice`,
    );
  return name;
}
