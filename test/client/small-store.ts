/** One bucket of another store on loopback, with multipart uploads, whose traffic a test can spoil. */
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { OtherStore } from "../../src/engine/client/other-store.ts";

type Stored = { parts: Buffer[]; isMultipart?: boolean; headers?: Record<string, string> };
export type Answer = {
  status?: number;
  headers?: Record<string, string>;
  body?: Buffer | string;
  /** The connection breaks, or falls silent, after half of the body. */
  halfway?: "breaks" | "stalls";
};
export type Seen = Pick<IncomingMessage, "method" | "headers"> & {
  key: string;
  query: URLSearchParams;
  body: Buffer;
};

const md5 = (data: Uint8Array): string => Bun.MD5.hash(data, "hex");
export const etagOf = ({ parts, isMultipart }: Stored): string =>
  isMultipart
    ? `"${md5(Buffer.from(parts.map(md5).join(""), "hex"))}-${parts.length}"`
    : `"${md5(parts[0])}"`;

export const refusal = (status: number, code: string, rest = "", headers = {}): Answer => ({
  ...{ status, headers },
  body: `<Error><Code>${code}</Code><Message>no</Message>${rest}</Error>`,
});

export function flipped(data: Buffer): Buffer {
  const copy = Buffer.from(data);
  copy[copy.length >> 1] ^= 1;
  return copy;
}

export class SmallStore implements AsyncDisposable {
  readonly objects = new Map<string, Stored>();
  readonly seen: Seen[] = [];
  /** The parts of the upload that is under way. */
  upload: Buffer[] | null = null;
  /** May change the request, and the answer that `serve` gives. */
  intercept: (request: Seen, serve: () => Answer) => Answer = (_, serve) => serve();
  private readonly server = createServer((request, response) => {
    // A request that is cut short changes nothing.
    Array.fromAsync(request).then(
      (pieces) => this.respond(request, Buffer.concat(pieces), response),
      () => {},
    );
  });

  static async start(objects: Record<string, Stored> = {}): Promise<SmallStore> {
    const store = new SmallStore();
    for (const [key, stored] of Object.entries(objects)) store.objects.set(key, stored);
    await new Promise((ready) => store.server.listen(0, "127.0.0.1", ready));
    return store;
  }

  client(idleMs = 60_000): OtherStore {
    const endpoint = `http://127.0.0.1:${this.server.address().port}`;
    const access = {
      name: "store",
      endpoint,
      region: "here",
      accessKey: "key",
      secretKey: "secret",
    };
    return new OtherStore(access, "docs", idleMs);
  }

  /** The MD5 of an object's data, or null if it does not exist. */
  md5Of(key: string): string | null {
    const found = this.objects.get(key);
    return found === undefined ? null : md5(Buffer.concat(found.parts));
  }

  /** The numbers of the parts that were put, in order. */
  get partsPut(): string[] {
    const puts = this.seen.filter(({ method }) => method === "PUT");
    return puts.map(({ query }) => query.get("partNumber")).sort();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.server.closeAllConnections();
    this.server.close();
  }

  private respond(
    { method, url, headers }: IncomingMessage,
    body: Buffer,
    response: ServerResponse,
  ) {
    const { pathname, searchParams: query } = new URL(url, "http://store");
    const request = { method, headers, key: pathname.slice("/docs/".length), query, body };
    this.seen.push(request);
    const answer = this.intercept(request, () => this.serve(request));
    const data = Buffer.from(answer.body ?? "");
    response.writeHead(answer.status ?? 200, { "content-length": data.length, ...answer.headers });
    if (answer.halfway === undefined) return void response.end(data);
    response.write(data.subarray(0, data.length >> 1), () => {
      if (answer.halfway === "breaks") response.socket.end();
    });
  }

  private serve({ method, headers, key, query, body }: Seen): Answer {
    const number = Number(query.get("partNumber"));
    if (method === "PUT") {
      const digest = headers["content-md5"];
      if (digest !== undefined && digest !== Bun.MD5.hash(body, "base64"))
        return refusal(400, "BadDigest");
      if (number > 0) this.upload[number - 1] = body;
      else this.objects.set(key, { parts: [body] });
      return { headers: { etag: `"${md5(body)}"` } };
    }
    if (query.has("uploads")) {
      this.upload = [];
      return { body: document("InitiateMultipartUploadResult", "UploadId", "1") };
    }
    if (query.has("uploadId")) {
      if (this.upload === null) return refusal(404, "NoSuchUpload");
      if (method === "GET") return {};
      const stored = { parts: this.upload, isMultipart: true };
      this.upload = null;
      if (method === "DELETE") return {};
      this.objects.set(key, stored);
      return { body: document("CompleteMultipartUploadResult", "ETag", etagOf(stored)) };
    }
    const found = this.objects.get(key);
    if (found === undefined) return refusal(404, "NoSuchKey");
    const told = { etag: etagOf(found), ...found.headers };
    if ((headers["if-match"] ?? told.etag) !== told.etag) return refusal(412, "PreconditionFailed");
    const [, first = 0, last = Infinity] = /(\d+)-(\d+)/.exec(headers.range ?? "") ?? [];
    const data = number > 0 ? found.parts[number - 1] : Buffer.concat(found.parts);
    return { headers: told, body: data.subarray(Number(first), Number(last) + 1) };
  }
}

const document = (root: string, name: string, text: string): string =>
  `<${root}><${name}>${text}</${name}></${root}>`;
