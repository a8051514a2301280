/**
 * An NBD client with promises, so that the demo and the benchmark need no outside tool.
 */
import { EngineError } from "../base/errors.ts";
import type { OutgoingRequest } from "../volume/nbd/client.ts";
import { COMMAND } from "../volume/nbd/protocol.ts";
import { NbdLink, parseNbdUri } from "./nbd-link.ts";

export class NbdClient implements Disposable {
  private readonly link: NbdLink;
  private readonly opened = Promise.withResolvers<void>();
  private readonly rejections = new Set<(error: EngineError) => void>([this.opened.reject]);
  private failure: EngineError | null = null;

  private constructor(uri: string) {
    const name = parseNbdUri(uri).pathname.slice(1);
    const ended = ({ refused }: { refused: string }): void => this.fail(refused);
    this.link = new NbdLink(uri, { name }, { opened: this.opened.resolve, ended });
  }

  /** Connects to `nbd://HOST[:PORT][/EXPORT]`. Throws BAD_OPTION or UNAVAILABLE. */
  static async connect(uri: string): Promise<NbdClient> {
    const client = new NbdClient(uri);
    await client.opened.promise;
    return client;
  }

  get sizeBytes(): number {
    return this.link.sizeBytes;
  }

  async read(offset: number, length: number): Promise<Uint8Array> {
    const data = new Uint8Array(length);
    await this.request({ type: COMMAND.read, offset, length, data });
    return data;
  }

  write(offset: number, data: Uint8Array): Promise<void> {
    return this.request({ type: COMMAND.write, offset, length: data.length, data });
  }

  flush(): Promise<void> {
    return this.request({ type: COMMAND.flush, offset: 0, length: 0 });
  }

  /** Leaves all further replies unread. */
  stopReading(): void {
    this.link.socket?.pause();
  }

  [Symbol.dispose](): void {
    this.link.close(false);
    this.fail("the connection was closed");
  }

  private request(request: Omit<OutgoingRequest, "done">): Promise<void> {
    if (this.failure !== null) return Promise.reject(this.failure);
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.rejections.add(reject);
    const done = (errno: number): void => {
      this.rejections.delete(reject);
      if (errno === 0) resolve();
      else
        reject(
          new EngineError("FAILED", `${this.link.node}: the request failed with error ${errno}`),
        );
    };
    this.link.session?.send({ ...request, done });
    return promise;
  }

  private fail(why: string): void {
    this.failure ??= new EngineError("UNAVAILABLE", `${this.link.node}: ${why}`);
    for (const reject of this.rejections) reject(this.failure);
  }
}
