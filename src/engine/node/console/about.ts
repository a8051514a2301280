/**
 * Types and constants shared by the console's server and its browser script.
 */
import { utf8 } from "../../base/bytes.ts";

/** The response to the web console's `GET /about`, which needs no credentials. */
export type ConsoleInfo = {
  readonly timeMs: number;
  /** The URL of the node's S3 port, or `s3.publicUrl`. */
  readonly s3: string | null;
  /** Whether that URL is `s3.publicUrl`, which shared links then use. */
  readonly isS3Public?: true;
  /** The log's verifier key, which is public. */
  readonly vkey: string;
  readonly hasAdminToken: boolean;
  /** Whether the certificate comes from the cluster's own authority, which no client knows by itself. */
  readonly hasOwnAuthority: boolean;
  /** The node's directory, for the commands that a page prints. Only a browser on its machine is told. */
  readonly dir: string | null;
};

/** The fixed host name for which the console signs S3 requests, since a proxy may change the real one. */
export const SIGNED_HOST = "console";
/** Where MinIO's admin API lies, as `BUCKET/KEY`. */
export const ADMIN_API = "minio/admin/v3";
/** The headers in which the console relays S3's original Content-Type and Content-Encoding. */
export const TYPE_HEADER = "x-cairn-content-type";
export const ENCODING_HEADER = "x-cairn-content-encoding";
/** Images that cannot hold a script. */
export const SAFE_IMAGE_TYPE = /^image\/(png|jpeg|gif|webp|avif|bmp)$/;

/** With `.proof` and a browser's suffix for a running download, this still fits the 255 bytes of a file's name. */
const NAME_BYTES_MAX = 230;

/** The file name of a key's download. A browser saves it unchanged, so that a command can name it. */
export function downloadNameOf(key: string): string {
  const last = key.slice(key.lastIndexOf("/") + 1).normalize("NFC");
  const chars = [...last.replace(/["*:<>?\\|\p{Cc}\p{Cf}\p{Noncharacter_Code_Point}]/gu, "_")];
  // The end has the extension, so a long name loses its beginning.
  let bytes = 0;
  const cut = chars.findLastIndex((char) => {
    bytes += utf8(char).length;
    return bytes > NAME_BYTES_MAX;
  });
  return (
    chars
      .slice(cut + 1)
      .join("")
      .replace(/^[\s.~]+|[\s.~]+$/g, "") || "download"
  );
}
