/** An S3 store in memory with one bucket, which answers the requests of an import without a socket. */
import { Readable } from "node:stream";
import { HttpRefusal } from "../../../src/engine/client/retry.ts";
import { S3Client, type S3ClientRequest } from "../../../src/engine/client/s3.ts";

export const BUCKET = "docs";
/** A delete marker has no body. */
export type Version = { id: string; body: string | null; modifiedMs: number; mark?: string };
export type Clock = { nowMs: number };

const etagOf = (body: string): string => `"${Bun.MD5.hash(body, "hex")}"`;
const isoOf = (ms: number): string => new Date(ms).toISOString();
const refusal = (status: number, isDeleteMarker = false): HttpRefusal =>
  new HttpRefusal({ code: "FAILED", message: `HTTP ${status}` }, { status, isDeleteMarker });

export class MemoryStore extends S3Client {
  /** The versions of each key, oldest first. */
  objects = new Map<string, Version[]>();
  settings = new Map<string, string>();
  /** The sub-resources that get 403. The empty name stands for ListBuckets. */
  denied = new Set<string>();
  createdMs: number;
  account = "owner";
  /** Such a store hides `a/b` from listings while it has `a`. */
  isMinio = false;
  /** Such a store answers an absent setting with a listing, and checks If-Match against the newest version. */
  isSeaweed = false;
  beforeRequest = (_: S3ClientRequest): void => {};
  private readonly clock: Clock;

  constructor(clock: Clock) {
    super({ url: "http://localhost", region: "", accessKey: "", secretKey: "" }, 1);
    this.clock = clock;
    this.createdMs = this.tick();
  }

  tick(): number {
    this.clock.nowMs += 1_000;
    return this.clock.nowMs;
  }

  get bodies(): string[] {
    return [...this.objects.values()].flat().flatMap(({ body }) => body ?? []);
  }

  /** Puts an object, or deletes the key if `body` is null. */
  write(key: string, body: string | null, mark?: string): void {
    const isVersioned = this.settings.has("versioning");
    const modifiedMs = this.tick();
    const version = { id: isVersioned ? `v${modifiedMs}` : "null", body, modifiedMs, mark };
    if (isVersioned) this.objects.set(key, [...(this.objects.get(key) ?? []), version]);
    else if (body === null) this.objects.delete(key);
    else this.objects.set(key, [version]);
  }

  remove(key: string, id: string): void {
    const left = this.objects.get(key)?.filter((each) => each.id !== id) ?? [];
    if (left.length > 0) this.objects.set(key, left);
    else this.objects.delete(key);
  }

  override async send(request: S3ClientRequest): Promise<never> {
    this.beforeRequest(request);
    const key = request.path.slice(BUCKET.length + 1);
    const [body, headers] = key ? this.answerObject(key, request) : [this.answerBucket(request)];
    const date = new Date(this.tick()).toUTCString();
    const all = { ...headers, date, server: this.isMinio ? "MinIO" : "" };
    const stream = Readable.from(request.method === "HEAD" ? [] : [Buffer.from(body)]);
    return Object.assign(stream, { headers: all, statusCode: 200 }) as never;
  }

  private answerBucket({ method, path, query = {}, body }: S3ClientRequest): string {
    const [name = ""] = Object.keys(query);
    if (method === "HEAD") return "";
    if (path.startsWith("minio/")) throw refusal(404);
    if (this.denied.has(name)) throw refusal(403);
    if (path === "")
      return `<ListAllMyBucketsResult><Owner><ID>${this.account}</ID></Owner><Buckets><Bucket><Name>${BUCKET}</Name><CreationDate>${isoOf(this.createdMs)}</CreationDate></Bucket></Buckets></ListAllMyBucketsResult>`;
    if ("prefix" in query) return this.listing(query.prefix!, "versions" in query);
    if (method === "PUT") this.settings.set(name, String(body));
    if (method === "DELETE") this.settings.delete(name);
    if (method !== "GET" || name === "acl") return "";
    if (this.settings.has(name)) return this.settings.get(name)!;
    if (this.isSeaweed) return `<?xml version="1.0"?>\n${this.listing("", false)}`;
    throw refusal(404);
  }

  private listing(prefix: string, hasVersions: boolean): string {
    const isHidden = (key: string): boolean =>
      this.isMinio && key.includes("/") && this.objects.has(key.split("/")[0]!);
    const keys = [...this.objects.keys()].filter((key) => key.startsWith(prefix) && !isHidden(key));
    const entries = keys.sort().flatMap((key) => {
      const all = this.objects.get(key)!.toReversed();
      const shown = hasVersions ? all : all.slice(0, 1).filter(({ body }) => body !== null);
      return shown.map(({ id, body, modifiedMs }) => {
        const name = !hasVersions ? "Contents" : body === null ? "DeleteMarker" : "Version";
        const data = body === null ? "" : `<Size>${body.length}</Size><ETag>${etagOf(body)}</ETag>`;
        return `<${name}><Key>${key}</Key>${hasVersions ? `<VersionId>${id}</VersionId>` : ""}<LastModified>${isoOf(modifiedMs)}</LastModified>${data}</${name}>`;
      });
    });
    const root = hasVersions ? "ListVersionsResult" : "ListBucketResult";
    return `<${root}><IsTruncated>false</IsTruncated>${entries.join("")}</${root}>`;
  }

  private answerObject(key: string, request: S3ClientRequest): [string, object] {
    const { method, query = {}, headers = {} } = request;
    if (method === "POST" || request.path.startsWith("minio/")) throw refusal(501);
    const all = this.objects.get(key) ?? [];
    const found = query.versionId ? all.find(({ id }) => id === query.versionId) : all.at(-1);
    const checked = (this.isSeaweed ? all.at(-1) : found)?.body;
    const etag = typeof checked === "string" ? etagOf(checked) : null;
    if ((headers["if-match"] ?? etag) !== etag || (headers["if-none-match"] && etag !== null))
      throw refusal(412);
    if (method === "PUT") {
      const body = Buffer.from(request.body!).toString();
      this.write(key, body, headers["x-cairn-import"]);
      return ["", { etag: etagOf(body) }];
    }
    if (method === "DELETE") {
      if (query.versionId) this.remove(key, query.versionId);
      else this.write(key, null);
      return ["", {}];
    }
    if (typeof found?.body !== "string") throw refusal(404, found !== undefined);
    const { body, mark } = found;
    return [
      body,
      { etag: etagOf(body), "content-length": `${body.length}`, "x-cairn-import": mark },
    ];
  }
}
