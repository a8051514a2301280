/** The requests that a Deny of each action must refuse, and the documents that they send. */

export const deleting = (key: string, more = ""): string =>
  `<Delete><Object><Key>${key}</Key>${more}</Object></Delete>`;

export const tagging = (tags: string): string => `<Tagging><TagSet>${tags}</TagSet></Tagging>`;
export const TAGGING = tagging("<Tag><Key>a</Key><Value>b</Value></Tag>");
export const RETENTION =
  "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2140-01-01T00:00:00Z</RetainUntilDate></Retention>";
export const UNTIL = "x-amz-object-lock-retain-until-date=2140-01-01T00:00:00Z";

/** The same for an audited bucket, in which `/k` has a retention, a legal hold and an ACL. */
export const AUDITED_WAYS: Record<string, readonly string[]> = {
  GetObjectRetention: ["GET /k?cairn-proof", "GET ?cairn-audit&from=0"],
  GetObjectLegalHold: ["GET /k?cairn-proof", "GET ?cairn-audit&from=0"],
  GetObjectAcl: ["GET ?cairn-audit&from=0"],
  GetBucketAcl: ["GET ?cairn-audit&from=0"],
  GetBucketVersioning: ["GET ?cairn-audit&from=0"],
  GetBucketObjectLockConfiguration: ["GET ?cairn-audit&from=0"],
};

/**
 * For each action, the requests that reach the same data. `/k` has tags. `VERSION` is its version, and
 * `SOURCE` names it as the source of a copy. A body follows the bar.
 */
export const WAYS: Record<string, readonly string[]> = {
  GetObject: [
    ...["GET /k", "HEAD /k", "GET /k?VERSION", "HEAD /k?VERSION", "GET /k?partNumber=1"],
    "GET /k?attributes x-amz-object-attributes=ETag",
    "GET /k?attributes&VERSION x-amz-object-attributes=ETag",
    "GET /k?cairn-proof",
    ...["PUT /copy SOURCE", "PUT /copy SOURCE?VERSION", "PUT /up?PART SOURCE"],
    "PUT /up?PART SOURCE?VERSION",
  ],
  GetObjectVersion: ["GET /k?VERSION", "PUT /copy SOURCE?VERSION", "PUT /up?PART SOURCE?VERSION"],
  GetObjectAttributes: ["GET /k?attributes", "GET /k?attributes&VERSION"],
  GetObjectTagging: [
    "GET /k?tagging",
    "GET /k?tagging&VERSION",
    "PUT /copy SOURCE",
    "PUT /copy SOURCE?VERSION",
  ],
  GetObjectAcl: ["GET /k?acl", "GET /k?acl&VERSION"],
  GetObjectRetention: ["GET /k?retention", "GET /k?retention&VERSION"],
  GetObjectLegalHold: ["GET /k?legal-hold", "GET /k?legal-hold&VERSION"],
  ListBucket: ["GET -", "HEAD -", "GET ?versions", "GET ?cairn-audit"],
  ListBucketVersions: ["GET ?versions", "GET ?cairn-audit"],
  HeadBucket: ["HEAD -"],
  PutObject: [
    "PUT /new",
    "PUT /new SOURCE",
    "POST /new?uploads",
    "PUT /up?PART",
    "PUT /up?PART SOURCE",
    "POST /up?UPLOAD",
  ],
  PutObjectAcl: [
    "PUT /k?acl",
    "PUT /k?acl&VERSION",
    "PUT /new",
    "PUT /new SOURCE",
    "POST /new?uploads",
  ].map((way) => `${way} x-amz-acl=authenticated-read`),
  PutObjectTagging: [
    ...[`PUT /k?tagging|${TAGGING}`, `PUT /k?tagging&VERSION|${TAGGING}`, "PUT /new SOURCE"],
    ...["PUT /new x-amz-tagging=a=b", "POST /new?uploads x-amz-tagging=a=b"],
    "PUT /new SOURCE x-amz-tagging=a=b x-amz-tagging-directive=REPLACE",
  ],
  PutObjectRetention: [
    ...[`PUT /new?retention|${RETENTION}`, "PUT /k?retention&VERSION|<Retention/>"],
    ...["PUT /new", "PUT /new SOURCE", "POST /new?uploads"].map(
      (way) => `${way} x-amz-object-lock-mode=GOVERNANCE ${UNTIL}`,
    ),
  ],
  PutObjectLegalHold: [
    "PUT /k?legal-hold&VERSION|<LegalHold><Status>OFF</Status></LegalHold>",
    ...["PUT /new", "PUT /new SOURCE", "POST /new?uploads"].map(
      (way) => `${way} x-amz-object-lock-legal-hold=ON`,
    ),
  ],
  DeleteObjectTagging: [
    "DELETE /k?tagging",
    "DELETE /k?tagging&VERSION",
    `PUT /k?tagging|${tagging("")}`,
  ],
  DeleteObjectVersion: [
    "DELETE /k?VERSION",
    `POST ?delete|${deleting("k", "<VersionId>ID</VersionId>")}`,
  ],
  DeleteObject: [
    ...["DELETE /k", "DELETE /k?VERSION", `POST ?delete|${deleting("k")}`],
    `POST ?delete|${deleting("k", "<VersionId>ID</VersionId>")}`,
  ],
};
