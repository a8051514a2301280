/**
 * The elements that each request document may have, at every depth. `parseXml` refuses any other, so
 * that no setting, limit or condition is silently dropped.
 */
import { ALGORITHM_NAMES } from "../../protocol/checksums.ts";

/** The children of an element by name. An element without children holds text. */
export type XmlSchema = { readonly [name: string]: XmlSchema };

const texts = (names: string): XmlSchema =>
  Object.fromEntries(names.split(" ").map((name) => [name, {}]));

const Tag = texts("Key Value");
const predicates = { ...texts("Prefix ObjectSizeGreaterThan ObjectSizeLessThan"), Tag };

/** The schemas of the request bodies, by root element. */
export const SCHEMAS: XmlSchema = {
  AccessControlPolicy: {
    Owner: texts("ID DisplayName"),
    AccessControlList: { Grant: { Grantee: texts("ID DisplayName URI Type"), Permission: {} } },
  },
  CompleteMultipartUpload: {
    // Some clients send back the Size and LastModified of ListParts. The ETag identifies the part.
    Part: texts(`PartNumber ETag Size LastModified Checksum${ALGORITHM_NAMES.join(" Checksum")}`),
  },
  CORSConfiguration: {
    CORSRule: texts("ID AllowedOrigin AllowedMethod AllowedHeader ExposeHeader MaxAgeSeconds"),
  },
  CreateBucketConfiguration: { LocationConstraint: {}, Tags: { Tag } },
  Delete: { Quiet: {}, Object: texts("Key VersionId ETag Size LastModifiedTime") },
  LegalHold: texts("Status"),
  LifecycleConfiguration: {
    // MinIO's clients add the time of their change.
    ExpiryUpdatedAt: {},
    Rule: {
      ...texts("ID Status Prefix"),
      Filter: { ...predicates, And: predicates },
      Expiration: texts("Days Date ExpiredObjectDeleteMarker"),
      NoncurrentVersionExpiration: texts("NoncurrentDays NewerNoncurrentVersions"),
      AbortIncompleteMultipartUpload: texts("DaysAfterInitiation"),
    },
  },
  NotificationConfiguration: {
    QueueConfiguration: {
      ...texts("Id Event Queue"),
      Filter: { S3Key: { FilterRule: texts("Name Value") } },
    },
  },
  ObjectLockConfiguration: {
    ObjectLockEnabled: {},
    Rule: { DefaultRetention: texts("Mode Days Years") },
  },
  OwnershipControls: { Rule: texts("ObjectOwnership") },
  PublicAccessBlockConfiguration: texts(
    "BlockPublicAcls IgnorePublicAcls BlockPublicPolicy RestrictPublicBuckets",
  ),
  Retention: texts("Mode RetainUntilDate"),
  ServerSideEncryptionConfiguration: {
    Rule: {
      ApplyServerSideEncryptionByDefault: texts("SSEAlgorithm KMSMasterKeyID"),
      BucketKeyEnabled: {},
      BlockedEncryptionTypes: texts("EncryptionType"),
    },
  },
  Tagging: { TagSet: { Tag } },
  VersioningConfiguration: texts("Status MfaDelete"),
  WebsiteConfiguration: {
    RedirectAllRequestsTo: texts("HostName Protocol"),
    IndexDocument: texts("Suffix"),
    ErrorDocument: texts("Key"),
    RoutingRules: {
      RoutingRule: {
        Condition: texts("KeyPrefixEquals HttpErrorCodeReturnedEquals"),
        Redirect: texts("HostName Protocol HttpRedirectCode ReplaceKeyPrefixWith ReplaceKeyWith"),
      },
    },
    // Cairn's own. S3's clients skip it in an answer.
    Hosts: texts("Host"),
  },
};
