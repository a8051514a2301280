/**
 * Serves the connections of a node's NBD port. It bounds those that have not finished their handshake,
 * in number and in time. With a certificate it offers STARTTLS. A client that has come through the admin
 * port must show a token (docs/security.md). A client that opens a volume moves to the worker thread that hosts it.
 */

import { REAL_CLOCK } from "../../calls/task-deps.ts";
import { type Task, TaskScope, until } from "../../host/task.ts";
import { ClientSocket } from "../../os/client-socket.ts";
import { adoptSocket } from "../../os/move-socket.ts";
import { HandshakeDeadline } from "../../volume/nbd/deadline.ts";
import {
  type Export,
  type ExportRefusal,
  Handshake,
  type HandshakeProgress,
} from "../../volume/nbd/handshake.ts";
import { type JudgeToken, TokenGate } from "../../volume/nbd/token-gate.ts";
import { UnreadAnswers } from "../http/client-memory.ts";
import { startTls } from "../http/tls-sessions.ts";
import { limitUnsentBytes } from "../http/unsent-limit.ts";
import type { MovedClient } from "../lane/port.ts";
import type { NbdExports, OpenedExport, VolumeExport } from "./exports.ts";

/** The limit on concurrent NBD handshakes. A further one evicts the oldest. */
const HANDSHAKES_MAX = 64;
const KEEPALIVE_MS = 15_000;
const TOKEN_CHECK_MS = 1_000;
/** The limit on unread output during an NBD handshake. Replies are small, so more means a client that is stuck. */
const HANDSHAKE_UNSENT_BYTES_MAX = 256 * 1_024;

/** An NBD connection. `progress` is the state of a handshake that another worker began. */
export type NbdClient = MovedClient & {
  readonly progress?: HandshakeProgress;
  readonly fingerprint?: string;
  readonly refusal?: string | undefined;
  /** Set for a client of the admin port: the token that it has shown, which is empty at first. */
  readonly token?: string | undefined;
};
/** An NBD client that must move to the worker that hosts `volume`. */
export type NbdHandoff = { readonly volume: string; readonly client: NbdClient };
/** Judges a token, and names the client's address in the log if it is refused. */
type JudgeClient = (client: string, ...asked: Parameters<JudgeToken>) => ReturnType<JudgeToken>;
type Ended = (moving: NbdHandoff | null) => void;

export class NbdServer {
  private readonly exports: NbdExports;
  /** The connected clients, each with the callback for its end. */
  private readonly clients = new Map<ClientSocket, Ended>();
  /** The handshakes in progress with their deadlines, oldest first. */
  private readonly handshakes = new Map<ClientSocket, HandshakeDeadline>();
  private readonly allowsPlain: boolean;
  private readonly judgeToken: JudgeClient;
  /** The timers that repeat the check of a session's token. */
  private readonly tokenChecks = new Map<ClientSocket, Timer>();
  private readonly unread = new UnreadAnswers();
  private isClosed = false;
  private readonly handlers = {
    binaryType: "uint8array",
    data: ({ data }, chunk: Uint8Array) => data?.onData(chunk),
    drain: ({ data }) => data?.onDrain(),
    end: ({ data }) => data?.onEnd(),
    close: ({ data }) => this.forget(data),
    error: (_, error) => {
      throw error; // our own bug: a connection error closes the socket instead
    },
  } satisfies Bun.SocketHandler<ClientSocket | null, "uint8array">;

  constructor(exports: NbdExports, allowsPlain: boolean, judgeToken: JudgeClient) {
    this.judgeToken = judgeToken;
    this.allowsPlain = allowsPlain;
    this.exports = exports;
  }

  /** Serves an NBD client until it disconnects or must move to another worker. */
  async serve(moved: NbdClient): Promise<NbdHandoff | null> {
    const { promise, resolve } = Promise.withResolvers<NbdHandoff | null>();
    const open = (socket: Bun.Socket<ClientSocket | null>): void =>
      this.accept(socket, moved, resolve);
    const handlers = { ...this.handlers, open };
    return (await adoptSocket<ClientSocket, "uint8array">(moved.fd, handlers, true))
      ? promise
      : null;
  }

  /** Starts a graceful shutdown: sessions finish their pending requests, and handshakes get NBD's shutdown error. */
  shutDown(): void {
    for (const client of [...this.clients.keys()]) client.served.shutDown();
  }

  close(): void {
    this.isClosed = true;
    for (const client of [...this.clients.keys()]) {
      client.served.close();
      client.close();
    }
  }

  private accept(socket: Bun.Socket<ClientSocket | null>, moved: NbdClient, ended: Ended): void {
    const [oldest] = this.handshakes.keys();
    if (oldest !== undefined && this.handshakes.size >= HANDSHAKES_MAX) this.giveUp(oldest);
    socket.setNoDelay(true);
    limitUnsentBytes(socket);
    socket.setKeepAlive(true, KEEPALIVE_MS);
    const client = new ClientSocket(socket, this.unread);
    socket.data = client;
    this.clients.set(client, ended);
    const deadline = new HandshakeDeadline(REAL_CLOCK, () => this.giveUp(client));
    this.handshakes.set(client, deadline);
    if (this.isClosed) this.giveUp(client);
    else this.negotiate(client, socket, moved, deadline);
  }

  private negotiate(
    client: ClientSocket,
    socket: Bun.Socket<ClientSocket | null>,
    { pem, progress, fingerprint, refusal, token }: NbdClient,
    deadline: HandshakeDeadline,
  ): void {
    const { exports } = this;
    const { remoteAddress } = socket;
    const judge: JudgeToken = (...asked) => this.judgeToken(remoteAddress, ...asked);
    const gate = token === undefined ? null : new TokenGate(judge, token);
    function* find(name: string): Task<VolumeExport | ExportRefusal> {
      return (gate && (yield* gate.refusalOf(name))) ?? (yield* exports.find(name));
    }
    function* list(): Task<VolumeExport[]> {
      return gate === null ? yield* exports.list() : [];
    }
    const tls =
      pem === null
        ? undefined
        : {
            isRequired: gate !== null || !this.allowsPlain,
            start: () =>
              client.replaceSocket(() => {
                const [, secure] = startTls<ClientSocket, "uint8array">(
                  socket,
                  { pem },
                  this.handlers,
                );
                secure.data = client;
                return secure;
              }),
          };
    let opened: OpenedExport | null = null;
    /** Opening an export runs to completion even if the client leaves, so that its connection to the owner can be closed. */
    const open = (task: Task<OpenedExport | ExportRefusal>): Task<Export | ExportRefusal> =>
      until((done) => {
        // A client that has come this far moves to the end of the eviction order.
        if (this.handshakes.delete(client)) this.handshakes.set(client, deadline);
        new TaskScope().run(deadline.pauseDuring(task), (result) => {
          if (!("refused" in result)) opened = result;
          if (client.isClosing) opened?.cancel();
          else done("refused" in result ? result : result.served);
        });
      });
    const handshake: Handshake<VolumeExport> = new Handshake(
      {
        tls,
        fingerprint,
        refusal,
        takeToken: gate === null ? undefined : (shown) => gate.take(shown),
        write: (bytes) =>
          client.unsentBytes() > HANDSHAKE_UNSENT_BYTES_MAX
            ? this.giveUp(client)
            : client.write(bytes),
        close: () => this.giveUp(client),
        list: () => deadline.pauseDuring(list()),
        find: (name) => deadline.pauseDuring(find(name)),
        describe: (found, terms) => exports.describe(found, terms, client),
        open: (found, terms) => open(exports.open(found, terms, client)),
        moves: ({ map }, progressNow) => {
          if (exports.isHere(map) || exports.isStopping) return false;
          const ended = this.clients.get(client);
          this.clients.set(client, () => {});
          const fd = client.release();
          if (fd === null) this.giveUp(client);
          const state = { pem, token: gate?.token, progress: progressNow() };
          ended?.(fd === null ? null : { volume: map.name, client: { fd, ...state } });
          return true;
        },
        start: (rest) => {
          this.endHandshake(client);
          if (client.isClosing || opened === null) {
            opened?.cancel();
            return;
          }
          client.served = opened.serve(client);
          if (gate !== null) this.keepAdmitted(client, gate);
          client.served.push(rest);
          if (exports.isStopping) client.served.shutDown();
        },
      },
      progress,
    );
    client.served = {
      push: (chunk) => handshake.push(chunk),
      drained() {},
      shutDown() {},
      close: () => handshake.stop(),
    };
    if (progress !== undefined) client.onData(progress.input);
  }

  private keepAdmitted(client: ClientSocket, gate: TokenGate): void {
    const check = (isOpening = false): void =>
      new TaskScope().run(gate.isStillAdmitted(isOpening), (isAdmitted) => {
        if (isAdmitted || client.isClosing) return;
        client.served.close();
        client.close();
      });
    this.tokenChecks.set(client, setInterval(check, TOKEN_CHECK_MS).unref());
    check(true);
  }

  private endHandshake(client: ClientSocket): void {
    this.handshakes.get(client)?.end();
    this.handshakes.delete(client);
  }

  private giveUp(client: ClientSocket): void {
    this.endHandshake(client);
    client.close();
  }

  private forget(client: ClientSocket | null): void {
    if (client === null) return;
    this.endHandshake(client);
    clearInterval(this.tokenChecks.get(client));
    this.tokenChecks.delete(client);
    this.clients.get(client)?.(null);
    this.clients.delete(client);
    client.onClose();
  }
}
