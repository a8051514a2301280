/**
 * Carries dist's requests to witnesses, over HTTP (docs/design/log.md). Each witness has at most one
 * request in flight. A request outlives its run, or a witness that is slower than the quorum would
 * never get through. Its answer then goes to the next run that asks this witness. Keys that share a
 * URL share the request, since a second one would only conflict with the first.
 */
import { utf8 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { missingWitnesses } from "../log/format/policy.ts";
import { WITNESS_ANSWER_BYTES_MAX } from "../log/format/witness.ts";
import type { WitnessPolicy } from "../log/merge/config.ts";
import {
  RETRY_AFTER_MS_MAX,
  WITNESS_TIMEOUT_TEXT,
  WITNESS_WAIT_MS,
} from "../log/merge/publish/witnessing.ts";
import { fetchErrorText, isLoopback } from "../os/endpoint.ts";
import { readStream } from "../os/read-whole.ts";
import type { Answer, AnswerOf, RequestOf, WireRequest } from "../wire/messages.ts";
import type { OpenTransport } from "../wire/transport.ts";
import { retryAfterMsOf } from "./http-answer.ts";

type Answered = AnswerOf<"witness.answered">;
type Reply = Pick<Answered, "status" | "body" | "retryAfterMs">;
type Exchange = { readonly url: string; readonly answer: Promise<Answered> };

const ANSWER_LIMIT = { of: "a witness's answer", bytesMax: WITNESS_ANSWER_BYTES_MAX };

/** The minimum interval between probes of a witness, so that an open status page does not overload it. */
const PROBE_EVERY_MS = 60_000;

export class WitnessLinks {
  /** For each witness, the request whose reply has not yet been delivered to the `dist` step. */
  private readonly exchanges = new Map<string, Exchange>();
  private readonly inFlight = new Set<AbortController>();
  /** When each witness that has replied to a probe may get the next one, by URL. */
  private readonly nextProbeMs = new Map<string, number>();
  private readonly timeoutMs: number;

  constructor(timeoutMs = WITNESS_WAIT_MS) {
    this.timeoutMs = timeoutMs;
  }

  /** Wraps the transport to the members, so that requests to witnesses go over HTTP instead. */
  beside(members: OpenTransport<Answer, WireRequest>): OpenTransport<Answer, WireRequest> {
    return (run) => {
      const others = members(run);
      let isOpen = true;
      return {
        send: (to, requestId, body) => {
          if (body.kind !== "witness.add") return others.send(to, requestId, body);
          const { url } = body;
          const earlier = this.exchanges.values().find((each) => each.url === url);
          const exchange = earlier ?? { url, answer: this.post(body) };
          this.exchanges.set(to, exchange);
          void exchange.answer.then((answer) => {
            if (!isOpen) return;
            for (const [peer, each] of this.exchanges)
              if (each === exchange) this.exchanges.delete(peer);
            run.message(to, requestId, answer);
          });
        },
        close: () => {
          isOpen = false;
          others.close();
        },
      };
    };
  }

  close(): void {
    for (const request of this.inFlight) request.abort();
  }

  /** Posts to a witness, without the cluster's tokens or client certificate. The promise never rejects. */
  async post({
    url,
    oldSize,
    size,
    body,
  }: Omit<RequestOf<"witness.add">, "kind">): Promise<Answered> {
    const reply = await this.send(`${url}/add-checkpoint`, { method: "POST", body });
    return { kind: "witness.answered", oldSize, size, ...reply };
  }

  /** Sends a GET request to a witness. The promise never rejects. */
  get(url: string): Promise<Reply> {
    return this.send(url, { method: "GET" });
  }

  /** Whether enough witnesses for the quorum answer this machine at all. */
  async reachesQuorum({ witnesses, quorum }: WitnessPolicy): Promise<boolean> {
    const { nextProbeMs } = this;
    for (const [url, atMs] of nextProbeMs) if (performance.now() > atMs) nextProbeMs.delete(url);
    const probe = async ({ url }: { url: string }): Promise<void> => {
      if (nextProbeMs.has(url)) return;
      const { status, retryAfterMs } = await this.get(`${url}/add-checkpoint`);
      const waitMs = Math.max(PROBE_EVERY_MS, retryAfterMs ?? 0);
      if (status !== 0) nextProbeMs.set(url, performance.now() + waitMs);
    };
    await Promise.all(witnesses.map(probe));
    const reached = witnesses.filter(({ url }) => nextProbeMs.has(url));
    return missingWitnesses(quorum, new Set(reached.map(({ vkey }) => vkey))) === null;
  }

  private async send(url: string, params: { method: string; body?: Uint8Array }): Promise<Reply> {
    const request = new AbortController();
    const timer = setTimeout(() => request.abort(), this.timeoutMs);
    this.inFlight.add(request);
    try {
      const {
        status,
        headers,
        body: parts,
      } = await fetch(url, {
        ...params,
        redirect: "manual",
        decompress: false,
        headers: { "accept-encoding": "identity" },
        signal: request.signal,
        tls: { rejectUnauthorized: true },
        ...(isLoopback(new URL(url).hostname.replace(/^\[|\]$/g, "")) && { proxy: false }),
      });
      const text = parts === null ? utf8("") : await readStream(parts, "its answer", ANSWER_LIMIT);
      const isRedirect = status >= 300 && status < 400;
      const body = isRedirect ? utf8(headers.get("location") ?? "") : text;
      const askedMs = retryAfterMsOf((name) => headers.get(name));
      const retryAfterMs = askedMs > 0 ? Math.min(askedMs, RETRY_AFTER_MS_MAX) : null;
      return { status, body, retryAfterMs };
    } catch (cause) {
      const why = cause instanceof EngineError ? cause.message : fetchErrorText(cause);
      const body = utf8(request.signal.aborted ? WITNESS_TIMEOUT_TEXT : why);
      request.abort(); // ends an answer that is too long
      return { status: 0, body, retryAfterMs: null };
    } finally {
      clearTimeout(timer);
      this.inFlight.delete(request);
    }
  }
}
