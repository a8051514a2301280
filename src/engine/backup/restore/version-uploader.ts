/**
 * Writes one saved version of an object through the S3 port, in the same parts and with the same headers.
 */

import { EngineError } from "../../base/errors.ts";
import { uploadInParts } from "../../client/multipart.ts";
import type { S3Client, S3Stream } from "../../client/s3.ts";
import { HEAD_BYTES_MAX } from "../../http/head.ts";
import { element } from "../../s3/api/body/xml.ts";
import { storageClassOf, tagXml } from "../../s3/api/objects/attributes.ts";
import { readManifestParts } from "../../s3/chunks/transfer/reader.ts";
import { inlineDataOf } from "../../s3/metadata/objects.ts";
import type { Checksum, ObjectVersion, S3Part } from "../../s3/metadata/schema.ts";
import { sealedSizeOf } from "../../s3/metadata/segments.ts";
import { DATA_KEY_CONTEXT } from "../../s3/policy/keys.ts";
import { type Acl, keptAcl, objectAclOf } from "../../s3/policy/settings.ts";
import {
  checksumHeaderOf,
  checksumType,
  isCrc,
  parseAlgorithm,
} from "../../s3/protocol/checksums.ts";
import { Decryptor, decryptInline } from "../../s3/protocol/cipher.ts";
import { uriEncode } from "../../s3/protocol/request.ts";
import { readPieces } from "../pieces.ts";
import type { ReportBytes } from "../progress.ts";
import type { OpenBackup } from "../repository/repository.ts";
import type { SavedBucket } from "./saved-bucket.ts";

/** The most bytes of an upload's HTTP headers for object metadata and tags. The key and signature need the rest. */
const ATTRIBUTE_BYTES_MAX = HEAD_BYTES_MAX / 4;

type Conditions = Readonly<Record<string, string>>;

const taggingOf = ({ tags }: ObjectVersion): string =>
  tags.map(({ name, value }) => `${uriEncode(name)}=${uriEncode(value)}`).join("&");

/** A version's tags if they are too long for its upload's headers and need a request of their own, else null. */
export function lateTagsOf(version: ObjectVersion): ObjectVersion["tags"] | null {
  if (version.tags.length === 0) return null;
  const headerBytes = version.headers.reduce(
    (sum, { name, value }) => sum + name.length + value.length,
    0,
  );
  return headerBytes + taggingOf(version).length > ATTRIBUTE_BYTES_MAX ? version.tags : null;
}

export const taggingXml = (tags: ObjectVersion["tags"]): string =>
  element("Tagging", element("TagSet", ...tags.map(tagXml)));

const checksumHeader = (checksum: Checksum | null): Record<string, string> =>
  checksum === null || checksumType(checksum) !== "FULL_OBJECT"
    ? {}
    : { [checksumHeaderOf(checksum.algorithm)]: checksum.value };

export class VersionUploader {
  private readonly backup: OpenBackup;
  private readonly saved: SavedBucket;
  /** Whether an ACL that opens a version to others is restored. */
  private readonly keepsAccess: boolean;
  private readonly advance: ReportBytes;

  constructor(backup: OpenBackup, saved: SavedBucket, keepsAccess: boolean, advance: ReportBytes) {
    this.backup = backup;
    this.saved = saved;
    this.keepsAccess = keepsAccess;
    this.advance = advance;
  }

  async write(
    client: S3Client,
    path: string,
    version: ObjectVersion,
    conditions: Conditions = {},
  ): Promise<void> {
    const parts = this.saved.read((rows) => readManifestParts(rows, version));
    if (version.isMarker) await client.headersOf({ method: "DELETE", path });
    else if (parts !== null) await this.writeParts(client, path, version, [...parts], conditions);
    else {
      const headers = {
        ...this.headersOf(version),
        ...checksumHeader(version.checksum),
        ...conditions,
      };
      await client.headersOf({
        method: "PUT",
        path,
        headers,
        stream: this.bodyOf(version, version),
      });
    }
  }

  private async writeParts(
    client: S3Client,
    path: string,
    version: ObjectVersion,
    parts: readonly S3Part[],
    conditions: Conditions,
  ): Promise<void> {
    const { checksum } = version;
    const isPossible =
      checksum !== null &&
      (checksumType(checksum) !== "FULL_OBJECT" || isCrc(parseAlgorithm(checksum.algorithm)));
    const headers = {
      ...this.headersOf(version),
      ...(isPossible && {
        [checksumHeaderOf("algorithm")]: checksum.algorithm,
        [checksumHeaderOf("type")]: checksumType(checksum),
      }),
    };
    const target = { path, headers, conditions, signal: new AbortController().signal };
    await uploadInParts(client, target, parts, async (part, query) => {
      const headers =
        part.checksum?.algorithm === checksum?.algorithm ? checksumHeader(part.checksum) : {};
      return (
        await client.headersOf({
          method: "PUT",
          path,
          query,
          headers,
          stream: this.bodyOf(version, part),
        })
      ).etag;
    });
  }

  /** The ACL to send, if any. What a public bucket withheld stays private in any other. */
  private aclOf(version: ObjectVersion): Acl | null {
    const { bucket, read } = this.saved;
    if (version.acl === null) return null;
    const acl = read((rows) => keptAcl(rows, bucket, objectAclOf(bucket, version)));
    return this.keepsAccess || acl === "private" ? acl : bucket.isPublic ? "private" : null;
  }

  private headersOf(version: ObjectVersion): Record<string, string> {
    const { headers, encryption } = version;
    const acl = this.aclOf(version);
    const tagging = lateTagsOf(version) === null ? taggingOf(version) : "";
    return {
      ...Object.fromEntries(headers.map(({ name, value }) => [name, value])),
      ...(tagging !== "" && { "x-amz-tagging": tagging }),
      ...(acl !== null && { "x-amz-acl": acl }),
      "x-amz-storage-class": storageClassOf(version),
      ...(encryption !== null && { "x-amz-server-side-encryption": "AES256" }),
    };
  }

  /** Streams the decrypted data of an object version, or of one of its parts. */
  private bodyOf(
    version: ObjectVersion,
    { chunk: id, size }: Pick<S3Part, "chunk" | "size">,
  ): S3Stream {
    const { saved, advance } = this;
    const { blobs } = this.backup;
    const dataKey =
      version.encryption &&
      saved.keyring?.open("data", DATA_KEY_CONTEXT, version.encryption.sealedKey);
    if (version.encryption !== null && !dataKey)
      throw new EngineError(
        "BACKUP_DAMAGED",
        "the saved cluster secret does not open an encrypted object",
      );
    async function* parts(): AsyncGenerator<Uint8Array> {
      const inline = saved.read((rows) => inlineDataOf(rows, version));
      if (inline !== null) yield dataKey ? decryptInline(dataKey, inline) : inline;
      if (id === null) return;
      const decryptor = dataKey && new Decryptor(dataKey, [{ id, size, from: 0, to: size }]);
      const pieces = saved.piecesOf({ id, size: dataKey ? sealedSizeOf(size) : size });
      for await (const { data } of readPieces(blobs, pieces, 1)) {
        advance(data.length);
        yield decryptor ? decryptor.open(data) : data;
      }
    }
    return { length: size, parts: parts() };
  }
}
