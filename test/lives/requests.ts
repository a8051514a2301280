/** The checks' requests. They are sent from this process, and signed by a library that the product does not use. */
import aws4 from "aws4";

const TIMEOUT_MS = 20_000;
/** Only the life's own nodes are in its network. Its commands do check their certificates. */
const ANY_CERTIFICATE = { rejectUnauthorized: false };
/** Whatever comes at all comes by then, also on a busy machine. */
export const PATIENCE_MS = 90_000;

export type Key = { readonly accessKey: string; readonly secretKey: string };
export type Request = {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
};
/** The status is 0 if no whole answer came. */
export type Answer = { readonly status: number; readonly headers: Headers; readonly body: Buffer };

export async function send(url: string, request: Request = {}): Promise<Answer> {
  try {
    const response = await fetch(url, {
      ...request,
      signal: AbortSignal.timeout(TIMEOUT_MS),
      tls: ANY_CERTIFICATE,
    });
    const { status, headers } = response;
    return { status, headers, body: Buffer.from(await response.arrayBuffer()) };
  } catch (error) {
    return { status: 0, headers: new Headers(), body: Buffer.from(String(error)) };
  }
}

export const sendWithToken = (token: string, url: string, request: Request = {}): Promise<Answer> =>
  send(url, { ...request, headers: { ...request.headers, authorization: `Bearer ${token}` } });

/** A stranger has no key. */
export function sendS3(key: Key | null, url: string, request: Request = {}): Promise<Answer> {
  if (key === null) return send(url, request);
  const { host, pathname, search } = new URL(url);
  const { headers } = aws4.sign(
    {
      service: "s3",
      host,
      path: pathname + search,
      method: request.method ?? "GET",
      headers: { ...request.headers, "x-amz-content-sha256": "UNSIGNED-PAYLOAD" },
    },
    { accessKeyId: key.accessKey, secretAccessKey: key.secretKey },
  );
  return send(url, { ...request, headers: headers as Record<string, string> });
}

export const isUnavailable = ({ status }: Answer): boolean => status === 0 || status >= 500;

export const answerText = ({ status, body }: Answer): string =>
  `${status} ${/<Code>(\w+)/.exec(String(body))?.[1] ?? String(body.subarray(0, 80)).split("\n")[0]}`;

/** Asks until the answer is the one wanted, and returns the last answer when the time is over. */
export async function patiently<T>(
  ask: () => Promise<T>,
  isWanted: (value: T) => boolean,
  withinMs = PATIENCE_MS,
): Promise<T> {
  const startMs = performance.now();
  for (;;) {
    const value = await ask();
    const waitedMs = performance.now() - startMs;
    if (isWanted(value) || waitedMs >= withinMs) return value;
    await Bun.sleep(Math.min(2_000, 200 + waitedMs / 8));
  }
}

/** The ETag of each key in a bucket. A life stores fewer keys than one page has. */
export async function listBucket(root: Key, url: string): Promise<Map<string, string>> {
  const text = String((await sendS3(root, `${url}?list-type=2`)).body);
  const entries = text.matchAll(/<Key>(.*?)<\/Key>.*?<ETag>(.*?)<\/ETag>/gs);
  return new Map(Array.from(entries, ([, key = "", etag = ""]) => [key, etag]));
}
