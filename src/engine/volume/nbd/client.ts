/**
 * The client's side of one NBD connection, without I/O: the fixed newstyle handshake with STARTTLS, and
 * requests with simple replies. Any number of them may be open. Hot path.
 */
import {
  concatBytes,
  lenientText,
  readU32be,
  readU64be,
  u32be,
  utf8,
  writeU16be,
  writeU32be,
  writeU64be,
} from "../../base/bytes.ts";
import { type Task, TaskScope, until } from "../../host/task.ts";
import { digestOfIdentity } from "../assignment/rules.ts";
import type { LinkFailure, LinkHooks } from "../attach/finder.ts";
import type { Lineage } from "../attach/lineage.ts";
import { NbdInput } from "./input.ts";
import { NbdOutput, type Transport } from "./output.ts";
import {
  COMMAND,
  EXPORT_FLAG,
  GREETING,
  HANDSHAKE,
  INFO,
  NBD_KNOCK,
  OPTION,
  OPTION_MAGIC,
  OPTION_REPLY,
  REQUEST_BYTES,
  REQUEST_MAGIC,
  readU16be,
  SIMPLE_REPLY_BYTES,
  SIMPLE_REPLY_MAGIC,
  u16be,
} from "./protocol.ts";

const OPTION_REPLY_BYTES = 20;
const OPTION_BYTES_MAX = 64 * 1_024;
const EXPORT_INFO_BYTES = 12;

export type ClientOptions = {
  readonly name: string;
  /** This client's ID and generation, which tell a Cairn node which earlier connections this one replaces. */
  readonly tag?: string;
  /** The name under which a claimed volume may be assigned to this client. */
  readonly identity?: string | undefined;
  /** The token for a node's admin port. Without one, the server is a plain NBD port. */
  readonly token?: string | undefined;
  readonly transport: Transport;
  /** Upgrades the connection to TLS, and calls back once the server's certificate has been verified. */
  readonly startTls?: ((done: () => void) => void) | undefined;
  readonly whyRejected?: LinkHooks["whyRejected"];
  opened(): void;
  /** Called when the server has refused the export or broken the protocol. */
  ended(why: LinkFailure): void;
};

/** An NBD request to send. `data` is a write's payload, or the buffer for the reply's. */
export type OutgoingRequest = {
  readonly type: number;
  readonly flags?: number;
  readonly offset: number;
  readonly length: number;
  readonly data?: Uint8Array;
  done(errno: number): void;
};

const broken = (refused: string): LinkFailure => ({
  refused,
  isTemporary: true,
  isMisconfigured: true,
});

export class ClientSession {
  sizeBytes = 0;
  isReadOnly = false;
  lineage: Lineage | null = null;
  /** Whether this client has aborted the handshake by the protocol, so the socket must not be reset. */
  hasAborted = false;
  private readonly options: ClientOptions;
  private readonly input = new NbdInput();
  private readonly output: NbdOutput;
  private readonly tasks = new TaskScope();
  private readonly header = new Uint8Array(REQUEST_BYTES);
  private readonly open = new Map<number, OutgoingRequest>();
  private phase: "handshake" | "open" | "closed" = "handshake";
  /** The request whose data is arriving. */
  private reading: { readonly request: OutgoingRequest; at: number } | null = null;
  /** The payload of the server's last acknowledgement of an NBD option. */
  private acknowledged = "";
  private lastCookie = 0;
  private isFlushPlanned = false;

  constructor(options: ClientOptions) {
    this.options = options;
    this.output = new NbdOutput(options.transport);
    this.tasks.run(this.negotiate(), (end) => {
      if (end !== null) return options.ended(end);
      this.phase = "open";
      options.opened();
    });
  }

  push(chunk: Uint8Array): void {
    this.input.push(chunk);
    this.input.wake();
    while (this.phase === "open" && this.takeReply());
  }

  /** Sends a request. The requests of one event-loop iteration share a socket write. */
  send(request: OutgoingRequest): void {
    const { header, output } = this;
    const { type, flags = 0, offset, length, data } = request;
    writeU32be(header, 0, REQUEST_MAGIC);
    writeU16be(header, 4, flags);
    writeU16be(header, 6, type);
    writeU64be(header, 8, ++this.lastCookie);
    writeU64be(header, 16, offset);
    writeU32be(header, 24, length);
    this.open.set(this.lastCookie, request);
    output.reply(header);
    if (type === COMMAND.write && data !== undefined) output.reply(data);
    if (this.isFlushPlanned) return;
    this.isFlushPlanned = true;
    queueMicrotask(() => {
      this.isFlushPlanned = false;
      output.flush();
    });
  }

  /** Closes the session, with a disconnect request if the export is open. Open requests get no reply. */
  close(): void {
    if (this.phase === "open")
      this.send({ type: COMMAND.disconnect, offset: 0, length: 0, done() {} });
    this.output.flush();
    this.stop();
  }

  stop(): void {
    this.phase = "closed";
    this.tasks.stop();
  }

  private takeReply(): boolean {
    const { input, header, reading } = this;
    if (reading !== null) {
      const { data = new Uint8Array(0), done } = reading.request;
      reading.at += input.take(data.length - reading.at, data, reading.at);
      if (reading.at < data.length) return false;
      this.reading = null;
      done(0);
      return true;
    }
    if (input.bytes < SIMPLE_REPLY_BYTES) return false;
    input.take(SIMPLE_REPLY_BYTES, header, 0);
    const [errno, cookie] = [readU32be(header, 4), readU64be(header, 8) ?? 0];
    const request = readU32be(header, 0) === SIMPLE_REPLY_MAGIC ? this.open.get(cookie) : undefined;
    this.open.delete(cookie);
    if (request === undefined)
      this.options.ended(broken("it answered a request that was not sent"));
    else if (errno === 0 && request.type !== COMMAND.write && request.data !== undefined)
      this.reading = { request, at: 0 };
    else request.done(errno);
    return request !== undefined;
  }

  /** Performs the handshake. Returns why it failed, or null once the export is open. */
  private *negotiate(): Task<LinkFailure | null> {
    const { name, tag, identity, token, transport, startTls, whyRejected } = this.options;
    if (token !== undefined) transport.write(Uint8Array.of(NBD_KNOCK));
    const greeting = lenientText(yield* this.input.waitFor(GREETING.length + 2));
    if (!greeting.startsWith(GREETING)) return broken("this is not an NBD port");
    transport.write(u32be(HANDSHAKE.fixedNewstyle | HANDSHAKE.noZeroes));
    if (startTls !== undefined) {
      if ((yield* this.option(OPTION.startTls)) !== null || this.input.bytes > 0)
        return broken("it does not offer TLS: use nbd://");
      yield* until(startTls);
    }
    if (whyRejected !== undefined) {
      const isShown = (yield* this.option(OPTION.cairnNode)) === null;
      const refused = whyRejected(isShown ? this.acknowledged : null);
      if (refused !== null) return this.abort({ refused, isTemporary: true });
    }
    const refusal = token === undefined ? null : yield* this.option(OPTION.cairnToken, utf8(token));
    if (refusal !== null) return refusal;
    // Other servers refuse these options, and that does no harm.
    if (tag !== undefined) yield* this.option(OPTION.cairnClient, utf8(tag));
    if (identity !== undefined)
      yield* this.option(OPTION.cairnIdentity, utf8(digestOfIdentity(identity)));
    const end = yield* this.option(OPTION.go, u32be(utf8(name).length), utf8(name), u16be(0));
    return end === null ? null : this.abort(end);
  }

  /** Ends the handshake in an orderly way, by sending NBD_OPT_ABORT. */
  private abort(end: LinkFailure): LinkFailure {
    this.sendOption(OPTION.abort, new Uint8Array(0));
    this.hasAborted = true;
    return end;
  }

  private sendOption(option: number, data: Uint8Array): void {
    this.options.transport.write(
      concatBytes(utf8(OPTION_MAGIC), u32be(option), u32be(data.length), data),
    );
  }

  /** Sends an option. Returns why it failed, or null if the server acknowledges it. */
  private *option(option: number, ...parts: readonly Uint8Array[]): Task<LinkFailure | null> {
    const { tag, token } = this.options;
    this.sendOption(option, concatBytes(...parts));
    for (;;) {
      const header = yield* this.input.waitFor(OPTION_REPLY_BYTES);
      const [type, length] = [readU32be(header, 12), readU32be(header, 16)];
      if (length > OPTION_BYTES_MAX) return broken("its handshake is malformed");
      const body = yield* this.input.waitFor(length);
      if (type === OPTION_REPLY.ack) {
        this.acknowledged = lenientText(body);
        return null;
      }
      if (type !== OPTION_REPLY.info) {
        const refused = lenientText(body) || `it refuses option ${option}`;
        if (type === OPTION_REPLY.unknown) return { refused, isTemporary: false };
        if (type === OPTION_REPLY.policy && option === OPTION.go && token !== undefined)
          return { refused, isTemporary: false, isDenied: true };
        return type === OPTION_REPLY.shutdown ? { refused, isTemporary: true } : broken(refused);
      }
      if (tag !== undefined && readU16be(body, 0) === INFO.cairnLineage)
        this.lineage = JSON.parse(lenientText(body.subarray(2))); // trusted: a node sent it
      if (length !== EXPORT_INFO_BYTES || readU16be(body, 0) !== INFO.export) continue;
      this.sizeBytes = readU64be(body, 2) ?? 0;
      this.isReadOnly = (readU16be(body, 10) & EXPORT_FLAG.readOnly) !== 0;
    }
  }
}
