/**
 * The S3 routes of the admin port (docs/http-api.md): access keys, status, usage, and the long-running
 * jobs behind `cairn s3 gc`, `s3 scrub` and `node remove`. A job is started by a POST and polled by GET.
 * Also the metrics of the S3 service.
 */

import { EngineError } from "../../base/errors.ts";
import { type NodeId, nodeId } from "../../base/ids.ts";
import { type Future, promised, spawn, type Task } from "../../host/task.ts";
import type { Health } from "../../http/health.ts";
import {
  type BodyLimit,
  type JsonBody,
  missingField,
  readEmptyBody,
  readJsonBody,
} from "../../http/json-body.ts";
import type { Metric } from "../../http/metrics.ts";
import {
  type HttpAnswer,
  type HttpRequest,
  jsonAnswer,
  methodRefused,
  splitTarget,
} from "../../http/types.ts";
import { reseal } from "../api/data/reseal.ts";
import type { Gateway } from "../api/gateway.ts";
import {
  ALL_RIGHTS,
  credentialsOf,
  KEY_RANDOM_BYTES,
  type Keyring,
  parseGrant,
  REGION,
} from "../api/keys.ts";
import { backlogOf } from "../audit/backlog.ts";
import { emptyCollect } from "../chunks/collector.ts";
import type { S3Node } from "../chunks/node.ts";
import { catchUp, commit, scanPages } from "../chunks/ports.ts";
import { emptyCensus } from "../chunks/rebalance.ts";
import { emptyRepair } from "../chunks/repair.ts";
import type { Rows } from "../metadata/rows.ts";
import { GRANT_COUNT_MAX, keyParts, keyRow, prefixes, rowKeys } from "../metadata/schema.ts";
import { bucketNames, type QuotaRequest, readUsage, setQuota } from "./usage.ts";

const BODY_LIMIT: BodyLimit = { bytesMax: 256 * 1_024, tooLarge: "USAGE" };
const JOB_NAMES = ["expire", "collect", "scrub", "census", "relieve", "reseal"] as const;
/** `/s3/status` counts rows of each kind up to this many. */
const COUNTED_MAX = 10_000;

export type Rotated = {
  readonly secretId: string;
  readonly rootKey: string;
  /** Those that are not revoked yet, also of earlier rotations. */
  readonly oldRootKeys: readonly string[];
};

export type SecretView = {
  /** Null unless the node has the cluster's current secret. */
  keyring(): Keyring | null;
  /** Whether the store names a secret that this node does not have. */
  isWrong(): boolean;
  rotate(table: S3Node, acceptsLoss: boolean): Promise<Rotated>;
};

export type S3View = {
  url(): string | null;
  health(): Health;
  table(): S3Node | null;
  readonly secret: SecretView;
  random(length: number): Uint8Array;
};

type JobRequest = {
  readonly name: (typeof JOB_NAMES)[number];
  /** The member that `census` and `relieve` are about. */
  readonly node?: NodeId;
  readonly graceMs?: number | undefined;
  readonly isDryRun?: boolean;
};
type Job = { readonly name: string; readonly report: object; readonly done: Future<void> };
type Handler = (request: HttpRequest) => object | Promise<object>;

export class S3Admin {
  private readonly view: S3View;
  private job: Job | null = null;
  private readonly routes: ReadonlyMap<string, Handler> = new Map<string, Handler>([
    ["GET /s3/status", () => this.status()],
    ["GET /s3/access", () => this.access()],
    ["GET /s3/keys", () => promised(this.listKeys())],
    ["POST /s3/keys", async (request) => promised(this.createKey(await read(request, grantsOf)))],
    [
      "POST /s3/revoke",
      async (request) => promised(this.revokeKey(await read(request, accessKeyOf))),
    ],
    [
      "POST /s3/rotate-secret",
      async (request) => {
        const acceptsLoss = await read(request, (body) => body.flag("acceptsLoss") === true);
        return this.view.secret.rotate(this.table, acceptsLoss);
      },
    ],
    ["GET /s3/buckets", (request) => promised(bucketNames(this.table, queryOf(request)))],
    ["GET /s3/usage", (request) => promised(readUsage(this.table, queryOf(request)))],
    [
      "POST /s3/quota",
      async (request) => promised(setQuota(this.table, await read(request, quotaOf))),
    ],
    [
      "POST /s3/release-gc",
      async (request) => {
        await readEmptyBody(request);
        await promised(commit(this.table.ports, { kind: "release-gc" }));
        return { isGcHeld: false };
      },
    ],
    ["GET /s3/job", () => this.jobStatus()],
    ["POST /s3/job", async (request) => this.startJob(await read(request, jobOf))],
  ]);

  constructor(view: S3View) {
    this.view = view;
  }

  async answer(request: HttpRequest): Promise<HttpAnswer> {
    const { path } = splitTarget(request.target);
    const handler = this.routes.get(`${request.method} ${path}`);
    if (handler !== undefined) return jsonAnswer(200, await handler(request));
    const methods = ["GET", "POST"].filter((method) => this.routes.has(`${method} ${path}`));
    if (methods.length > 0) return methodRefused(request.method, methods.join(", "));
    throw new EngineError("NOT_FOUND", `${path}: there are ${[...this.routes.keys()].join(", ")}`);
  }

  private get table(): S3Node {
    const table = this.view.table();
    if (table === null) throw new EngineError("NOT_READY", "the node's store is not open");
    return table;
  }

  private get keyring(): Keyring {
    const keyring = this.view.secret.keyring();
    if (keyring === null)
      throw new EngineError("NOT_READY", "this node does not have the cluster's secret");
    return keyring;
  }

  private status(): object {
    const { ports, placement, isWithdrawn, transferCount, store } = this.table;
    const { ready, missing } = this.view.health();
    const count = (rows: Rows, prefix: Uint8Array): number =>
      rows.page(prefix, prefix, COUNTED_MAX).length;
    const counts = (rows: Rows): object => ({
      version: rows.version,
      buckets: count(rows, prefixes.bucket),
      uploads: count(rows, prefixes.upload),
      underReplicated: count(rows, prefixes.owed),
      isGcHeld: rows.has(rowKeys.gcHold()),
      ...backlogOf(rows),
    });
    const url = this.view.url();
    return {
      id: ports.self,
      url,
      gate:
        url === null
          ? "off"
          : isWithdrawn
            ? "withdrawn"
            : ready && !this.view.secret.isWrong()
              ? "open"
              : "shut",
      missing,
      isMaster: ports.leader() === ports.self,
      ...(ready ? ports.read(counts) : {}),
      transfers: transferCount,
      heldChunks: this.table.lastCollect?.held.chunks ?? 0,
      suspects: store.suspects.size,
      down: ports.members().filter((node) => placement.isDown(node)),
    };
  }

  private access(): object {
    const { accessKey, secretKey } = this.keyring.root;
    const url = this.table.ports.isGateOpen() ? this.view.url() : null;
    return { url, accessKey, secretKey, region: REGION };
  }

  private *listKeys(): Task<object> {
    const { ports } = this.table;
    yield* catchUp(ports);
    const keyring = this.view.secret.isWrong() ? null : this.keyring;
    const root = keyring?.root.accessKey;
    const oldRoots = new Set(keyring?.oldRootKeys());
    const keys: object[] =
      root === undefined
        ? []
        : [{ accessKey: root, grants: [ALL_RIGHTS], isRoot: true, isRevoked: false }];
    // biome-ignore lint/correctness/useYield: a page needs no waiting
    yield* scanPages(ports, prefixes.accessKey, function* (page) {
      for (const { key, value } of page) {
        const [accessKey, row] = [keyParts.name(key), keyRow.decode(value)];
        const { grants, isRevoked } = row;
        const isUnreadable = keyring?.isUnreadable(accessKey, row) ?? !isRevoked;
        const fault = isUnreadable ? { isUnreadable } : {};
        const former = oldRoots.has(accessKey) ? { wasRoot: true } : {};
        if (accessKey === root) Object.assign(keys[0] ?? {}, { isRevoked });
        else keys.push({ accessKey, grants, isRoot: false, isRevoked, ...fault, ...former });
      }
    });
    return { keys };
  }

  private *createKey(grants: string[]): Task<object> {
    const credentials = credentialsOf(this.view.random(KEY_RANDOM_BYTES));
    const sealed = this.keyring.seal(credentials, this.view.random);
    const { accessKey } = credentials;
    const done = yield* this.table.commit({ kind: "create-key", accessKey, sealed, grants });
    if (done.error !== "") throw new EngineError("FAILED", `the key ${accessKey} exists already`);
    return { ...credentials, grants };
  }

  private *revokeKey(accessKey: string): Task<object> {
    const { ports } = this.table;
    yield* catchUp(ports);
    const isKnown =
      /^\w{1,128}$/.test(accessKey) &&
      (ports.read((rows) => rows.has(rowKeys.accessKey(accessKey))) ||
        accessKey === this.keyring.root.accessKey);
    if (!isKnown) throw new EngineError("NOT_FOUND", `no access key ${JSON.stringify(accessKey)}`);
    yield* commit(ports, { kind: "revoke-key", accessKey });
    const isRoot = accessKey === this.view.secret.keyring()?.root.accessKey;
    return { accessKey, isRevoked: true, ...(isRoot ? { isRoot } : {}) };
  }

  private startJob({ name, node, graceMs, isDryRun }: JobRequest): object {
    const { table } = this;
    if (this.job?.done.isDone === false)
      throw new EngineError("LOG_BUSY", `${table.ports.self} is still running ${this.job.name}`);
    const run = <Report extends object>(report: Report, task: (r: Report) => Task<void>): Job => ({
      name,
      report,
      done: spawn(task(report)),
    });
    const options = {
      graceMs: graceMs ?? table.ports.settings.gcGraceMs,
      isDryRun: isDryRun === true,
    };
    if (name === "expire")
      this.job = run({ versions: 0, uploads: 0 }, (report) => table.prepareCollect(report));
    else if (name === "collect")
      this.job = run(emptyCollect(), (report) => table.collect(report, options));
    else if (name === "reseal")
      this.job = run({ keys: 0, objects: 0 }, (report) =>
        reseal(table.ports, () => this.keyring, this.view.random, report),
      );
    else if (node !== undefined && name === "census")
      this.job = run(emptyCensus(), (report) => table.census(node, report));
    else if (node !== undefined)
      this.job = run(emptyRepair(), (report) => table.relieve(node, report));
    else this.job = run(emptyRepair(), (report) => table.scrub(report));
    return this.jobStatus();
  }

  /** Throws the error that the job ended with. */
  private jobStatus(): object {
    if (this.job === null) throw new EngineError("NOT_FOUND", "no job has run since the start");
    const { name, report, done } = this.job;
    if (done.isDone) done.result();
    return { name, isDone: done.isDone, report };
  }
}

const read = <T>(request: HttpRequest, parse: (body: JsonBody) => T): Promise<T> =>
  readJsonBody(request, parse, BODY_LIMIT);

const queryOf = ({ target }: HttpRequest): Record<string, string> =>
  Object.fromEntries(splitTarget(target).query);

const accessKeyOf = (body: JsonBody): string => body.text("accessKey") ?? missingField("accessKey");

function grantsOf(body: JsonBody): string[] {
  const grants = body.texts("grants") ?? missingField("grants");
  if (grants.length > GRANT_COUNT_MAX)
    throw new EngineError("USAGE", `grants must be a list of at most ${GRANT_COUNT_MAX} strings`);
  for (const grant of grants) parseGrant(grant);
  return grants;
}

/** Only an explicit null removes a quota. */
function quotaOf(body: JsonBody): QuotaRequest {
  if (!body.has("quotaBytes")) missingField("quotaBytes");
  const bucket = body.text("bucket") ?? missingField("bucket");
  return { bucket, quotaBytes: body.count("quotaBytes") ?? null };
}

/** Only `collect` has a dry run, so the other jobs refuse the field. */
function jobOf(body: JsonBody): JobRequest {
  const name = body.oneOf("name", JOB_NAMES) ?? missingField("name");
  if (name === "census" || name === "relieve")
    return { name, node: nodeId(body.text("node") ?? missingField("node")) };
  if (name !== "collect") return { name };
  return { name, graceMs: body.count("graceMs"), isDryRun: body.flag("isDryRun") };
}

export function s3Metrics(
  table: S3Node,
  gateway: Gateway,
  isListening: boolean,
  isReady: boolean,
): Metric[] {
  const { traffic, suspects } = table.store;
  const metric = (
    type: Metric["type"],
    name: string,
    help: string,
    samples: Metric["samples"],
  ) => ({
    name,
    type,
    help,
    samples,
  });
  const requests = [...gateway.counts].map(([counted, value]) => {
    const [operation = "", status = ""] = counted.split(" ");
    return { labels: { operation, status }, value };
  });
  const states = Object.entries(table.lastCollect ?? {});
  return [
    metric("gauge", "cairn_s3_listening", "1 while the S3 port is open.", [
      { value: Number(isListening) },
    ]),
    metric("counter", "cairn_s3_requests_total", "S3 requests answered.", requests),
    metric("gauge", "cairn_s3_transfers", "Uploads and downloads in progress.", [
      { value: table.transferCount },
    ]),
    metric(
      "gauge",
      "cairn_s3_audit_backlog",
      "Records of audited buckets that are not in the log yet.",
      isReady ? [{ value: table.ports.read(backlogOf).auditBacklog }] : [],
    ),
    metric("counter", "cairn_chunk_io_bytes_total", "Bytes that the chunk store took and gave.", [
      { labels: { direction: "written" }, value: traffic.writtenBytes },
      { labels: { direction: "read" }, value: traffic.readBytes },
    ]),
    metric(
      "gauge",
      "cairn_chunk_bytes",
      "Chunk bytes on this node by state, as of the last garbage collection.",
      states.map(([state, { bytes }]) => ({ labels: { state }, value: bytes })),
    ),
    metric("gauge", "cairn_chunk_store_full", "1 while this node has no room for a new chunk.", [
      { value: Number(!table.store.chunks.hasRoom(table.ports.settings.blockBytes)) },
    ]),
    metric("gauge", "cairn_chunks_lost", "Chunks of which this node found no intact copy.", [
      { value: table.repairer.failures(true).length },
    ]),
    metric("gauge", "cairn_chunk_copies_missing", "Other copies that it could not restore.", [
      { value: table.repairer.failures(false).length },
    ]),
    metric("gauge", "cairn_chunk_suspects", "Copies reported as bad and not checked yet.", [
      { value: suspects.size },
    ]),
  ];
}
