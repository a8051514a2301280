/** Clients of large transfers on raw sockets, which may stop in the middle for as long as a test likes. */
import { connect } from "node:net";
import { joined, type Request } from "../requests/http-client.ts";

export type Interruption = {
  /** The bytes of the body after which the client stops sending, or of the answer after which it stops reading. */
  readonly at: number;
  /** Resolves to whether the client goes on. Otherwise it resets the connection. */
  goesOn(): Promise<boolean>;
};
/** `status` is 0 without an answer. `bytes` counts what came of the body, and `isRight` says whether it was as wanted. */
export type Transferred = { status: number; bytes: number; isRight: boolean; text: string };

/** Sends one request on a connection of its own, and compares the body of a 2xx answer with `wanted`. */
export function transfer(
  url: URL,
  { method, path, headers, body }: Request,
  interruption: Interruption | null = null,
  wanted: Buffer | null = null,
): Promise<Transferred> {
  const length = headers?.["transfer-encoding"] ? {} : { "content-length": body?.length ?? 0 };
  const all = { host: url.host, ...headers, ...length };
  const lines = Object.entries({ ...all, connection: "close" }).map((line) => line.join(": "));
  const socket = connect(Number(url.port), url.hostname);
  const result: Transferred = { status: 0, bytes: 0, isRight: true, text: "" };
  socket.on("error", (error) => {
    result.text ||= String(error);
  });
  const interrupt = async (goOn: () => void): Promise<void> => {
    if (await interruption?.goesOn()) goOn();
    else socket.destroy();
  };
  socket.write(`${method} ${path} HTTP/1.1\r\n${lines.join("\r\n")}\r\n\r\n`);
  if (body !== undefined) {
    socket.write(body.subarray(0, interruption?.at));
    if (interruption !== null) void interrupt(() => socket.write(body.subarray(interruption.at)));
  }
  let head: Buffer | null = joined();
  let stopsAt = body === undefined ? (interruption?.at ?? Infinity) : Infinity;
  socket.on("data", (arrived: Buffer) => {
    let piece = arrived;
    if (head !== null) {
      head = joined(head, piece);
      const end = head.indexOf("\r\n\r\n");
      if (end < 0) return;
      result.status = Number(head.toString("latin1", 9, 12));
      [piece, head] = [head.subarray(end + 4), null];
    }
    if (wanted === null || result.status >= 300) result.text += piece;
    else
      result.isRight &&= piece.equals(wanted.subarray(result.bytes, result.bytes + piece.length));
    result.bytes += piece.length;
    if (result.status === 503) socket.destroy();
    if (result.bytes < stopsAt) return;
    stopsAt = Infinity;
    socket.pause();
    void interrupt(() => socket.resume());
  });
  return new Promise((resolve) => socket.on("close", () => resolve(result)));
}
