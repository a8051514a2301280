/** A small S3 server on loopback whose answers a test can spoil, and a target in it that never waits. */
import { BACKUP_FILES } from "../../src/engine/backup/repository/repository.ts";
import { openTarget } from "../../src/engine/client/target/open-target.ts";
import type { StorageTarget, TargetOptions } from "../../src/engine/client/target/target.ts";

/** A delete marker has no bytes. */
type Version = { readonly id: string; readonly bytes: Uint8Array | null; readonly ms: number };
type Answer = Response | Promise<Response>;

export const s3Error = (status: number, code: string, rest = "", headers = {}): Response =>
  new Response(`<Error><Code>${code}</Code>${rest}</Error>`, { status, headers });

export class SmallBucket implements AsyncDisposable {
  mode: "plain" | "versioned" | "locked" = "plain";
  /** Newest first. */
  readonly versions = new Map<string, Version[]>();
  /** May answer in the bucket's place. `serve` does what was asked, with this body. */
  intercept: (
    request: Request,
    path: string,
    serve: (body?: Uint8Array) => Promise<Response>,
  ) => Answer | undefined = () => undefined;
  /** The time of the bucket and of the target, which passes only while the target waits. */
  nowMs = 0;
  readonly waits: number[] = [];
  readonly notes: string[] = [];
  onWait: () => unknown = () => {};
  readonly server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: async (request) => {
      const path = new URL(request.url).pathname.replace(/^\/vault\/?/, "");
      const sent = await request.bytes();
      const serve = async (body: Uint8Array = sent) => this.serve(request, path, body);
      return this.intercept(request, path, serve) ?? serve();
    },
  });

  target(
    targetOptions: Partial<TargetOptions> = {},
    endpoint = this.server.url.origin,
    bucket = "vault",
  ): StorageTarget {
    const clock = {
      nowMs: () => this.nowMs,
      pause: async (forMs: number) => {
        this.waits.push(forMs);
        this.nowMs += Math.max(0, forMs);
        await this.onWait();
      },
    };
    return openTarget(
      { name: "s3", kind: "s3", bucket, prefix: "" },
      BACKUP_FILES,
      {
        timeoutMs: 60_000,
        retrying: { clock },
        logLine: (text) => this.notes.push(text),
        ...targetOptions,
      },
      { endpoint, region: "us-east-1", accessKey: "key", secretKey: "secret" },
    );
  }

  /** The bytes of all versions. */
  get bytes(): number {
    return [...this.versions.values()]
      .flat()
      .reduce((sum, { bytes }) => sum + (bytes?.length ?? 0), 0);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.server.stop(true);
  }

  private serve({ method, url, headers }: Request, path: string, body: Uint8Array): Response {
    const query = new URL(url).searchParams;
    const versions = this.versions.get(path) ?? [];
    const current = versions[0]?.bytes ?? null;
    const add = (bytes: Uint8Array | null): Response => {
      const id = crypto.randomUUID();
      const isPlain = this.mode === "plain";
      this.versions.set(path, [{ id, bytes, ms: this.nowMs }, ...(isPlain ? [] : versions)]);
      const told = { "x-amz-version-id": id, "x-amz-delete-marker": String(bytes === null) };
      return new Response(null, { headers: isPlain ? {} : told });
    };
    if (method === "PUT") {
      const digest = headers.get("content-md5");
      if (digest === null && this.mode === "locked") return s3Error(400, "InvalidRequest");
      if (digest !== null && digest !== Bun.MD5.hash(body, "base64"))
        return s3Error(400, "BadDigest");
      if (headers.has("if-none-match") && current !== null)
        return s3Error(412, "PreconditionFailed");
      return add(body);
    }
    if (method === "DELETE") {
      if (!query.has("versionId")) return add(null);
      if (this.mode === "locked") return s3Error(403, "AccessDenied");
      this.versions.set(
        path,
        versions.filter(({ id }) => id !== query.get("versionId")),
      );
      return new Response(null, { status: 204 });
    }
    if (path !== "")
      return current === null ? s3Error(404, "NoSuchKey") : new Response(current.slice());
    const rows = [...this.versions].flatMap(([key, [newest]]) =>
      newest?.bytes && key.startsWith(query.get("prefix") ?? "")
        ? `<Contents><Key>${key}</Key><Size>${newest.bytes.length}</Size><LastModified>${new Date(newest.ms).toISOString()}</LastModified></Contents>`
        : [],
    );
    return new Response(`<ListBucketResult>${rows.join("")}</ListBucketResult>`);
  }
}
