/**
 * All output to stdout and stderr. `write` resolves once the text has left the process, so nothing
 * is lost at exit. A closed pipe (`cairn … | head`) throws PipeClosed, for a quiet exit; a full
 * disk is an error. Never calls process.exit: the caller sets process.exitCode and lets the streams
 * drain.
 */
/**
 * Thrown by `write` when the reader has gone. The program then exits quietly with its current
 * status.
 */
export class PipeClosed extends Error {
  override readonly name = "PipeClosed";
}

export type Out = { write(text: string | Uint8Array): Promise<void>; readonly isTerminal: boolean };

/** EPIPE: the reader closed. ECONNRESET: the same on a socket. EBADF: it was never open. */
const QUIET_CODES: readonly unknown[] = ["EPIPE", "ECONNRESET", "EBADF"];

export function openOut(stream: NodeJS.WriteStream): Out {
  // Each write's callback gets the error too; without a listener it would kill the process.
  stream.on("error", () => {});
  return {
    isTerminal: stream.isTTY === true,
    write: (text) =>
      new Promise((resolve, reject) => {
        if (text.length === 0) return resolve();
        stream.write(text, (error) =>
          error
            ? reject(QUIET_CODES.includes(codeOf(error)) ? new PipeClosed() : error)
            : resolve(),
        );
      }),
  };
}

const codeOf = (error: Error): unknown => ("code" in error ? error.code : undefined);
