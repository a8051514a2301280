/**
 * The parameters and headers that are refused. Whatever would change the result is either honoured or
 * gets 501: ignoring it would, for example, store an object unlocked or delete it unconditionally. All
 * other parameters and headers are ignored, as in S3.
 */
import { notImplemented, S3Error } from "./errors.ts";
import type { S3Request } from "./request.ts";

/** The ID of the one account, which owns every bucket and object. */
export const OWNER_ID = "cairn";

const OBJECT_SUBRESOURCES = `acl annotation attributes cairn-proof lambdaArn legal-hold renameObject
  restore retention select select-type tagging torrent`;
const BUCKET_SUBRESOURCES = `abac accelerate analytics cairn-access cairn-audit cairn-grants cairn-skip cairn-usage cors
  cairn-removals cairn-subscription cairn-watermark delete encryption intelligent-tiering inventory
  lifecycle location logging metadataConfiguration metadataInventoryTable metadataJournalTable
  metadataTable metrics notification object-lock ownershipControls policy policyStatus
  publicAccessBlock replication requestPayment session uploads versioning versions website`;
const MINIO_SUBRESOURCES = `events minio-inventory qos qos-metrics replication-check
  replication-metrics replication-reset replication-reset-cancel replication-reset-status`;
const OF_OBJECTS: ReadonlySet<string> = new Set(OBJECT_SUBRESOURCES.split(/\s+/));
/** The parameters that name an operation, with or without a route. */
export const SUBRESOURCES: ReadonlySet<string> = OF_OBJECTS.union(
  new Set(`${BUCKET_SUBRESOURCES} ${MINIO_SUBRESOURCES}`.split(/\s+/)),
);
/** The query parameters that narrow an operation to one version, part or upload. */
export const SELECTOR_PARAMS = ["versionId", "partNumber", "uploadId", "max-directory-buckets"];

/** Whether a parameter that the route does not understand is refused, rather than ignored. */
export function isRefusedParameter(
  { method, isObject }: { readonly method: string; readonly isObject: boolean },
  name: string,
  value: string,
): boolean {
  if (SELECTOR_PARAMS.includes(name)) return true;
  // Browsers and caches add parameters of any name to downloads.
  if (method === "GET" || method === "HEAD")
    return (isObject ? OF_OBJECTS : SUBRESOURCES).has(name);
  // A parameter without a value is probably a newer sub-resource. Ignoring it would affect the whole
  // target.
  return SUBRESOURCES.has(name) || (value === "" && !/^(content|x-amz)-/i.test(name));
}

const FEATURES =
  /^x-amz-(object-lock-(?!(mode|retain-until-date|legal-hold)$)|grant-|write-offset-bytes|mfa$|rename-source)/;

/** Headers that are accepted only with the value that describes what Cairn does anyway. */
const ONLY_VALUES: ReadonlyMap<string, string> = new Map([
  ["x-amz-bucket-namespace", "global"],
  ["x-amz-confirm-remove-self-bucket-access", "false"],
  ["x-amz-meta-snowball-auto-extract", "false"],
]);

/** Whether a header asks for an extension of MinIO. A forced creation needs none: it succeeds or fails as usual. */
const isMinioExtension = (name: string, value: string): boolean =>
  name.startsWith("x-minio-") && name !== "x-minio-force-create" && !/^(false)?$/i.test(value);

/** Matches the conditional, range and copy source headers. Each is refused unless the route supports it. */
const CONDITION = /^(x-amz-(.*-)?)?if-|^(content-|x-amz-copy-source-)?range$|^x-amz-copy-source$/;
/** The conditional headers that HTTP lets a read ignore, by returning the whole document. */
const OPTIONAL_IN_READS = ["if-none-match", "if-modified-since", "if-range", "range"];
const OWNER_CHECKS = ["x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner"];

export function refuseUnsupported(
  { method, headers }: Pick<S3Request, "method" | "headers">,
  honoured: readonly string[],
): void {
  const isWrite = method === "PUT" || method === "POST" || method === "DELETE";
  if (isWrite && !/^(?:chunked|identity)$/i.test(headers.get("transfer-encoding") ?? "identity"))
    throw notImplemented("A Transfer-Encoding other than chunked");
  for (const [name, value] of headers) {
    if (CONDITION.test(name) || isMinioExtension(name, value)) {
      if (!honoured.includes(name) && (isWrite || !OPTIONAL_IN_READS.includes(name)))
        throw notImplemented(`The header ${name} in this operation`);
    } else if (name.startsWith("x-amz-") && value !== "") {
      if (OWNER_CHECKS.includes(name) && value !== OWNER_ID)
        throw new S3Error("AccessDenied", `The bucket's owner is ${OWNER_ID}.`);
      const only = ONLY_VALUES.get(name);
      const isRefused = only === undefined ? FEATURES.test(name) : value.toLowerCase() !== only;
      if (isRefused) throw notImplemented(`The header ${name}`);
    }
  }
}
