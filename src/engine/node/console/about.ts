/**
 * What the console's port and its script both know.
 */

/** The answer of `GET /about`, which needs no key. */
export type About = {
  readonly timeMs: number;
  /** The S3 port, as the node knows it. */
  readonly s3: string | null;
  readonly hasAdminToken: boolean;
};

/** Requests are signed for this host, since a proxy may change the real one. */
export const SIGNED_HOST = "console";
/** These have the Content-Type and the Content-Encoding that S3 answered with. */
export const TYPE_HEADER = "x-cairn-content-type";
export const ENCODING_HEADER = "x-cairn-content-encoding";
/** Images that cannot hold a script. */
export const PLAIN_IMAGE = /^image\/(png|jpeg|gif|webp|avif|bmp)$/;
