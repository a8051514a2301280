/**
 * One HTTP request as its handler sees it. The body is read only on demand, with its own deadline
 * and within the shared memory budget. The abort signal is created lazily. The only thing that this
 * file writes is "100 Continue".
 */

import { EngineError, type ErrorCode } from "../../base/errors.ts";
import { BodyReader } from "../../http/body.ts";
import type { HttpHead } from "../../http/head.ts";
import type { Stranger } from "../../http/local-users.ts";
import type { AnswerMemory, HttpRequest } from "../../http/types.ts";

export type ConnectionLimits = {
  /** The timeout for a request's headers, counted from the connect or from the end of the last response. */
  readonly headersMs: number;
  /** The timeout for a whole request body, counted from the first read. */
  readonly bodyMs: number;
  /** The timeout for the client to read some of the response, from the end of the request or from its last read. */
  readonly answerMs: number;
};

export type ExchangeHost = {
  readonly limits: ConnectionLimits;
  readonly unread: AnswerMemory;
  /** Reserves memory for a body from the shared budget. Throws if it is exhausted. */
  reserve(bytes: number): void;
  release(bytes: number): void;
  /** The address of the client, which is `sender` unless that is a proxy. */
  clientOf(sender: string, header: HttpRequest["header"]): string;
};

/** What a request needs of the connection that it came on. */
type Carrier = {
  readonly sender: string;
  readonly certificateName: string | null;
  readonly stranger: Stranger | null;
  readonly isHalfClosed: boolean;
  write(bytes: Uint8Array): void;
  /** Sets the connection's deadline to `withinMs` from now. */
  expect(withinMs: number): void;
  /**
   * Offers the bytes received after the head. What the body does not take belongs to the next
   * request.
   */
  takeInbox(body: BodyReader): void;
};

const CONTINUE = Buffer.from("HTTP/1.1 100 Continue\r\n\r\n");

export class HttpExchange implements HttpRequest {
  readonly head: HttpHead;
  isLast: boolean;
  isStream = false;
  /** Whether the response is a stream that ends by itself. */
  isFinite = false;
  private readonly connection: Carrier;
  private readonly host: ExchangeHost;
  private reading: {
    readonly body: BodyReader;
    resolve(): void;
    reject(error: unknown): void;
  } | null = null;
  private isRead: boolean;
  private reservedBytes = 0;
  private gone: AbortController | null = null;
  private isOver = false;
  private admit: (() => unknown) | null = null;

  constructor(head: HttpHead, connection: Carrier, host: ExchangeHost) {
    this.head = head;
    this.connection = connection;
    this.host = host;
    this.isLast = head.fields.isLast;
    this.isRead = head.fields.bodyBytes === 0;
  }

  certificateName(): string | null {
    return this.connection.certificateName;
  }

  get stranger(): Stranger | null {
    return this.connection.stranger;
  }

  get address(): string {
    return this.host.clientOf(this.connection.sender, (name) => this.header(name));
  }

  get memory(): AnswerMemory {
    return this.host.unread;
  }

  isHalfClosed(): boolean {
    return this.connection.isHalfClosed;
  }

  get method(): string {
    return this.head.method;
  }

  get target(): string {
    return this.head.target;
  }

  header(name: string): string | undefined {
    return this.head.fields.headers.get(name);
  }

  /** The request's abort signal. It is created lazily, since most handlers do not use it. */
  get signal(): AbortSignal {
    this.gone ??= new AbortController();
    if (this.isOver) this.gone.abort();
    return this.gone.signal;
  }

  get isReading(): boolean {
    return this.reading !== null;
  }

  /** Whether part of the body is, or may be, still unread on the connection. */
  get isUnread(): boolean {
    return !this.isRead;
  }

  async body(bytesMax: number, tooLarge: ErrorCode): Promise<Uint8Array> {
    const { bodyBytes, wantsContinue } = this.head.fields;
    if (bodyBytes !== null && bodyBytes > bytesMax)
      throw new EngineError(tooLarge, `the body has ${bodyBytes} bytes, at most ${bytesMax}`);
    const body = new BodyReader(bodyBytes, { bytesMax, tooLarge });
    if (wantsContinue) this.connection.write(CONTINUE);
    this.connection.takeInbox(body);
    this.reserveFor(body);
    if (!body.isDone) {
      this.connection.expect(this.host.limits.bodyMs);
      await new Promise<void>((resolve, reject) => {
        this.reading = { body, resolve, reject };
      });
    }
    this.isRead = true;
    return body.whole();
  }

  /** Consumes incoming bytes and returns how many belong to the body. */
  take(bytes: Uint8Array): number {
    const { reading } = this;
    if (reading === null) return 0;
    try {
      const taken = reading.body.push(bytes);
      this.reserveFor(reading.body);
      if (reading.body.isDone) this.stopReading(({ resolve }) => resolve());
      return taken;
    } catch (error) {
      this.stopReading(({ reject }) => reject(error));
      return 0;
    }
  }

  /** Reserves memory for the body bytes received, not those announced, so an idle client blocks no one. */
  private reserveFor({ heldBytes }: BodyReader): void {
    this.host.reserve(heldBytes - this.reservedBytes);
    this.reservedBytes = heldBytes;
  }

  tooSlow(): void {
    const detail = (bytes: number): string =>
      `only ${bytes} bytes of the body arrived within ${this.host.limits.bodyMs} ms`;
    this.stopReading(({ body, reject }) =>
      reject(new EngineError("HTTP_TOO_SLOW", detail(body.bytesSoFar))),
    );
  }

  /** Disables the response timeout. The request then ends when the client closes its side or the server stops. */
  keepWaiting(): void {
    if (this.isOver || this.connection.isHalfClosed) return;
    this.isStream = true;
    this.connection.expect(Number.POSITIVE_INFINITY);
  }

  keepAdmitted(admit: () => unknown): void {
    this.admit = admit;
  }

  /** Whether a new request with the same credentials would be refused now. */
  hasLostAccess(): boolean {
    try {
      this.admit?.();
      return false;
    } catch (error) {
      if (error instanceof EngineError) return true;
      throw error;
    }
  }

  stopStream(): void {
    if (this.isStream && !this.isFinite) this.gone?.abort();
  }

  /** Releases the request's memory and aborts its signal, after the response or a disconnect. */
  end(): void {
    this.isOver = true;
    if (this.isReading) this.stopReading(({ reject }) => reject(goneError()));
    this.host.release(this.reservedBytes);
    this.gone?.abort();
  }

  private stopReading(notify: (reading: NonNullable<HttpExchange["reading"]>) => void): void {
    const { reading } = this;
    if (reading === null) return;
    this.reading = null;
    this.connection.expect(this.host.limits.answerMs);
    notify(reading);
  }
}

const goneError = (): EngineError => new EngineError("UNAVAILABLE", "the client disconnected");
