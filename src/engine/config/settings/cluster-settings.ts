/**
 * The part of the table of settings that has one value for the whole cluster.
 */
import { SCRUB_PERIOD_MS } from "../../host/scrub-schedule.ts";
import { ETCD_LIMITS, ETCD_LIMITS_MAX } from "../../kv/settings.ts";
import { DEFAULT_SITE_NAMES } from "../../s3/api/website/hosts.ts";
import { DEFAULT_SETTINGS } from "../../s3/chunks/deps.ts";
import { INLINE_BYTES_MAX } from "../../s3/metadata/schema.ts";
import { VOLUME_LIMITS } from "../../volume/host.ts";
import { endpointUrlSchema } from "../publish-config.ts";
import {
  choiceSchema,
  durationSchema,
  flagSchema,
  integerSchema,
  listSchema,
  sizeSchema,
  textSchema,
} from "../toml-section.ts";
import { webhookTokenSchema, webhookUrlSchema } from "../webhook-config.ts";
import type { SettingSpec } from "./entry.ts";
import {
  bytesSchema,
  domainSchema,
  isChosen,
  MIB,
  periodSchema,
  proxySchema,
  publicUrlSchema,
  rateSchema,
  targetSchema,
  wordSchema,
  wordsIn,
} from "./schemas.ts";

/** The member limit, far above what one primary should serve. Each member costs a link and two processes. */
export const MEMBERS_MAX = 64;
/** The scrub period for the store and the log, which are small compared with volumes and objects. */
const ROWS_SCRUB_PERIOD_MS = 600_000;

/** Reads `--log-kind`. Throws BAD_OPTION. */
export const isRekorKind = (kind: string): boolean => !isChosen("log-kind", kind, "plain", "rekor");

export const CLUSTER_SETTINGS = {
  "listen.proxies": {
    kind: ["cluster", "public", "live", "inward", "protection"],
    schema: listSchema(proxySchema),
    option: {
      name: "proxies",
      value: "ADDRESS,…",
      description: "the addresses or ranges of proxies that name their clients in X-Forwarded-For",
      read: wordsIn,
    },
    help: "The addresses and ranges of [proxies](docs/reference/installing.md#proxies) that name their clients",
  },
  "merge.backupquorum": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: integerSchema(0, MEMBERS_MAX),
    defaultText: "1",
    help: "How many secondaries must verify an entry before it is signed",
  },
  "merge.storagequorum": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: integerSchema(1, MEMBERS_MAX),
    defaultText: "2",
    help: "How many storage nodes must have an entry before its receipt",
  },
  "merge.promiseMs": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: periodSchema(1),
    default: 60_000,
    help: "The time within which a receipt promises inclusion",
  },
  "merge.intervalMs": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: periodSchema(1),
    default: 50,
    help: "The interval at which the merge takes a stream of entries. A lone entry does not wait for it. Raise it for a witness that limits its rate",
  },
  "merge.cosign": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: choiceSchema("prefer", "require"),
    default: "prefer",
    help: '`"require"` publishes nothing without `backupquorum` cosignatures',
  },
  "merge.cosignWaitMs": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: periodSchema(1),
    default: 200,
    help: "How long the primary waits for those",
  },
  "merge.storageKeepMs": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: periodSchema(1),
    default: 3_600_000,
    help: "How long a storage node keeps its copy of a signed entry",
  },
  "merge.failover": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: choiceSchema("off", "auto"),
    default: "off",
    defaultText: '`"off"`, but `"auto"` in a cluster that began with `--peers`',
    help: '`"auto"` lets a secondary [promote itself](docs/log.md#change-the-primary)',
  },
  "merge.witnessPolicy": {
    kind: ["cluster", "public", "restart", "destination", "ordinary"],
    schema: textSchema("a path", /^[^\0]+$/),
    help: "The file that lists the [witnesses](docs/log.md#witnesses)",
  },
  "merge.publish": {
    kind: ["cluster", "public", "restart", "destination", "ordinary"],
    schema: listSchema(targetSchema),
    help: "The [targets](docs/log.md#publish-to-a-directory-or-s3) that the primary keeps current",
  },
  "merge.scrubPeriodMs": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: periodSchema(1_000),
    default: ROWS_SCRUB_PERIOD_MS,
    help: "How often a node reads its whole log",
  },
  "publish.endpoint": {
    kind: ["cluster", "public", "restart", "destination", "ordinary"],
    schema: endpointUrlSchema,
    defaultText: "from the `AWS_` variables",
    help: "The address of the store that has the targets in S3",
  },
  "publish.region": {
    kind: ["cluster", "public", "restart", "destination", "ordinary"],
    schema: wordSchema,
    defaultText: "the same",
    help: "Its region",
  },
  "publish.accessKey": {
    kind: ["cluster", "public", "restart", "destination", "ordinary"],
    schema: wordSchema,
    defaultText: "the same",
    help: "The access key for it",
  },
  "publish.secretKey": {
    kind: ["cluster", "secret", "restart", "destination", "ordinary"],
    schema: wordSchema,
    defaultText: "the same",
    help: "That key's secret",
  },
  "log.rekor": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: flagSchema,
    default: false,
    option: {
      name: "log-kind",
      value: "KIND",
      description: "plain, or rekor for a log that only ever takes Sigstore's entries",
      read: (kind: string) => isRekorKind(kind) || undefined,
    },
    help: "Makes an empty log a [Rekor log](docs/sigstore.md), once every member runs with it",
  },
  "store.historyBytes": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: bytesSchema(0),
    default: 256 * MIB,
    help: "How much of the past revisions is kept",
  },
  "store.requestBytesMax": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: sizeSchema(1_024, ETCD_LIMITS_MAX.requestBytesMax),
    default: ETCD_LIMITS.requestBytesMax,
    help: "etcd's `--max-request-bytes`, up to 3 MiB",
  },
  "store.txnOpsMax": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: integerSchema(1, ETCD_LIMITS_MAX.txnOpsMax),
    default: ETCD_LIMITS.txnOpsMax,
    help: "etcd's `--max-txn-ops`, up to 1,024",
  },
  "store.progressMs": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: durationSchema(100, ETCD_LIMITS_MAX.progressMs),
    default: ETCD_LIMITS.progressMs,
    help: "How often a quiet watch gets a progress notice, if it asked for them",
  },
  "store.scrubPeriodMs": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: periodSchema(1_000),
    default: ROWS_SCRUB_PERIOD_MS,
    help: "How often a node reads its whole store",
  },
  "volumes.spreadBytesPerSecond": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: rateSchema("no moves"),
    default: VOLUME_LIMITS.spreadBytesPerSecond,
    help: "The rate at which mirrors move to other zones. With 0, none moves",
  },
  "volumes.replaceMs": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: periodSchema(0),
    default: VOLUME_LIMITS.replaceMs,
    help: "How long a mirror may be away or full before it is replaced. 0 means for ever",
  },
  "volumes.onOutage": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: choiceSchema("wait", "error"),
    default: VOLUME_LIMITS.onOutage,
    help: 'With `"error"`, a request that a volume cannot serve fails with EIO after 30 s',
  },
  "volumes.scrubPeriodMs": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: periodSchema(1_000),
    default: SCRUB_PERIOD_MS,
    help: "How often every mirror is read",
  },
  "s3.gateway": {
    kind: ["cluster", "public", "restart", "inward", "ordinary"],
    schema: choiceSchema("all", "slaves-only"),
    default: DEFAULT_SETTINGS.gateway,
    help: '`"slaves-only"` makes the leader [close its S3 port](docs/reference/s3-api.md#dedicating-the-leader)',
  },
  "s3.reads": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: choiceSchema("linearizable", "local"),
    default: "linearizable",
    help: 'With `"local"`, a read does not ask the leader, and may be stale',
  },
  "s3.domain": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: domainSchema,
    option: {
      name: "s3-domain",
      value: "DOMAIN",
      description: "host names below this domain name a bucket",
      read: String,
    },
    help: 'With `"s3.example.com"`, the host `docs.s3.example.com` names the bucket `docs`',
  },
  "s3.websiteDomain": {
    kind: ["cluster", "public", "live", "address", "ordinary"],
    schema: domainSchema,
    default: DEFAULT_SITE_NAMES.domain,
    option: {
      name: "website-domain",
      value: "DOMAIN",
      description: "each website is also BUCKET.DOMAIN (default: localhost)",
      read: String,
    },
    help: 'With `"sites.example.com"`, the website of `docs` is also `docs.sites.example.com`',
  },
  "s3.publicUrl": {
    kind: ["cluster", "public", "live", "address", "ordinary"],
    schema: publicUrlSchema,
    option: {
      name: "s3-public-url",
      value: "URL",
      description: "the S3 address for presigned URLs, `cairn env` and shared links",
      read: String,
    },
    help: "[The address of S3](docs/reference/websites.md#the-public-address) in presigned URLs, `cairn env` and shared links",
  },
  "s3.signatureV2": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: flagSchema,
    default: true,
    help: "`false` accepts only Signature Version 4. boto3 then needs `signature_version = s3v4`",
  },
  "s3.inlineBytes": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: sizeSchema(0, INLINE_BYTES_MAX),
    default: DEFAULT_SETTINGS.inlineBytes,
    help: "The largest object that is [stored with its metadata](docs/reference/s3-api.md#small-objects), up to 32768",
  },
  "s3.gcGraceMs": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: periodSchema(0),
    default: DEFAULT_SETTINGS.gcGraceMs,
    help: "How long garbage is kept",
  },
  "s3.rebalanceBytesPerSecond": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: bytesSchema(0),
    default: DEFAULT_SETTINGS.rebalanceBytesPerSecond,
    help: "The rate at which a node takes over or converts its share of existing chunks",
  },
  "s3.scrubPeriodMs": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: periodSchema(1_000),
    default: DEFAULT_SETTINGS.scrubPeriodMs,
    help: "How often a node reads all its chunks",
  },
  "s3.goneAfterMs": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: periodSchema(1_000),
    default: DEFAULT_SETTINGS.goneAfterMs,
    help: "How long a node may be down before its chunks are copied elsewhere",
  },
  "s3.changesKept": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: integerSchema(1, Number.MAX_SAFE_INTEGER),
    default: DEFAULT_SETTINGS.changesKept,
    help: "The backlog of a bucket's [events](docs/reference/events.md), which go to each webhook",
  },
  "s3.uploadExpiryMs": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: periodSchema(1_000),
    default: DEFAULT_SETTINGS.uploadExpiryMs,
    help: "How long a multipart upload may be idle before it is aborted",
  },
  "requests.reads": {
    kind: ["cluster", "public", "live", "inward", "ordinary"],
    schema: flagSchema,
    default: false,
    option: {
      name: "record-reads",
      value: "on|off",
      description: "whether the record of requests has the reads of S3 too",
      read: (word: string) => isChosen("record-reads", word, "on", "off"),
    },
    help: "Whether the record and its webhook get the reads of S3 too",
  },
  // A webhook's address often contains its credential.
  "requests.webhook": {
    kind: ["cluster", "secret", "live", "destination", "ordinary"],
    schema: webhookUrlSchema,
    help: "[A URL](docs/reference/requests.md#webhooks) that gets the record's lines",
  },
  "requests.webhookToken": {
    kind: ["cluster", "secret", "live", "destination", "ordinary"],
    schema: webhookTokenSchema,
    help: "Its token",
  },
  "webhook.*.endpoint": {
    kind: ["cluster", "secret", "live", "destination", "ordinary"],
    schema: webhookUrlSchema,
    help: "The URL of [a webhook for events](docs/reference/events.md). In a file, each webhook is a `[[webhook]]` table with a `name`",
  },
  "webhook.*.authToken": {
    kind: ["cluster", "secret", "live", "destination", "ordinary"],
    schema: webhookTokenSchema,
    help: "Its token",
  },
} as const satisfies Record<string, SettingSpec>;
