/**
 * The routes of the admin port (docs/http-api.md). The server admits, checks and dispatches requests
 * by this table, and clients build requests and check answers by it. In a path, `:name` and
 * `:snapshot` stand for one segment, and `*` for the rest.
 */
import type { ErrorCode } from "../base/errors.ts";
import {
  byName,
  flag,
  integer,
  list,
  number,
  oneOf,
  optional,
  orNull,
  type ReceivedJson,
  type Shape,
  text,
  texts,
  uint,
  uncheckedObject,
} from "../base/shape.ts";
import type { Audience } from "../http/access.ts";
import { requestLineSchema } from "../requests/line.ts";
import { requestPageSchema } from "../requests/search.ts";
import { traceNewsSchema } from "../requests/trace.ts";
import {
  accessKey,
  clusterMap,
  clusterRolesSchema,
  codingSummary,
  comparisonSchema,
  dataDisk,
  machineSchema,
  mapMember,
  nodeStatus,
  overviewSchema,
  owedSchema,
  reducedAllowance,
  reservationSchema,
  s3Status,
  scrubResult,
  settingReportSchema,
  snapshotSchema,
  transactionSchema,
  trimSchema,
  volumeSchema,
  waitSchema,
} from "./answers.ts";
import { jobSchema } from "./job-answers.ts";

export type RouteSpec = {
  /** Who may call the route besides the administrator. No route for readers returns a value or a secret. */
  readonly who?: Audience;
  readonly hasHead?: true;
  /** The allowed query parameters. A write rejects any other. */
  readonly query?: readonly string[];
  /** Whether a write evaluates If-Match and If-None-Match. */
  readonly isConditional?: true;
  /** Whether a write may be sent again after an unknown outcome. A late copy must do no harm either. */
  readonly isRepeatable?: true;
  /** The allowed fields of a POST body. If this is absent, the handler reads the body itself. */
  readonly body?: { readonly [field: string]: Shape };
  readonly bodyLimit?: { readonly bytesMax: number; readonly tooLarge: ErrorCode };
  /** The schema of the response. It is absent if the response is not one JSON object. */
  readonly answer?: Shape;
  /** The schema of each line, if the response is a stream of JSON lines. */
  readonly line?: Shape;
  /** The largest response that a client accepts, if it differs from the default. */
  readonly answerBytesMax?: number;
};

const KIB = 1_024;
const MIB = 1_024 * KIB;
const REPORT = { who: "reader", hasHead: true } as const;
const KEYS = { who: "application", query: ["consistency"], isConditional: true } as const;
const VOLUME_READ = { who: "reader", query: ["consistency"] } as const;
const S3_POST = { bodyLimit: { bytesMax: 256 * KIB, tooLarge: "USAGE" } } as const;
const bodyUpTo = (bytesMax: number): NonNullable<RouteSpec["bodyLimit"]> => ({
  bytesMax,
  tooLarge: "HTTP_BODY_TOO_LARGE",
});

const someText = optional(text);
const someFlag = optional(flag);
const someInteger = optional(integer);
const someCount = optional(uint);
/** The fields of a store scan's lines: first the range of stored versions, then the number of rows read so far. */
const scan = { first: someCount, last: someCount, read: someCount };
const memberKeys = { key: someText, cosignerKey: someText, receiptKey: someText };
const token = { name: text, grants: texts, certificate: flag, isRotating: someFlag };
const authority = { cluster: text, certificate: text, isRotating: flag };
const usage = { count: uint, bytes: number };
const newVolume = {
  name: someText,
  mirrors: someInteger,
  on: optional(texts),
  writeQuorum: someInteger,
  answer: someText,
  exclusive: someFlag,
  reuseName: someFlag,
  claim: optional(orNull(text)),
  claimOrigin: optional(orNull(text)),
  snapshotSchedule: someText,
};

export const ROUTES = {
  "GET /kv/": { who: "application", hasHead: true },
  "GET /kv/*": { who: "application", hasHead: true },
  // Writes are always linearizable, which satisfies any `consistency`.
  "PUT /kv/*": { ...KEYS, query: ["consistency", "ttl"] },
  "DELETE /kv/*": KEYS,
  // The etcd API has its own table of methods and messages.
  "ANY /v3/*": { who: "application" },
  "GET /tokens": { answer: { tokens: list(token) }, answerBytesMax: 128 * MIB },
  "POST /tokens": {
    body: { name: text, grants: optional(texts), certificate: someFlag },
    bodyLimit: bodyUpTo(128 * KIB),
    answer: { ...token, token: orNull(text) },
  },
  "POST /tokens/rotate": {
    body: { name: text, finish: someFlag },
    answer: { name: text, token: orNull(text) },
  },
  "POST /store/record": {
    body: { name: text, value: optional(text) },
    bodyLimit: bodyUpTo(2 * MIB),
    answer: { value: orNull(text) },
  },
  // `command` is an encoded command of kv/restore.ts, in base64.
  "POST /store/restore": {
    body: { command: text },
    bodyLimit: bodyUpTo(5 * MIB),
    answer: { revision: uint, more: flag },
  },
  "POST /tokens/revoke": { body: { name: text }, answer: {} },

  "GET /config": {
    answer: {
      id: text,
      isShared: flag,
      failure: orNull(text),
      settings: list(settingReportSchema),
    },
  },
  // Each value is JSON. Null takes the last command for that key back.
  "POST /config": {
    body: { values: byName(orNull(text)) },
    bodyLimit: bodyUpTo(256 * KIB),
    answer: {},
  },

  "GET /authority": {
    who: "anyone",
    query: ["nonce", "plain"],
    answer: { ...authority, proofs: texts },
  },
  "POST /authority/rotate": { body: { finish: someFlag }, answer: authority },

  "GET /health": {
    who: "anyone",
    hasHead: true,
    answer: { missing: optional(list({ step: text })) },
  },
  "GET /livez": { who: "anyone", hasHead: true, answer: {} },
  "GET /readyz": { who: "anyone", hasHead: true, answer: {} },
  "GET /status": { who: "submitter", hasHead: true, answer: nodeStatus },
  "GET /metrics": REPORT,
  "GET /events": { ...REPORT, answer: { events: list({ time: text, level: text, text }) } },
  "GET /peers": { ...REPORT, answer: { unreached: texts } },
  "GET /unfinished": {
    ...REPORT,
    answer: { volumes: texts, buckets: texts, imports: texts },
  },
  "POST /unfinished/import": {
    who: "application",
    body: { id: text, hasEnded: flag },
    answer: { wasUnfinished: flag },
  },
  "POST /unfinished/abandon-imports": { body: {}, answer: { abandoned: uint } },
  "GET /doctor": { ...REPORT, answer: machineSchema },
  "GET /waiting": {
    hasHead: true,
    answer: {
      requests: list({ ...waitSchema, key: orNull(text) }),
      backlog: optional(list(owedSchema)),
      isPartial: flag,
    },
  },
  "GET /overview": { ...REPORT, answer: overviewSchema },
  "GET /overview/findings": {
    ...REPORT,
    answer: { findings: list({ check: text, node: orNull(text), problem: text, fix: text }) },
  },
  "GET /overview/metrics": REPORT,
  "GET /requests": {
    query: ["filter", "limit", "cursor"],
    answer: requestPageSchema,
    answerBytesMax: 64 * MIB,
  },
  "GET /requests/trace": {
    query: ["filter"],
    line: { lines: list(requestLineSchema), news: list(traceNewsSchema) },
  },
  "POST /capture": { body: { key: text, part: oneOf("store", "data") } },
  "POST /drain": { body: {}, answer: {} },
  "POST /disks/use": { body: { dir: text }, answer: dataDisk },
  "POST /drain/reserve": {
    body: reservationSchema,
    answer: { reserved: orNull(reservationSchema), isNew: flag },
  },
  "POST /drain/cancel": { body: { id: text, run: someText }, answer: { wasReserved: flag } },
  "POST /drain/wait": { body: { reason: text }, answer: { isLetGo: flag } },
  "POST /drain/let-go": { body: {}, answer: { wasWaiting: flag } },
  "GET /finalize": {
    answer: { isFinalized: flag, obstacle: orNull(text), release: uint },
  },
  "POST /finalize": { body: {}, answer: { wasFinalized: flag } },

  "GET /members": { ...REPORT, answer: { ...clusterMap, nonVoters: optional(list(mapMember)) } },
  "GET /members/config": { answer: { config: text, witnessPolicy: orNull(text) } },
  "GET /members/roles": { query: ["mayBeDown"], answer: clusterRolesSchema },
  "POST /members/amend": {
    body: {
      id: text,
      roles: optional(list(oneOf("secondary", "storage", "frontend"))),
      votes: someFlag,
      isLeaving: someFlag,
      refusesEntries: someFlag,
      ifVersion: someCount,
      lowerQuorums: someFlag,
      mayBeDown: someText,
    },
    answer: { version: uint },
  },
  "POST /members/zone": { body: { id: text, zone: text }, answer: {} },
  "POST /members/change": {
    body: {
      what: oneOf("add", "replace"),
      id: text,
      rank: someCount,
      birth: text,
      was: someText,
      ...memberKeys,
      peer: someText,
      log: someText,
      admin: someText,
      isMoved: someFlag,
    },
    answer: clusterMap,
  },
  "POST /members/remove": { body: { id: text, lowerQuorums: someFlag }, answer: clusterMap },
  "POST /members/keys": { body: { id: someText, ...memberKeys, isDecided: someFlag }, answer: {} },

  "POST /paxos/trim": { body: {}, answer: { ...trimSchema, version: uint } },
  "POST /sync/force": { body: {}, answer: {} },
  "POST /sync/pause": { body: { after: someText, forMs: someCount }, answer: {} },
  "POST /sync/resume": { body: { isOneStep: someFlag }, answer: {} },
  "GET /sync/trace": { hasHead: true, query: ["what", "kind", "peer", "all"] },
  "GET /store/tree": {
    hasHead: true,
    query: ["tree", "seed", "at", "wait", "of", "from", "to"],
    line: { ...scan, rows: someCount, level: someInteger, nodes: someText, digests: someText },
  },
  "GET /store/digests": {
    hasHead: true,
    query: ["tree", "level", "nodes"],
    answer: { level: integer, nodes: text, digests: text },
  },
  "GET /store/rows": {
    hasHead: true,
    query: ["tree", "level", "nodes", "values"],
    line: {
      key: someText,
      wroteAt: someCount,
      checksum: someText,
      bytes: someCount,
      value: someText,
      end: someCount,
    },
  },
  "GET /store/digest": { hasHead: true, line: { ...scan, digest: someText } },
  "GET /store/touched": {
    hasHead: true,
    query: ["after", "upTo"],
    answer: { keys: texts, ranges: list(texts) },
    answerBytesMax: 256 * MIB, // 100,000 keys of about 1,000 bytes each, in hex
  },
  "POST /store/compact": {
    body: {},
    answer: {
      files: orNull(list({ file: text, rows: uint, bytesBefore: uint, bytesAfter: uint })),
    },
  },

  "GET /log/scrub": { query: ["ticket"], answer: { result: orNull(scrubResult) } },
  "POST /log/scrub": {
    body: { mode: oneOf("check", "repair", "rebuild") },
    answer: { ticket: text },
  },
  "POST /log/receipt-keys": {
    body: { note: orNull(text) },
    bodyLimit: bodyUpTo(256 * KIB),
    answer: { note: text },
  },
  "POST /log/resume": {
    body: { checkpoint: someText, acceptsFork: someFlag },
    bodyLimit: bodyUpTo(256 * KIB),
    answer: { size: uint },
  },
  "POST /log/promote": {
    body: { epoch: uint, backupquorum: uint, key: someText },
    answer: { epoch: uint, size: uint },
  },

  "GET /volumes": {
    ...VOLUME_READ,
    answer: { volumes: list(volumeSchema), mayBeOutdated: someFlag },
  },
  "POST /volumes": {
    body: {
      ...newVolume,
      sizeBytes: someInteger,
      isNew: someFlag,
      ifUnused: someFlag,
      restore: someText,
    },
    // With `ifUnused` or `restore`, the answer is empty if nothing was created. Otherwise it is the status.
    answer: {},
  },
  "GET /volumes/:name": { ...VOLUME_READ, answer: { ...volumeSchema, mayBeOutdated: someFlag } },
  "DELETE /volumes/:name": { query: ["snapshots", "expected"], answer: { retired: texts } },
  "GET /volumes/:name/txns": { answer: { txns: list(transactionSchema) } },
  "POST /volumes/:name/resync": {
    isRepeatable: true,
    body: { mirror: someText },
    answer: volumeSchema,
  },
  "POST /volumes/:name/set": {
    body: {
      answer: someText,
      writeQuorum: someInteger,
      mirrors: someInteger,
      exclusive: someFlag,
      admit: someText,
      heir: someText,
      claim: newVolume.claim,
      claimOrigin: newVolume.claimOrigin,
      snapshotSchedule: someText,
    },
    answer: volumeSchema,
  },
  "POST /volumes/:name/assign": {
    isRepeatable: true,
    body: { expected: orNull(text), attachment: orNull(text), machine: orNull(text) },
    answer: { ...volumeSchema, isCommitted: flag },
  },
  "POST /volumes/:name/formatted": {
    isRepeatable: true,
    body: { attachment: text },
    answer: volumeSchema,
  },
  "POST /volumes/:name/detach": { body: { host: text }, answer: volumeSchema },
  "POST /volumes/:name/add-mirror": { body: { node: someText }, answer: volumeSchema },
  "POST /volumes/:name/remove-mirror": {
    body: { node: someText, keepWriteQuorum: someFlag },
    answer: volumeSchema,
  },
  "POST /volumes/:name/verify": {
    body: { first: someInteger, deep: someFlag, repair: someFlag, mirrors: optional(texts) },
    answer: comparisonSchema,
  },
  "POST /volumes/:name/recover": { body: { acceptLoss: someFlag }, answer: volumeSchema },
  "POST /volumes/:name/resize": {
    isRepeatable: true,
    body: { sizeBytes: someInteger },
    answer: volumeSchema,
  },
  "PUT /volumes/:name/data": { query: ["offset", "restore", "stage"] },
  "POST /volumes/:name/snapshots/:snapshot/restore": {
    isRepeatable: true,
    body: { restore: someText, stage: uint, takenMs: uint, isScheduled: flag, nextBase: text },
    answer: {},
  },
  "POST /volumes/:name/finish-restore": { body: { restore: text }, answer: {} },
  "GET /volumes/:name/snapshots": {
    query: ["space"],
    answer: { snapshots: list(snapshotSchema), isFreeing: flag },
  },
  "POST /volumes/:name/flatten": {
    isRepeatable: true,
    body: {},
    answer: { isFlat: flag, doneBytes: uint, sizeBytes: uint },
  },
  "POST /volumes/:name/snapshots": { body: { name: someText }, answer: snapshotSchema },
  "DELETE /volumes/:name/snapshots/:snapshot": { answer: {} },
  "POST /volumes/:name/snapshots/:snapshot/rollback": { body: {}, answer: {} },
  "POST /volumes/:name/snapshots/:snapshot/clone": { body: newVolume, answer: volumeSchema },
  "GET /volumes/:name/snapshots/:snapshot/changes": {
    query: ["offset", "since"],
    answer: { ranges: list({ offset: uint, bytes: uint }), isFull: flag, next: uint },
  },
  "GET /volumes/:name/snapshots/:snapshot/data": { query: ["offset", "length"] },
  "POST /csi/site-mark": { isRepeatable: true, body: { name: text, mark: text }, answer: {} },

  "GET /s3/status": { who: "reader", answer: s3Status },
  "GET /s3/access": {
    answer: {
      url: orNull(text),
      publicUrl: optional(text),
      accessKey: text,
      secretKey: text,
      region: text,
      timeMs: integer,
      node: { id: text, fingerprint: text },
    },
  },
  "GET /s3/keys": {
    query: ["digests"],
    answer: { keys: list(accessKey) },
    answerBytesMax: 64 * MIB,
  },
  "POST /s3/keys": {
    ...S3_POST,
    body: { grants: texts },
    answer: { accessKey: text, secretKey: text },
  },
  /** Like `POST /s3/keys`, with a name or a given key. */
  "POST /s3/add-key": {
    ...S3_POST,
    body: {
      grants: texts,
      name: someText,
      accessKey: someText,
      secretKey: someText,
      expiresMs: optional(uint),
    },
    answer: { accessKey: text, secretKey: text },
  },
  "GET /s3/identities": {
    answer: {
      groups: list({ name: text, isDisabled: flag, policies: texts, members: texts }),
      policies: list({ name: text, isBuiltIn: flag, text, users: texts, groups: texts }),
      issuers: list({ name: text, url: orNull(text), audience: text, policyClaim: orNull(text) }),
      roles: list({
        name: text,
        issuer: text,
        isForEveryone: flag,
        policies: texts,
        subjects: texts,
        groups: texts,
        claims: optional(texts),
      }),
    },
    answerBytesMax: 64 * MIB,
  },
  "POST /s3/identities": {
    ...S3_POST,
    body: {
      changes: uncheckedObject<object>(),
      expects: optional(oneOf("absent", "present", "add", "remove")),
    },
    answer: { secrets: byName(text), disabledAccounts: optional(texts) },
  },
  "POST /s3/check-issuer": {
    ...S3_POST,
    body: { name: text },
    answer: { iss: orNull(text), problem: orNull(text) },
  },
  "POST /s3/revoke-subject": {
    ...S3_POST,
    body: { issuer: text, subject: text },
    answer: { issuer: text, subject: text },
  },
  "POST /s3/update-key": {
    ...S3_POST,
    body: {
      accessKey: text,
      grants: optional(texts),
      name: someText,
      ifDigest: someText,
      secretKey: someText,
      isDisabled: someFlag,
      expiresMs: optional(orNull(uint)),
    },
    answer: { accessKey: text, grants: texts, disabledAccounts: optional(texts) },
  },
  "POST /s3/revoke": {
    ...S3_POST,
    body: { accessKey: text, ifDigest: someText, freesName: someFlag },
    answer: { isRoot: someFlag },
  },
  "POST /s3/rotate-secret": {
    ...S3_POST,
    body: { acceptsLoss: someFlag },
    answer: { rootKey: text, oldRootKeys: texts },
  },
  "GET /s3/buckets": { query: ["after"], answer: { buckets: texts } },
  "GET /s3/usage": {
    query: ["bucket", "prefix", "from"],
    answer: {
      current: usage,
      older: usage,
      parts: usage,
      quotaBytes: orNull(uint),
      next: orNull(text),
    },
  },
  "POST /s3/quota": {
    ...S3_POST,
    // Only an explicit null removes a quota.
    body: { bucket: text, quotaBytes: orNull(uint), ifQuotaBytes: optional(orNull(uint)) },
    answer: { isSet: flag, usedBytes: number },
  },
  "POST /s3/coding": { ...S3_POST, body: { isStandardCoded: flag }, answer: codingSummary },
  "GET /s3/class": { query: ["bucket"], answer: { storageClass: text, form: text } },
  "POST /s3/class": {
    ...S3_POST,
    body: { bucket: text, storageClass: oneOf("STANDARD", "REDUCED_REDUNDANCY") },
    answer: { storageClass: text, form: text },
  },
  "GET /s3/allow-reduced": { query: ["bucket"], answer: reducedAllowance },
  "POST /s3/allow-reduced": {
    ...S3_POST,
    body: { bucket: optional(text), isAllowed: flag },
    answer: reducedAllowance,
  },
  "POST /s3/restart-audit": {
    ...S3_POST,
    body: { bucket: text, replaces: text },
    answer: { auditId: text },
  },
  "POST /s3/release-gc": { body: {}, answer: {} },
  "GET /s3/job": { answer: jobSchema },
  "POST /s3/job": {
    ...S3_POST,
    body: {
      name: oneOf("expire", "collect", "scrub", "census", "relieve", "reseal"),
      node: someText,
      graceMs: someCount,
      isDryRun: someFlag,
    },
    answer: jobSchema,
  },

  "POST /backup/hold": {
    body: { id: text, ms: someCount },
    answer: { cluster: text, node: text },
  },
  "GET /backup/rows": {},
  "POST /backup/chunks": { body: { spans: texts }, bodyLimit: bodyUpTo(64 * KIB) },
  "POST /backup/secrets": {
    body: {},
    answer: {
      origin: text,
      logKey: text,
      logSeed: orNull(text),
      secrets: texts,
      config: text,
      witnessPolicy: optional(orNull(text)),
      clientCa: optional(orNull(text)),
      isTrial: someFlag,
      protections: optional(texts),
    },
  },
  "POST /backup/take-over": {
    isRepeatable: true,
    body: { isDryRun: someFlag },
    answer: { source: text, wasTrial: flag, hadTakenOver: flag, settings: texts },
  },
  "POST /backup/done": { body: { ageMs: uint }, answer: {} },
} as const satisfies Record<`${string} /${string}`, RouteSpec>;

export type AdminRouteTable = typeof ROUTES;
export type AdminRouteName = keyof AdminRouteTable;
/** The routes whose answer is one JSON object. */
export type JsonRoute = {
  [R in AdminRouteName]: AdminRouteTable[R] extends { answer: Shape } ? R : never;
}[AdminRouteName];

export type AnswerTo<R extends AdminRouteName> = AdminRouteTable[R] extends { answer: infer S }
  ? ReceivedJson<S>
  : never;
export type ResponseLineOf<R extends AdminRouteName> = AdminRouteTable[R] extends { line: infer S }
  ? ReceivedJson<S>
  : Readonly<Record<string, unknown>>;
export type BodyOf<R extends AdminRouteName> = AdminRouteTable[R] extends { body: infer S }
  ? ReceivedJson<S>
  : never;
export type QueryOf<R extends AdminRouteName> = AdminRouteTable[R] extends {
  query: readonly (infer Name extends string)[];
}
  ? Name
  : never;

export const DEFAULT_BODY_LIMIT = bodyUpTo(4 * KIB);

/** Request header: the client gives up after this many milliseconds. */
export const TIMEOUT_HEADER = "x-cairn-timeout-ms";
export const CALL_TIMEOUT_MS_MAX = 999_999_999;
/** Request header: the ID of the cluster that the client means, in hex. */
export const CLUSTER_HEADER = "x-cairn-cluster";
/** The path prefix of a request that the admin port relays: `/via/NODE/PORT/…`. */
export const RELAY_PATH = "/via/";
/** Request header: authorizes at the relay, if the target port needs the Authorization header for itself. */
export const RELAY_HEADER = "x-cairn-authorization";
/** Request header: the Host that was signed, which the relay puts back for the S3 port. */
export const HOST_HEADER = "x-cairn-host";
/** Request header: the name of the target node. Any other node relays the request to it. */
export const MEMBER_HEADER = "x-cairn-member";
/** Error response header: this release does not know the `route`, or a `field` of the body. */
export const UNKNOWN_HEADER = "x-cairn-unknown";

/** The header of `GET /health` by which a node spares its caller the look at the release in `GET /status`. */
export const RELEASE_HEADER = "x-cairn-release";
