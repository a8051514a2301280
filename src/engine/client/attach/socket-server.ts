/**
 * Serves one volume over NBD on a Unix socket that only its user can open, from a `FailoverGateway`.
 */
import { writeSync } from "node:fs";
import { lstat, unlink } from "node:fs/promises";
import { EngineError } from "../../base/errors.ts";
import { type Task, until } from "../../host/task.ts";
import { ClientSocket } from "../../os/client-socket.ts";
import { fileError } from "../../os/write-file.ts";
import type { Connection } from "../../volume/attach/connection.ts";
import type { FailoverGateway, GrantedExport } from "../../volume/attach/failover.ts";
import {
  type Export,
  type ExportRefusal,
  Handshake,
  type NegotiatedOptions,
} from "../../volume/nbd/handshake.ts";
import { NbdSession, type SessionOptions } from "../../volume/nbd/session.ts";

import { DATA_BLOCKS_MAX } from "../../wire/volume-messages.ts";

const CLIENTS_MAX = 64;
const WATCH_MS = 50;
const OWNER_ONLY = 0o177;
/** How long requests sent before NBD_CMD_DISC may still run. Later they could overwrite another writer's data. */
const DISC_GRACE_MS = 2_000;

const host: SessionOptions["host"] = {
  timer(ms, _name, work) {
    if (ms === 0) {
      const immediate = setImmediate(work);
      return () => clearImmediate(immediate);
    }
    const timer = setTimeout(work, ms);
    return () => clearTimeout(timer);
  },
};

/** Removes the socket that a killed process has left, and nothing else. */
async function clearSocket(path: string): Promise<void> {
  const found = await lstat(path).catch(() => null);
  if (found === null) return;
  if (!found.isSocket()) throw new EngineError("BAD_OPTION", `${path} exists, and is no socket`);
  const live = await Bun.connect({ unix: path, socket: { data() {} } }).catch(() => null);
  live?.terminate();
  if (live !== null) throw new EngineError("VOLUME_CONFLICT", `another process serves ${path}`);
  await unlink(path);
}

/** Detects the close of a socket that is paused for backpressure, by means of an empty write. */
function readIfClosed(socket: Bun.Socket<ClientSocket>): void {
  try {
    writeSync((socket as typeof socket & { fd: number }).fd, new Uint8Array(0));
  } catch (error) {
    if ((error as { code?: string }).code === "EPIPE") socket.data.setReading(true);
  }
}

/** The runtime's handlers for a socket whose `data` is a `ClientSocket`, which `open` must set. */
export const clientHandlers = (
  open: (socket: Bun.Socket<ClientSocket>) => void,
  closed?: (client: ClientSocket) => void,
): Bun.SocketHandler<ClientSocket, "uint8array"> => ({
  binaryType: "uint8array",
  open,
  data: ({ data }, chunk) => data.onData(chunk),
  drain: ({ data }) => data.onDrain(),
  end: ({ data }) => data.onEnd(),
  close: ({ data }) => {
    closed?.(data);
    data.onClose(DISC_GRACE_MS);
  },
  error: (_, error) => {
    throw error; // our own bug: a connection error closes the socket instead
  },
});

/** Starts the transmission phase of a client. */
export function startSession(
  client: ClientSocket,
  connection: Connection,
  served: Export,
  terms: NegotiatedOptions,
): void {
  client.served = new NbdSession({
    host,
    id: served.name,
    transport: client,
    served,
    terms,
    readBlocksMax: DATA_BLOCKS_MAX,
    connect: (session) => Object.assign(connection, { client: session }),
  });
}

export class SocketServer {
  private readonly name: string;
  private readonly failover: FailoverGateway;
  /** Each client has a timer that watches for its close. */
  private readonly clients = new Map<ClientSocket, Timer>();
  private listener: Bun.UnixSocketListener<ClientSocket> | null = null;

  constructor(name: string, failover: FailoverGateway) {
    this.name = name;
    this.failover = failover;
  }

  async listen(path: string): Promise<void> {
    const socket = clientHandlers(
      (opened) => this.accept(opened),
      (client) => {
        clearInterval(this.clients.get(client));
        this.clients.delete(client);
      },
    );
    await clearSocket(path);
    const umask = process.umask(OWNER_ONLY);
    try {
      const options = { unix: path, allowHalfOpen: true, socket: socket as object };
      this.listener = Bun.listen<ClientSocket>(options);
    } catch (cause) {
      throw fileError(path, cause);
    } finally {
      process.umask(umask);
    }
  }

  /** Stops listening, and lets each connection finish its pending requests. The runtime removes the socket's file. */
  shutDown(): void {
    this.listener?.stop();
    for (const client of this.clients.keys()) client.served.shutDown();
  }

  private accept(socket: Bun.Socket<ClientSocket>): void {
    const client = new ClientSocket(socket);
    socket.data = client;
    this.clients.set(client, setInterval(readIfClosed, WATCH_MS, socket));
    if (this.clients.size > CLIENTS_MAX) client.close();
    else this.negotiate(client);
  }

  /** Runs a client's NBD handshake. Even a query about the export holds the volume open until the client leaves. */
  private negotiate(client: ClientSocket): void {
    const { name, failover } = this;
    let granted: GrantedExport | null = null;
    let agreed: NegotiatedOptions = { isStructured: false, hasContext: false };
    let cancel = (): void => {};
    const exportOf = ({ sizeBytes, isReadOnly }: Omit<GrantedExport, "connection">): Export => ({
      name,
      sizeBytes,
      isReadOnly,
      description: "Cairn volume",
    });
    function* find(requested: string): Task<Export | ExportRefusal> {
      if (requested !== "" && requested !== name)
        return { refused: `this socket serves only ${name}`, isTemporary: false };
      const outcome =
        granted ??
        (yield* until<GrantedExport | ExportRefusal>((done) => {
          cancel = failover.join(done);
        }));
      if ("refused" in outcome) return outcome;
      granted = outcome;
      return exportOf(outcome);
    }
    const handshake = new Handshake<Export>({
      write: (bytes) => client.write(bytes),
      close: () => client.close(),
      list: () => until((done) => done([exportOf({ sizeBytes: 0, isReadOnly: false })])),
      find,
      open: (found, terms) => {
        agreed = terms;
        return until((done) => done(found));
      },
      start: (rest) => {
        if (granted === null) return;
        startSession(client, granted.connection, exportOf(granted), agreed);
        client.served.push(rest);
      },
    });
    client.served = {
      push: (chunk) => handshake.push(chunk),
      drained() {},
      shutDown: () => client.close(),
      close() {
        handshake.stop();
        cancel();
        granted?.connection.close();
      },
    };
  }
}
