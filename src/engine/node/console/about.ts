/**
 * Types and constants shared by the console's server and its browser script.
 */

/** The answer of `GET /about`, which needs no key. */
export type ConsoleInfo = {
  readonly timeMs: number;
  /** The S3 port, as the node knows it. */
  readonly s3: string | null;
  readonly hasAdminToken: boolean;
};

/** Requests are signed for this host, since a proxy may change the real one. */
export const SIGNED_HOST = "console";
/** The headers in which the console relays S3's original Content-Type and Content-Encoding. */
export const TYPE_HEADER = "x-cairn-content-type";
export const ENCODING_HEADER = "x-cairn-content-encoding";
/** Images that cannot hold a script. */
export const PLAIN_IMAGE = /^image\/(png|jpeg|gif|webp|avif|bmp)$/;
