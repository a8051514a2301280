/** What the clients of a lab's load have in common. Each uses one service through one node. */
import { nowNs, type Operation } from "../../interop/kv-history.ts";

export const REQUEST_MS = 60_000;

/** A request got no answer, or was told to try again. Any other error is a wrong answer. */
export class Unserved extends Error {}

export type LoadClient = {
  /** Writes something, and reads something. */
  round(): Promise<void>;
  /** Reads everything that the clients of this service have written, through any node. */
  readAll(): Promise<void>;
  close?(): void;
};

export function unserved(error: Error): never {
  throw new Unserved(error.message);
}

export async function inTime<T>(request: Promise<T>): Promise<T> {
  const { promise: late, reject } = Promise.withResolvers<never>();
  const timer = setTimeout(() => reject(new Unserved(`no answer in ${REQUEST_MS} ms`)), REQUEST_MS);
  return Promise.race([request, late]).finally(() => clearTimeout(timer));
}

/** Returns the body, or null if a GET finds nothing. */
export async function ask(url: string, init: RequestInit = {}): Promise<Buffer | null> {
  const answer = await fetch(url, { ...init, signal: AbortSignal.timeout(REQUEST_MS) }).catch(
    unserved,
  );
  const body = Buffer.from(await answer.arrayBuffer().catch(unserved));
  const { method = "GET" } = init;
  if (answer.ok) return body;
  if (answer.status === 404 && method === "GET") return null;
  const text = `${method} ${url}: ${answer.status} ${body}`;
  throw answer.status === 503 ? new Unserved(text) : new Error(text);
}

/** Null stands for a key that is absent. */
type Values = ReadonlyMap<string, Uint8Array | null>;

const digest = (bytes: Uint8Array): string => Bun.hash(bytes).toString(16);

/** Records objects and blocks as if they were keys, so that one model checks all of them. */
export class History {
  readonly operations: Operation[] = [];

  /** A write that fails may still take effect, at any later time. */
  async write(values: Values, request: () => Promise<unknown>): Promise<void> {
    const call = nowNs();
    let end: number | null = null;
    try {
      await request();
      end = nowNs();
    } finally {
      for (const [key, bytes] of values) {
        const times = { client: 0, key, call, return: end };
        this.operations.push(
          bytes === null
            ? { ...times, op: "delete" }
            : { ...times, op: "put", value: digest(bytes) },
        );
      }
    }
  }

  async read(request: () => Promise<Values>): Promise<void> {
    const call = nowNs();
    for (const [key, bytes] of await request()) {
      const out = bytes === null ? null : digest(bytes);
      this.operations.push({ client: 0, op: "get", key, out, call, return: nowNs() });
    }
  }
}
