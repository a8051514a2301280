/**
 * One connection to an NBD server, in TLS for `nbds://`, or to a node's admin port at `http[s]://`.
 * It trusts what the other clients of a cluster trust, and shows the same certificate. Hot path.
 */

import { isIP } from "node:net";
import { checkServerIdentity } from "node:tls";
import { readU32be, readU64be } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { Trust } from "../calls/client-trust.ts";
import { IDLE_LINK_MS } from "../host/link-watch.ts";
import { belowFloorError } from "../operations/floor.ts";
import { ClientSocket } from "../os/client-socket.ts";
import type {
  ExportLink,
  LinkFailure,
  LinkHooks,
  LinkOperation,
  ReplyCallback,
} from "../volume/attach/finder.ts";
import type { Lineage } from "../volume/attach/lineage.ts";
import type { IoError } from "../volume/disk.ts";
import { type ClientOptions, ClientSession, type OutgoingRequest } from "../volume/nbd/client.ts";
import { COMMAND, COMMAND_FLAG, ERRNO, STAMP_BYTES } from "../volume/nbd/protocol.ts";
import { dataOffset } from "../volume/runs.ts";
import { BLOCK_BYTES, DATA, ZERO } from "../wire/volume-messages.ts";
import { isAdminUrl, socketAddressOf } from "./reach.ts";

/** The connect timeout. A machine that is down sends nothing, and TCP's own backoff grows too long. */
const CONNECT_MS = 3_000;
/** The timeout for the node's fingerprint. If a load balancer picked a hung node, a retry may reach another. */
const FINGERPRINT_MS = 5_000;
/** The handshake's timeout must exceed the 15 s that a node may wait for the volume's owner. */
const HANDSHAKE_MS = 30_000;
const IO_ERRORS: readonly IoError[] = ["EPERM", "ENOSPC", "ESHUTDOWN"];

type Socket = Bun.Socket<unknown>;
/** The export to open. Only an admin port is sent the token. */
type Wanted = Pick<ClientOptions, "name" | "tag" | "identity" | "token">;

/** Parses `nbd[s]://HOST[:PORT][/EXPORT]`. Throws BAD_OPTION. */
export function parseNbdUri(uri: string): URL {
  const url = URL.parse(uri);
  if (url !== null && /^nbds?:$/.test(url.protocol) && url.hostname !== "") return url;
  throw new EngineError(
    "BAD_OPTION",
    `invalid NBD address ${JSON.stringify(uri)}: expected nbd://HOST:PORT or nbds://HOST:PORT`,
  );
}

function askedFor(operation: LinkOperation, done: OutgoingRequest["done"]): OutgoingRequest {
  if (operation.kind === "flush") return { type: COMMAND.flush, offset: 0, length: 0, done };
  if (operation.kind === "read") {
    const { range, target, at } = operation;
    const [offset, length] = [range.first * BLOCK_BYTES, range.count * BLOCK_BYTES];
    return { type: COMMAND.read, offset, length, data: target.subarray(at, at + length), done };
  }
  const { kind, first, count, keepHead, keepTail, body } = operation.write;
  const offset = first * BLOCK_BYTES + keepHead;
  const length = count * BLOCK_BYTES - keepHead - keepTail;
  const flags = kind === ZERO ? COMMAND_FLAG.noHole : 0;
  if (kind !== DATA) return { type: COMMAND.writeZeroes, flags, offset, length, done };
  const at = dataOffset(operation.write, 0) + keepHead;
  return { type: COMMAND.write, offset, length, data: body.subarray(at, at + length), done };
}

export class NbdLink implements ExportLink {
  readonly node: string;
  /** The NBD session, or null until the socket has connected. */
  session: ClientSession | null = null;
  socket: Socket | null = null;
  private readonly hooks: LinkHooks;
  private readonly hostname: string;
  private readonly trust: Trust;
  private transport: ClientSocket | null = null;
  private deadline: Timer | undefined;
  private isClosed = false;
  /** True from STARTTLS until the export is open. */
  private isProving = false;
  /** The socket's handlers. After STARTTLS they ignore the plain socket, which still reports the encrypted bytes. */
  private readonly handlers = {
    binaryType: "uint8array",
    data: (socket, chunk: Uint8Array) => {
      if (socket === this.socket && !this.isClosed) this.session?.push(chunk);
    },
    drain: (socket) => {
      if (socket === this.socket) this.transport?.onDrain();
    },
    close: () => {
      this.transport?.onClose();
      const why = this.isProving ? `; is CAIRN_CERT signed by its tls.clientCa?` : "";
      this.end({ refused: `it closed the connection${why}`, isTemporary: true });
    },
    error: (_, error) => {
      if (!this.isProving) throw error; // our own bug: a connection error closes the socket instead
      this.distrust(error);
    },
  } satisfies Bun.SocketHandler<unknown, "uint8array">;

  constructor(node: string, wanted: Wanted, hooks: LinkHooks, trust = new Trust()) {
    const url = isAdminUrl(node) ? new URL(node) : parseNbdUri(node);
    this.node = node;
    this.hooks = hooks;
    this.trust = trust;
    const address = socketAddressOf(url);
    this.hostname = address.hostname;
    this.limit(CONNECT_MS);
    const token = isAdminUrl(node) ? (wanted.token ?? "") : undefined;
    const open = (socket: Socket): void =>
      this.begin(socket, { ...wanted, token }, url.protocol.endsWith("s:"));
    // The runtime may call back before `connect` returns.
    Promise.resolve()
      .then(() => Bun.connect({ ...address, socket: { ...this.handlers, open } }))
      .catch(({ code }: { code?: string }) =>
        this.end({ refused: `cannot connect (${code})`, isTemporary: true }),
      );
  }

  get sizeBytes(): number {
    return this.session?.sizeBytes ?? 0;
  }

  get isReadOnly(): boolean {
    return this.session?.isReadOnly === true;
  }

  get lineage(): Lineage | null {
    return this.session?.lineage ?? null;
  }

  send(operation: LinkOperation, done: ReplyCallback): void {
    const data = operation.kind === "flush" && this.lineage ? new Uint8Array(STAMP_BYTES) : null;
    const answered = (errno: number): void => {
      if (errno !== 0) done(IO_ERRORS.find((name) => ERRNO[name] === errno) ?? "EIO");
      else if (data === null) done(null);
      else done(null, { epoch: readU32be(data, 0), seq: readU64be(data, 4) ?? 0 });
    };
    const request = askedFor(operation, answered);
    this.session?.send(data === null ? request : { ...request, data });
  }

  /** Closes the connection. Unless `isOrderly`, it sends a reset, which discards what the node has not read. */
  close(isOrderly: boolean): void {
    if (this.isClosed) return;
    this.isClosed = true;
    clearTimeout(this.deadline);
    if (isOrderly) {
      this.session?.close();
      this.transport?.close();
    } else {
      this.session?.stop();
      this.socket?.terminate();
    }
  }

  private limit(ms: number): void {
    clearTimeout(this.deadline);
    this.deadline = setTimeout(
      () => this.end({ refused: "it does not answer", isTemporary: true }),
      ms,
    );
  }

  private end(why: LinkFailure): void {
    if (this.isClosed) return;
    this.close(this.session?.hasAborted === true);
    this.hooks.ended(why);
  }

  private distrust({ message }: Error): void {
    const { trust } = this;
    void trust.lookUpAuthority(); // the authority may have been replaced, and the next link then trusts it
    const hint = trust.givenCaPath() === null ? trust.hints.authority : undefined;
    const refused = `TLS failed: ${message}; ${hint ?? "check CAIRN_CA, CAIRN_CERT and CAIRN_KEY"}`;
    this.end({ refused, isTemporary: true, isMisconfigured: true });
  }

  private begin(socket: Socket, wanted: Wanted, isSecure: boolean): void {
    if (this.isClosed) {
      socket.terminate();
      return;
    }
    socket.setNoDelay(true);
    socket.setKeepAlive(true, IDLE_LINK_MS);
    const { whyRejected } = this.hooks;
    const judge = (fingerprint: string | null): string | null => {
      this.limit(HANDSHAKE_MS);
      return whyRejected?.(fingerprint) ?? null;
    };
    this.limit(whyRejected === undefined ? HANDSHAKE_MS : FINGERPRINT_MS);
    const transport = new ClientSocket(socket);
    this.socket = socket;
    this.transport = transport;
    this.session = new ClientSession({
      ...wanted,
      transport,
      whyRejected: whyRejected && judge,
      startTls: isSecure ? (done) => void this.startTls(socket, transport, done) : undefined,
      opened: () => {
        if (this.lineage !== null && !("isExclusive" in this.lineage))
          return this.end({
            refused: belowFloorError("its node").message,
            isTemporary: true,
            isMisconfigured: true,
            isOldRelease: true,
          });
        clearTimeout(this.deadline);
        this.isProving = false;
        this.hooks.opened();
      },
      ended: (why) => this.end(why),
    });
  }

  private async startTls(plain: Socket, transport: ClientSocket, done: () => void): Promise<void> {
    this.isProving = true;
    const found = await this.trust.clientTlsFor(this.node).catch((error) => this.distrust(error));
    if (!found || this.isClosed) return;
    const { servername: hostname = this.hostname, ...trusted } = found;
    const handshake = (socket: Socket, isDone: boolean, cause: Error | null): void => {
      const failure = cause ?? (isDone ? null : new Error("the handshake failed"));
      const error = failure ?? checkServerIdentity(hostname, socket.getPeerCertificate());
      if (error) this.distrust(error);
      else done();
    };
    const tls = { ...trusted, ...(isIP(hostname) === 0 && { serverName: hostname }) };
    transport.replaceSocket(() => {
      const socket = { ...this.handlers, handshake } as Bun.SocketHandler<unknown>;
      [, this.socket] = plain.upgradeTLS({ tls, socket });
      return this.socket;
    });
  }
}
