/**
 * The gateway against every input of every operation in botocore's description of S3. An input is
 * refused, or has an effect that this test sees, or is named below with the reason why it need not.
 */

import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { liveCluster } from "../cluster/cluster.ts";
import { type RawAnswer, sdkAt, sendRaw, signRaw } from "./cluster.ts";
import { ARN, Receiver } from "./feed/receiver.ts";
import { PYTHON } from "./python.ts";

setDefaultTimeout(240_000);
const receiver = new Receiver();
process.env["MINIO_NOTIFY_WEBHOOK_ENABLE_main"] = "on";
process.env["MINIO_NOTIFY_WEBHOOK_ENDPOINT_main"] = receiver.url;
afterAll(() => receiver[Symbol.dispose]());
const live = liveCluster(60_000);

type Member = {
  shape: string;
  location?: string;
  locationName?: string;
  flattened?: boolean;
  xmlAttribute?: boolean;
};
type Shape = {
  type: string;
  members?: Record<string, Member>;
  member?: Member;
  payload?: string;
  flattened?: boolean;
  enum?: string[];
};
type Operation = { name: string; http: { method: string; requestUri: string }; input?: Member };
let model: { operations: Record<string, Operation>; shapes: Record<string, Shape> };

beforeAll(() => {
  if (PYTHON === undefined) return;
  const script = `import json, botocore.loaders as l
print(json.dumps(l.create_loader().load_service_model("s3", "service-2")))`;
  model = JSON.parse(Bun.spawnSync([PYTHON, "-c", script]).stdout.toString());
});

const TAG = "<Tag><Key>k</Key><Value>v</Value></Tag>";
const TAGGING = `<Tagging><TagSet>${TAG}</TagSet></Tagging>`;
const FILTER = `<Prefix>p</Prefix>${TAG}<ObjectSizeGreaterThan>1</ObjectSizeGreaterThan><ObjectSizeLessThan>9</ObjectSizeLessThan>`;
const LIFECYCLE = `<LifecycleConfiguration><Rule><ID>a</ID><Filter><And>${FILTER}</And></Filter><Status>Enabled</Status><Expiration><Days>2</Days></Expiration><NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays><NewerNoncurrentVersions>4</NewerNoncurrentVersions></NoncurrentVersionExpiration></Rule><Rule><Prefix>q</Prefix><Status>Enabled</Status><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration><AbortIncompleteMultipartUpload><DaysAfterInitiation>5</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule>${FILTER.split(
  /(?=<Tag>|<Object)/,
)
  .map(
    (one) =>
      `<Rule><Filter>${one}</Filter><Status>Enabled</Status><Expiration><Date>2099-01-01T00:00:00.000Z</Date></Expiration></Rule>`,
  )
  .join("")}</LifecycleConfiguration>`;
const ACL = `<AccessControlPolicy><Owner><ID>cairn</ID><DisplayName>cairn</DisplayName></Owner><AccessControlList><Grant><Grantee><ID>cairn</ID><DisplayName>cairn</DisplayName></Grantee><Permission>FULL_CONTROL</Permission></Grant><Grant><Grantee><URI>http://acs.amazonaws.com/groups/global/AllUsers</URI></Grantee><Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>`;
const NOTIFICATION = `<NotificationConfiguration><QueueConfiguration><Id>a</Id><Event>s3:ObjectCreated:*</Event><Queue>${ARN}</Queue><Filter><S3Key><FilterRule><Name>prefix</Name><Value>p</Value></FilterRule></S3Key></Filter></QueueConfiguration></NotificationConfiguration>`;
const ETAG = `"${Bun.MD5.hash("data", "hex")}"`;

/** The operations that take a document. Each value in a setting must be read back. */
const BODIES: Readonly<Record<string, string>> = {
  CompleteMultipartUpload: `<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>${ETAG}</ETag></Part></CompleteMultipartUpload>`,
  CreateBucket: `<CreateBucketConfiguration><LocationConstraint>eu</LocationConstraint><Tags>${TAG}</Tags></CreateBucketConfiguration>`,
  DeleteObjects: "<Delete><Quiet>true</Quiet><Object><Key>a/key</Key></Object></Delete>",
  PutBucketAcl: ACL,
  PutBucketCors:
    "<CORSConfiguration><CORSRule><ID>a</ID><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod><AllowedHeader>h</AllowedHeader><ExposeHeader>e</ExposeHeader><MaxAgeSeconds>9</MaxAgeSeconds></CORSRule></CORSConfiguration>",
  PutBucketEncryption:
    "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault><BucketKeyEnabled>true</BucketKeyEnabled><BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes></Rule></ServerSideEncryptionConfiguration>",
  PutBucketLifecycle: LIFECYCLE,
  PutBucketLifecycleConfiguration: LIFECYCLE,
  PutBucketNotification: NOTIFICATION,
  PutBucketNotificationConfiguration: NOTIFICATION,
  PutBucketOwnershipControls:
    "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>",
  PutBucketPolicy:
    '{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::*/no"}}',
  PutBucketTagging: TAGGING,
  PutBucketVersioning:
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
  PutBucketWebsite:
    "<WebsiteConfiguration><IndexDocument><Suffix>i</Suffix></IndexDocument><ErrorDocument><Key>e</Key></ErrorDocument><RoutingRules><RoutingRule><Condition><KeyPrefixEquals>p</KeyPrefixEquals><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals></Condition><Redirect><HostName>h</HostName><Protocol>https</Protocol><HttpRedirectCode>302</HttpRedirectCode><ReplaceKeyWith>k</ReplaceKeyWith></Redirect></RoutingRule></RoutingRules></WebsiteConfiguration>",
  PutObject: "data",
  PutObjectAcl: ACL,
  PutObjectLegalHold: "<LegalHold><Status>ON</Status></LegalHold>",
  PutObjectLockConfiguration:
    "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>2</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
  PutObjectRetention:
    "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00.000Z</RetainUntilDate></Retention>",
  PutObjectTagging: TAGGING,
  PutPublicAccessBlock: `<PublicAccessBlockConfiguration>${["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"].map((name) => `<${name}>true</${name}>`).join("")}</PublicAccessBlockConfiguration>`,
  UploadPart: "data",
};

/** Inputs that cannot change the result, as `NAME` or `OPERATION NAME`. */
const PASSED_OVER = [
  // Nobody pays for requests, and no object is archived or encrypted by a key service.
  "x-amz-request-payer",
  "x-amz-optional-object-attributes",
  "x-amz-server-side-encryption-bucket-key-enabled",
  // These buckets have no Object Lock, and turning it on takes no token.
  "DeleteObject x-amz-bypass-governance-retention",
  "DeleteObjects x-amz-bypass-governance-retention",
  "x-amz-bucket-object-lock-token",
  // No test event is sent to a webhook in any case.
  "x-amz-skip-destination-validation",
  // It only announces a checksum header or trailer, which is verified.
  "x-amz-sdk-checksum-algorithm",
  // These are not S3's. They also show that equal requests get equal answers.
  "x-amz-unknown",
  "unknown",
];

const [PAST, FUTURE] = ["Sat, 01 Jan 2000 00:00:00 GMT", "Thu, 01 Jan 2099 00:00:00 GMT"];
/** Values that must change the answer: conditions that fail, limits that bite, and other settings. */
const VALUES: readonly (readonly [RegExp, string])[] = [
  [/if-none-match/, "*"],
  [/if-modified-since/, FUTURE],
  [/if-unmodified-since|-time$/, PAST],
  [/range$/, "bytes=1-2"],
  [/max-|-size$|-bytes$|part-number-marker|PartNumber/i, "1"],
  [/^(prefix|marker|key-marker|start-after|continuation-token)$/, "b"],
  [/^delimiter$/, "/"],
  [/^fetch-owner$|-key-enabled$|^x-amz-confirm/, "true"],
  [/^x-amz-tagging$/, "k=v"],
  [/^x-amz-checksum-mode$/, "ENABLED"],
];
const valueFor = (name: string): string =>
  VALUES.find(([pattern]) => pattern.test(name))?.[1] ?? "other";

type Probe = {
  readonly query?: string;
  readonly headers?: Record<string, string>;
  readonly body?: string;
};

const send = (
  method: string,
  path: string,
  { headers = {}, body = "" }: Probe = {},
): Promise<RawAnswer> =>
  sendRaw(signRaw(live.node(0).s3, live.ready.s3, { method, path, headers, body }));

/** An operation on a bucket of its own, which has objects and uploads in two folders. */
class Subject {
  readonly operation: Operation;
  private readonly bucket: string;
  private uploadId = "";
  private count = 0;

  constructor(operation: Operation) {
    this.operation = operation;
    this.bucket = operation.name.toLowerCase();
  }

  get input(): Shape {
    return model.shapes[this.operation.input?.shape ?? ""] ?? { type: "structure" };
  }

  async open(): Promise<void> {
    const isLocked = String(/Retention|LegalHold|Lock/.test(this.operation.name));
    await send("PUT", `/${this.bucket}`, {
      headers: {
        "x-amz-object-ownership": "ObjectWriter",
        "x-amz-bucket-object-lock-enabled": isLocked,
      },
    });
    for (const key of ["b/source", "a/key"]) await this.fill(key, ["1", "2"]);
    const setting = BODIES[this.operation.name.replace(/^Get/, "Put")];
    if (this.operation.name.startsWith("Get") && setting !== undefined && setting !== "data")
      await send("PUT", this.path(this.bucket), { body: setting });
    if (this.operation.name === "GetObjectAttributes") await this.complete();
  }

  /** The answer and what was stored, without IDs and times. A write first gets its target back. */
  async ask({ query, headers, body }: Probe = {}): Promise<RawAnswer> {
    const { name, http } = this.operation;
    const isWrite = http.method !== "GET" && http.method !== "HEAD";
    const bucket = /^(Create|Delete)Bucket$/.test(name)
      ? `${this.bucket}-${this.count++}`
      : this.bucket;
    if (name === "DeleteBucket") await send("PUT", `/${bucket}`);
    if (isWrite && /Object|Upload/.test(name)) await this.fill("a/key", ["1"]);
    const required = {
      ...(name.includes("Copy") && { "x-amz-copy-source": `${bucket}/b/source` }),
      ...(name === "CopyObject" && {
        "x-amz-metadata-directive": "REPLACE",
        "x-amz-tagging-directive": "REPLACE",
      }),
      ...(name === "GetObjectAttributes" && { "x-amz-object-attributes": "ObjectParts" }),
    };
    const path = this.path(bucket, query);
    const answer = await send(http.method, path, {
      headers: { ...required, ...headers },
      body: body ?? BODIES[name] ?? "",
    });
    if (name === "CreateMultipartUpload" && answer.status === 200) {
      this.uploadId = /<UploadId>(\w+)/.exec(answer.text)?.[1] ?? "";
      await this.addParts("a/key", ["1"]);
      await this.complete();
    }
    const stored = isWrite ? (await send("HEAD", `/${bucket}/a/key`)).text : "";
    const text = (answer.text + stored)
      .replace(
        /^(date|content-length|last-modified|x-cairn-.*|x-amz-(request|version)-id|x-amz-object-lock-.*|location):.*\r\n/gim,
        "",
      )
      .replace(/<(UploadId|RequestId|LastModified)>[^<]*/g, "");
    return { ...answer, text };
  }

  async readBack(): Promise<string> {
    return (await send("GET", this.path(this.bucket))).text;
  }

  private path(bucket: string, query?: string): string {
    const { name, http } = this.operation;
    const [path = "", resource] = http.requestUri
      .replace("{Bucket}", bucket)
      .replace("{Key+}", "a/key")
      .split("?");
    const hasUpload = this.input.members?.["UploadId"] !== undefined;
    const pairs = [
      resource,
      hasUpload && `uploadId=${this.uploadId}`,
      name.startsWith("UploadPart") && "partNumber=1",
      query,
    ];
    const joined = pairs.filter(Boolean).join("&");
    return joined === "" ? path : `${path}?${joined}`;
  }

  private async fill(key: string, parts: readonly string[]): Promise<void> {
    const target = { Bucket: this.bucket, Key: key };
    await sdkAt(live, 0).putObject({ ...target, Body: "data" });
    this.uploadId =
      (await sdkAt(live, 0).createMultipartUpload({ ...target, ChecksumAlgorithm: "CRC32" }))
        .UploadId ?? "";
    await this.addParts(key, parts);
  }

  private async addParts(key: string, parts: readonly string[]): Promise<void> {
    for (const number of parts)
      await send("PUT", `/${this.bucket}/${key}?partNumber=${number}&uploadId=${this.uploadId}`, {
        body: "data",
      });
  }

  private async complete(): Promise<void> {
    const body = BODIES["CompleteMultipartUpload"] ?? "";
    await send("POST", `/${this.bucket}/a/key?uploadId=${this.uploadId}`, { body });
  }
}

/** Every element below a member, as a path, and an unknown element inside each of them. */
function pathsOf(member: Member, name: string): string[][] {
  const shape = model.shapes[member.shape] as Shape;
  if (shape.member !== undefined) {
    if (shape.flattened || member.flattened) return pathsOf(shape.member, name);
    const inner = pathsOf(shape.member, shape.member.locationName ?? "member");
    return [[name, "Unknown"], ...inner.map((path) => [name, ...path])];
  }
  const inner = Object.entries(shape.members ?? {})
    .filter(([, each]) => each.xmlAttribute !== true)
    .flatMap(([key, each]) => pathsOf(each, each.locationName ?? key));
  return [[name], ...[["Unknown"], ...inner].map((path) => [name, ...path])];
}

/** The document with this path added at its deepest existing element; null if it has the path. */
function withPath(document: string, path: readonly string[]): string | null {
  for (let depth = path.length; depth > 0; depth--) {
    const nested = path
      .slice(0, depth)
      .map(
        (name, at) =>
          `<${name}>${at < depth - 1 ? `(?:<(\\w+)>(?:(?!</\\${at + 1}>).)*</\\${at + 1}>)*` : ""}`,
      );
    const found = new RegExp(nested.join("")).exec(document)?.[0];
    if (found === undefined) continue;
    if (depth === path.length) return null;
    const added = path
      .slice(depth)
      .reduceRight((inner, name) => `<${name}>${inner}</${name}>`, "1");
    return found + added + document.slice(found.length);
  }
  throw new Error(`the document has no ${path[0]}`);
}

async function droppedBy(subject: Subject): Promise<string[]> {
  const { operation, input } = subject;
  const { name } = operation;
  const base = await subject.ask();
  if (base.status >= 300 && !/^Get\w*(Website|Replication)$/.test(name))
    return [`${name} fails: ${base.code}`];
  const dropped: string[] = [];
  const document = BODIES[name] ?? "";
  if (name.startsWith("Put") && document.startsWith("<")) {
    const stored = await subject.readBack();
    for (const leaf of document.match(/<(\w+)>[^<]+<\/\1>/g) ?? [])
      if (!stored.includes(leaf)) dropped.push(`${name} does not store ${leaf}`);
  }
  const probes = new Map<string, Probe>([
    ["x-amz-unknown", { headers: { "x-amz-unknown": "1" } }],
    ["unknown", { query: "unknown=1" }],
  ]);
  for (const [key, member] of Object.entries(input.members ?? {})) {
    const { location, locationName = key } = member;
    const wire = location === "querystring" ? locationName : locationName.toLowerCase();
    const isSent =
      wire === "content-length" ||
      wire === "uploadId" ||
      (wire === "partNumber" && name.startsWith("Upload"));
    if (isSent) continue;
    if (location === "querystring")
      probes.set(wire, { query: `${wire}=${encodeURIComponent(valueFor(wire))}` });
    if (location === "header") probes.set(wire, { headers: { [wire]: valueFor(wire) } });
    if (location === "headers") probes.set(wire, { headers: { [`${wire}name`]: "other" } });
    if (key !== input.payload || !document.startsWith("<")) continue;
    for (const path of pathsOf(member, locationName)) {
      const body = withPath(document, path);
      if (body !== null) probes.set(path.join("/"), { body });
    }
  }
  for (const [input, probe] of probes) {
    const { text } = await subject.ask(probe);
    const isListed = PASSED_OVER.includes(input) || PASSED_OVER.includes(`${name} ${input}`);
    if ((text === base.text) !== isListed)
      dropped.push(`${name} ${isListed ? "minds" : "drops"} ${input}`);
    if (text.startsWith("HTTP/1.1 500")) dropped.push(`${name} breaks on ${input}`);
  }
  return dropped;
}

const IMPLEMENTED = new RegExp(
  `^(${[
    "(Create|Delete|Head)Bucket|ListBuckets|ListObjects(V2)?|ListObjectVersions",
    "(Get|Put|Head|Copy|Delete)Object|DeleteObjects|GetObjectAttributes",
    "(Create|Complete|Abort)MultipartUpload|UploadPart(Copy)?|ListParts|ListMultipartUploads",
    "(Get|Put)(BucketAcl|ObjectAcl|BucketVersioning)|(Get|Put|Delete)(ObjectTagging|PublicAccessBlock)",
    "(Get|Put|Delete)Bucket(Cors|Encryption|Lifecycle(Configuration)?|OwnershipControls|Policy|Tagging|Website)",
    "GetBucket(Location|Logging|PolicyStatus|Replication|RequestPayment)",
    "GetBucketAccelerateConfiguration|(Get|Put)BucketNotification(Configuration)?",
    "(Get|Put)Object(LockConfiguration|Retention|LegalHold)",
  ].join("|")})$`,
);

test.skipIf(PYTHON === undefined)("botocore: every other operation is refused", async () => {
  const accepted: string[] = [];
  await sdkAt(live, 0).createBucket({ Bucket: "refused" });
  for (const { name, http } of Object.values(model.operations)) {
    // The first differs from ListBuckets, and the second from PostObject, only by its host.
    if (IMPLEMENTED.test(name) || ["ListDirectoryBuckets", "WriteGetObjectResponse"].includes(name))
      continue;
    const { status } = await send(
      http.method,
      http.requestUri.replace("{Bucket}", "refused").replace("{Key+}", "k"),
    );
    if (status !== 501) accepted.push(`${name}: ${status}`);
  }
  for (const method of ["PUT", "DELETE"]) {
    const { status } = await send(method, "/refused?newerSetting");
    if (status !== 501) accepted.push(`${method} of an unknown sub-resource: ${status}`);
  }
  expect(accepted).toEqual([]);
});

test.skipIf(PYTHON === undefined)(
  "botocore: no header, parameter or element of an operation is dropped",
  async () => {
    const subjects = Object.values(model.operations)
      .filter(({ name }) => IMPLEMENTED.test(name))
      .map((operation) => new Subject(operation));
    expect(subjects.length).toBeGreaterThan(55);
    for (const subject of subjects) await subject.open();
    // ListBuckets must see no bucket come or go, so it is asked alone.
    const [alone, others] = [true, false].map((wanted) =>
      subjects.filter(({ operation }) => (operation.name === "ListBuckets") === wanted),
    );
    const dropped = [
      ...(await Promise.all((alone ?? []).map(droppedBy))),
      ...(await Promise.all((others ?? []).map(droppedBy))),
    ];
    expect(dropped.flat()).toEqual([]);
  },
);
