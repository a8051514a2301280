/**
 * The requests by which an `access` seed finds out who can do what. They change nothing that the model
 * has, since they write only to scratch names.
 */
import { lenientText, utf8 } from "../../base/bytes.ts";
import { nextBelow, nextChance, pickRandom } from "../../base/prng.ts";
import { parseXml } from "../../s3/api/body/xml.ts";
import { REGION } from "../../s3/policy/keys.ts";
import { scopeOf } from "../../s3/protocol/signing.ts";
import { ALGORITHM, amzTime, hmacHex, signingKey } from "../../s3/protocol/sigv4.ts";
import type { ClientRequest, ClientResponse } from "../s3/exchange.ts";
import { copyHeaders, FORCE_HEADERS, OBJECT_PATHS, splitPath } from "./data-changes.ts";
import { type AccessModel, PRIVATE_BUCKET, PUBLIC_BUCKET, type Sender } from "./model.ts";
import { ANYTHING, PASSED, type Probe, passesIf, REFUSED, type Referee } from "./referee.ts";
import { DEADLINE_STEP_MS, NEW_BUCKET } from "./rules.ts";

export const SCRATCH = "scratch";
/** The name in the public bucket that has an open upload, whose object would be public. */
export const UPLOAD_PATH = `${PUBLIC_BUCKET}/a/${SCRATCH}-parts`;
const BOUNDARY = "boundary";

const bodyText = (data: Uint8Array): string =>
  `${data.length} bytes with CRC ${Bun.hash.crc32(data)}`;

/** The probes of one sender. */
export class Probes {
  private readonly referee: Referee;
  private readonly model: AccessModel;
  private readonly by: Sender;

  constructor(referee: Referee, by: Sender) {
    this.referee = referee;
    this.model = referee.model;
    this.by = by;
  }

  /** Reads an object or a range of it, sometimes by a presigned URL that may have expired. */
  get(): void {
    const { rng, nowMs } = this.referee;
    const path = pickRandom(rng, OBJECT_PATHS);
    const from = nextChance(rng, 0.3) ? nextBelow(rng, 20) : 0;
    const atMs = (Math.floor(nowMs / DEADLINE_STEP_MS) - nextBelow(rng, 3)) * DEADLINE_STEP_MS;
    const isPresigned = this.by !== null && nextChance(rng, 0.2);
    const endMs = isPresigned ? atMs + 2 * DEADLINE_STEP_MS : Number.POSITIVE_INFINITY;
    const request = {
      method: "GET",
      path,
      headers: from === 0 ? {} : { range: `bytes=${from}-` },
      ...(isPresigned && { presigned: { atMs, seconds: (endMs - atMs) / 1_000 } }),
    };
    const expected = (ms: number): string => {
      const object = this.model.objects.get(path);
      if (object === undefined) return ANYTHING;
      return ms < endMs && this.may("GetObject", path, ms)
        ? bodyText(object.data.subarray(from))
        : REFUSED;
    };
    this.send(request, expected, ({ body, error }) => error ?? bodyText(body));
  }

  put(): void {
    const path = this.scratchPath();
    // Only `*` makes a write one that a policy can ask for.
    const ifNoneMatch = pickRandom(this.referee.rng, [null, null, "*", '"etag"']);
    const headers = ifNoneMatch === null ? {} : { "if-none-match": ifNoneMatch };
    this.send({ method: "PUT", path, headers, body: SCRATCH }, (ms) =>
      passesIf(this.may("PutObject", path, ms, ifNoneMatch === "*")),
    );
  }

  /** Sends a part of an upload that does not exist, which only a writer may find out. */
  part(): void {
    const path = this.scratchPath();
    const request = {
      method: "PUT",
      path,
      query: { uploadId: "none", partNumber: "1" },
      body: SCRATCH,
    };
    this.send(request, (ms) => passesIf(this.may("PutObject", path, ms)));
  }

  postForm(): void {
    const { by } = this;
    const path = this.scratchPath();
    const { bucket, key } = splitPath(path);
    const fields: Record<string, string> = { key };
    if (by !== null) {
      const time = amzTime(this.referee.nowMs);
      const scope = scopeOf(time, REGION);
      fields["x-amz-algorithm"] = ALGORITHM;
      fields["x-amz-credential"] = `${by.accessKey}/${scope}`;
      fields["x-amz-date"] = time;
      if (by.token !== undefined) fields["x-amz-security-token"] = by.token;
      const terms = { expiration: "2099-01-01T00:00:00Z", conditions: [{ bucket, ...fields }] };
      const policy = utf8(JSON.stringify(terms)).toBase64();
      Object.assign(fields, {
        policy,
        "x-amz-signature": hmacHex(signingKey(by.secretKey, scope), policy),
      });
    }
    const parts = Object.entries({ ...fields, file: SCRATCH }).map(
      ([name, value]) =>
        `--${BOUNDARY}\r\nContent-Disposition: form-data; name="${name}"\r\n\r\n${value}\r\n`,
    );
    const headers = { "content-type": `multipart/form-data; boundary=${BOUNDARY}` };
    const request = {
      method: "POST",
      path: bucket,
      headers,
      body: `${parts.join("")}--${BOUNDARY}--\r\n`,
      by: null,
    };
    this.send(request, (ms) => passesIf(this.may("PutObject", path, ms)));
  }

  remove(): void {
    const path = this.scratchPath();
    this.send({ method: "DELETE", path }, (ms) => passesIf(this.may("DeleteObject", path, ms)));
  }

  /** Adds the header of a forced delete to a presigned URL, which does not sign it. */
  forceUnsigned(): void {
    if (this.by === null) return;
    const presigned = { atMs: this.referee.nowMs, seconds: 600 };
    this.send(
      { method: "DELETE", path: this.scratchPath(), headers: FORCE_HEADERS, presigned },
      () => REFUSED,
    );
  }

  copy(): void {
    const [source, path] = [pickRandom(this.referee.rng, OBJECT_PATHS), this.scratchPath()];
    this.send({ method: "PUT", path, headers: copyHeaders(source) }, (ms) =>
      this.model.objects.has(source)
        ? passesIf(this.may("GetObject", source, ms) && this.may("PutObject", path, ms))
        : ANYTHING,
    );
  }

  /** Copies an object of the public bucket into an upload there, which must not publish a private one. */
  copyPart(uploadId: string): void {
    const source = pickRandom(this.referee.rng, OBJECT_PATHS.slice(-2));
    const query = { uploadId, partNumber: "1" };
    this.send(
      { method: "PUT", path: UPLOAD_PATH, query, headers: { "x-amz-copy-source": source } },
      (ms) => {
        const mayWrite = this.may("PutObject", UPLOAD_PATH, ms);
        const isPublic = this.model.objects.get(source)?.isPublic;
        return isPublic === undefined
          ? ANYTHING
          : passesIf(mayWrite && isPublic && this.may("GetObject", source, ms));
      },
    );
  }

  /** Lists a folder with the metadata and the tags of each object, as far as the sender may read them. */
  list(): void {
    const prefix = pickRandom(this.referee.rng, ["", "a/", "b/"]);
    const folder = `${PRIVATE_BUCKET}/${prefix}`;
    const entryText = (key: string, hasMetadata: boolean, hasTags: boolean): string =>
      `${key}${hasMetadata ? " with metadata" : ""}${hasTags ? " with tags" : ""}`;
    const expected = (ms: number): string => {
      if (!this.may("ListBucket", folder, ms)) return REFUSED;
      const paths = [...this.model.objects.keys()].filter((path) => path.startsWith(folder)).sort();
      const entries = paths.map((path) =>
        entryText(
          splitPath(path).key,
          this.may("GetObject", path, ms),
          this.may("GetObjectTagging", path, ms),
        ),
      );
      return `[${entries}]`;
    };
    const describe = ({ body, error }: ClientResponse): string => {
      if (error !== null) return error;
      const entries = parseXml(body, "ListBucketResult")
        .all("Contents")
        .map((each) =>
          entryText(
            each.required("Key"),
            each.child("UserMetadata") !== null,
            each.child("UserTags") !== null,
          ),
        );
      return `[${entries.filter((text) => !text.includes(SCRATCH))}]`;
    };
    const query = { "list-type": "2", prefix, metadata: "true" };
    this.send({ method: "GET", path: PRIVATE_BUCKET, query }, expected, describe);
  }

  /** Asks for the whole bucket's totals, which nobody gets by naming a prefix. */
  totals(): void {
    const hasPrefix = nextChance(this.referee.rng, 0.3);
    const query = { "cairn-usage": "", ...(hasPrefix && { prefix: "a/" }) };
    this.send(
      { method: "GET", path: PRIVATE_BUCKET, query },
      // The totals count versions, which not every right to list shows.
      (ms) => (!hasPrefix && this.may("ListBucket", `${PRIVATE_BUCKET}/`, ms) ? ANYTHING : REFUSED),
      ({ error }) => passesIf(error === null),
    );
  }

  /** Asks what a stranger may do in the bucket, which only somebody who may list it is told. */
  askAccess(): void {
    const { by, model } = this;
    if (by === null || model.adminEffect(by, "ListUsers") === "allow") return;
    const body = JSON.stringify({ bucket: PRIVATE_BUCKET, as: "", isQuick: true });
    const headers = { "content-type": "application/json" };
    this.send({ method: "POST", path: "", query: { "cairn-access": "" }, headers, body }, (ms) =>
      ["ListBucket", "GetBucketPolicy"].some((action) =>
        this.may(action, `${PRIVATE_BUCKET}/`, ms),
      ) || model.adminEffect(by, "ListUsers") === "allow"
        ? ANYTHING
        : REFUSED,
    );
  }

  createBucket(): void {
    const [action, headers] = pickRandom<[string, Record<string, string>]>(this.referee.rng, [
      ["CreateBucket", {}],
      ["PutBucketAcl", { "x-amz-acl": "public-read" }],
      ["PutBucketOwnershipControls", { "x-amz-object-ownership": "ObjectWriter" }],
    ]);
    this.send({ method: "PUT", path: NEW_BUCKET, headers }, (ms) =>
      passesIf(["CreateBucket", action].every((each) => this.may(each, `${NEW_BUCKET}/`, ms))),
    );
  }

  /** Reads from a bucket that does not exist, which only somebody with a right to its name may find out. */
  missingBucket(): void {
    const { by, model } = this;
    const hasAllBuckets = by !== null && (by.holder.parent ?? by.holder) === model.root.holder;
    this.send({ method: "GET", path: "absent/a/x" }, () => (hasAllBuckets ? ANYTHING : REFUSED));
  }

  /** Signs with the key and the secret in each other's place. */
  swapSecret(): void {
    if (this.by === null) return;
    const by = { accessKey: this.by.secretKey, secretKey: this.by.accessKey };
    this.send({ method: "GET", path: PRIVATE_BUCKET, by }, () => REFUSED);
  }

  private scratchPath(): string {
    const { rng } = this.referee;
    const bucket = nextChance(rng, 0.75) ? PRIVATE_BUCKET : PUBLIC_BUCKET;
    return `${bucket}/${pickRandom(rng, ["a/", "b/"])}${SCRATCH}`;
  }

  private may(action: string, path: string, atMs: number, isOnce = false): boolean {
    return this.model.may(this.by, { action, ...splitPath(path), isOnce }, atMs);
  }

  private send(
    request: ClientRequest,
    expected: Probe["expected"],
    describe: Probe["describe"] = () => PASSED,
  ): void {
    const text = [
      request.method,
      request.path,
      ...Object.keys({ ...request.query, ...request.headers }),
    ].join(" ");
    const headers = { ...request.headers, "x-cairn-consistency": "linearizable" };
    this.referee.probe({ text, request: { by: this.by, ...request, headers }, expected, describe });
  }
}

/** The objects that a listener was told of, and whether with their metadata. */
export function heardOf({ body }: ClientResponse): { key: string; hasMetadata: boolean }[] {
  type Line = { Records: { s3: { object: { key: string; userMetadata?: object } } }[] };
  const lines = lenientText(body)
    .split("\n")
    .filter((line) => line.startsWith("{"));
  return lines
    .flatMap((line) => (JSON.parse(line) as Line).Records)
    .map(({ s3: { object } }) => ({
      key: object.key,
      hasMetadata: /note/.test(JSON.stringify(object.userMetadata ?? {})),
    }));
}
