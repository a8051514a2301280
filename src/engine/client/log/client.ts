/**
 * The HTTP client that reads and adds to a log (docs/log.md). It tries a cluster's nodes in turn,
 * or uses one URL of any C2SP log. Responses are size-limited and untrusted: the caller checks
 * signatures, hashes and proofs.
 */

import { existsSync } from "node:fs";
import { EngineError } from "../../base/errors.ts";
import { Trust } from "../../calls/client-trust.ts";
import { fetchNode } from "../../calls/fetch-node.ts";
import {
  boundedBody,
  parseErrorBody,
  parseObject,
  retryAfterMsOf,
} from "../../calls/http-answer.ts";
import { requestFailure } from "../../calls/request-failures.ts";
import { cosignerName } from "../../log/format/cosignature.ts";
import { parseVkey, type Vkey } from "../../log/format/note.ts";
import type { LogSource } from "../../log/format/verify.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import {
  type ClientCluster,
  type LogAddresses,
  logAddresses,
  resolveCluster,
  timeoutPerNode,
} from "../cluster.ts";
import { narrowedTo } from "../discover.ts";
import { followRedirects } from "../redirects.ts";
import { HttpRefusal } from "../retry.ts";

/** The largest answer: a bundle of 256 entries of 65,535 bytes. */
const READ_BYTES_MAX = 17 * 1_024 * 1_024;
const INFO_BYTES_MAX = 1_024 * 1_024;
/** The errors after which the next frontend is tried, since the failed one may lag or have lost the file. */
const TRY_NEXT: readonly string[] = [
  "UNAVAILABLE",
  "TIMEOUT",
  "NOT_READY",
  "LOG_UNINITIALISED",
  "NOT_FOUND",
  "LOG_RANGE",
  "STORE_CORRUPT",
  "TLS_UNTRUSTED",
  "FAILED",
];
/** Healthy nodes report their log address within this time. */
const SOON_MS = 1_000;
/**
 * Errors that describe the node rather than the thing requested. Other errors are reported in
 * preference.
 */
const SAYS_LITTLE: readonly string[] = ["UNAVAILABLE", "TIMEOUT", "NOT_READY", "LOG_UNINITIALISED"];

/** A cluster's log: where it is served, and the key it is verified with. */
export type LogAccess = LogAddresses & {
  readonly cluster: ClientCluster;
  readonly vkey: Vkey;
  readonly timeoutMs: number;
};
export type HttpReply = { readonly status: number; readonly body: Uint8Array };
type RequestOptions = {
  readonly timeoutMs: number;
  readonly body?: Uint8Array;
  readonly headers?: Record<string, string>;
  readonly bytesMax?: number;
  /** The trust of the cluster whose log this is, if it is known. */
  readonly trust?: Trust | undefined;
  readonly signal?: AbortSignal | undefined;
};

type Addressed = {
  readonly cluster: ClientCluster | string | undefined;
  readonly timeoutMs: number;
  readonly options: { readonly log: string; readonly node?: string | undefined };
};

/**
 * Opens the given cluster's log. Its key comes from the cluster's files if they are local,
 * otherwise from a node.
 */
export async function openLogAccess(
  { cluster: given, timeoutMs, options }: Addressed,
  addressesOf = quickLogAddresses,
): Promise<LogAccess> {
  const cluster = typeof given === "object" ? given : await resolveCluster(given);
  mustBeMainLog(options.log, cluster.name);
  const found = await addressesOf(await narrowedTo(cluster, options.node), timeoutMs);
  const vkey = parseVkey(
    cluster.vkey ??
      (await firstAnswer(found.addresses, timeoutMs, (address, withinMs) =>
        fetchVkey(address, withinMs, cluster.trust),
      )),
  );
  return { cluster, ...found, vkey, timeoutMs };
}

/** Finds the nodes' log addresses with a short timeout first, so that one hung node causes little delay. */
export async function quickLogAddresses(
  cluster: ClientCluster,
  timeoutMs: number,
): Promise<LogAddresses> {
  const soonMs = Math.ceil(Math.min(SOON_MS, timeoutMs / 2));
  return await logAddresses(cluster, soonMs).catch(() =>
    logAddresses(cluster, Math.max(1, timeoutMs - soonMs)),
  );
}

/** Puts the address that last answered first, since the others may hang. */
export const withAddressFirst = (
  address: string,
  addresses: readonly string[],
): readonly string[] => [address, ...addresses.filter((each) => each !== address)];

export function mustBeMainLog(log: string, where: string): void {
  if (log !== "main")
    throw new EngineError("NOT_FOUND", `unknown log ${log}: ${where} has only main`);
}

async function fetchVkey(address: string, timeoutMs: number, trust: Trust): Promise<string> {
  const { body } = await requestLog(`${address}/`, { timeoutMs, bytesMax: INFO_BYTES_MAX, trust });
  const info = parseObject(body);
  if (typeof info?.["vkey"] !== "string")
    throw new EngineError(
      "FRAME_CORRUPT",
      `${address}/ does not report the log's vkey; pass it with --vkey`,
    );
  return info["vkey"];
}

/**
 * The members' keys, from a local node directory if there is one. A node is never asked for the key
 * that would verify it.
 */
export async function localMergeConfig(cluster: ClientCluster | null): Promise<MergeConfig | null> {
  const { loadNode } = await import("../../config/config.ts");
  for (const { dir } of cluster?.nodes ?? [])
    if (dir !== null && existsSync(dir)) return (await loadNode(dir)).merge;
  return null;
}

/** The keys with which the secondaries cosign. */
export async function knownCosigners(cluster: ClientCluster | null): Promise<readonly Vkey[]> {
  const keys = await localMergeConfig(cluster);
  return keys === null ? [] : cosignersOf(keys);
}

export const cosignersOf = ({
  secondaries,
  cosignerKeys,
  origin,
}: Pick<MergeConfig, "secondaries" | "cosignerKeys" | "origin">): readonly Vkey[] =>
  secondaries.flatMap((name): Vkey[] => {
    const publicKey = cosignerKeys[name];
    return publicKey === undefined
      ? []
      : [{ name: cosignerName(origin, name), type: 4, publicKey }];
  });

/** Tries the addresses in turn, each with a share of the timeout. If all fail, throws the most informative error. */
export async function firstAnswer<T>(
  addresses: readonly string[],
  timeoutMs: number,
  ask: (address: string, withinMs: number) => Promise<T>,
): Promise<T> {
  const withinMs = timeoutPerNode(timeoutMs, addresses);
  const failures: EngineError[] = [];
  for (const address of addresses) {
    try {
      return await ask(address, withinMs);
    } catch (error) {
      if (!(error instanceof EngineError) || !TRY_NEXT.includes(error.code)) throw error;
      failures.push(error);
    }
  }
  throw mostInformativeError(failures);
}

/** Reduces the errors of several addresses to one, preferring any that says more than "unavailable". */
export function mostInformativeError(failures: readonly EngineError[]): EngineError {
  const telling = failures.find(({ code }) => !SAYS_LITTLE.includes(code));
  if (telling !== undefined) return telling;
  const [first] = failures;
  if (first === undefined)
    return new EngineError("UNAVAILABLE", "no node of the cluster has a log address");
  return failures.length === 1
    ? first
    : new EngineError(first.code, failures.map(({ message }) => message).join("; "), {
        cause: first,
      });
}

/**
 * The log as files. Each path comes from the first frontend that has it, starting with the one that
 * last answered.
 */
export function failoverLogSource(
  { addresses, timeoutMs, cluster }: Pick<LogAccess, "addresses" | "timeoutMs" | "cluster">,
  signal?: AbortSignal,
): LogSource {
  let order = addresses;
  const withinMs = timeoutPerNode(timeoutMs, addresses);
  return {
    async read(path) {
      const failures: EngineError[] = [];
      let isMissing = false;
      for (const address of order) {
        try {
          const bytes = await urlSource(address, withinMs, signal, cluster.trust).read(path);
          if (bytes !== null) {
            if (order[0] !== address) order = withAddressFirst(address, addresses);
            return bytes;
          }
          isMissing = true;
        } catch (error) {
          if (!(error instanceof EngineError) || !TRY_NEXT.includes(error.code)) throw error;
          failures.push(error);
        }
      }
      if (isMissing && failures.length === 0) return null; // a frontend that did not answer may have it
      throw mostInformativeError(failures);
    },
  };
}

/**
 * A log at one URL, Cairn's or any other. A 404 reads as null. So does a 403 for a partial tile, which
 * is how a bucket that may not be listed says that the tile was deleted.
 */
export function urlSource(
  address: string,
  timeoutMs: number,
  signal?: AbortSignal,
  trust = new Trust(),
): LogSource {
  const base = address.endsWith("/") ? address.slice(0, -1) : address;
  return {
    async read(path) {
      try {
        return (await requestLog(`${base}/${path}`, { timeoutMs, signal, trust })).body;
      } catch (error) {
        if (error instanceof EngineError && error.code === "NOT_FOUND") return null;
        if (error instanceof HttpRefusal && error.answer.status === 403 && path.includes(".p/"))
          return null;
        throw error;
      }
    },
  };
}

/**
 * A GET that follows redirects, or a POST if there is a body. Throws UNAVAILABLE, TIMEOUT,
 * NOT_FOUND or the node's own error.
 */
export async function requestLog(
  url: string,
  {
    timeoutMs,
    body,
    headers = {},
    bytesMax = READ_BYTES_MAX,
    signal,
    trust = new Trust(),
  }: RequestOptions,
): Promise<HttpReply> {
  const within = AbortSignal.timeout(timeoutMs);
  const request = body === undefined ? {} : { method: "POST", body: new Uint8Array(body) };
  try {
    const send = (to: string, isSameOrigin: boolean): Promise<Response> =>
      fetchNode(
        to,
        {
          ...request,
          headers: isSameOrigin ? headers : {},
          signal: signal === undefined ? within : AbortSignal.any([signal, within]),
          redirect: body === undefined ? "manual" : "error",
        },
        trust,
      );
    const answer = await (body === undefined ? followRedirects(url, send) : send(url, true));
    const reply = { status: answer.status, body: await boundedBody(answer, url, bytesMax) };
    if (answer.ok) return reply;
    const error =
      parseErrorBody(parseObject(reply.body), `${url}: `) ?? statusError(url, reply.status);
    const retryAfterMs = retryAfterMsOf((name) => answer.headers.get(name));
    throw new HttpRefusal(error, { status: reply.status, retryAfterMs });
  } catch (cause) {
    if (cause instanceof EngineError || signal?.aborted === true) throw cause;
    if (cause instanceof Error && cause.name === "TimeoutError")
      throw new EngineError("TIMEOUT", `${url}: no answer within ${timeoutMs} ms`, { cause });
    throw requestFailure(url, cause);
  }
}

/** Builds an error from the HTTP status alone, for servers other than Cairn. */
function statusError(url: string, status: number): EngineError {
  if (status === 404 || status === 410)
    return new EngineError("NOT_FOUND", `${url}: HTTP ${status}`);
  return new EngineError(
    status === 429 || status >= 500 ? "UNAVAILABLE" : "FAILED",
    `${url}: HTTP ${status}`,
  );
}
