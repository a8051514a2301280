/** One request and one answer over the links to the members, for callers that are not cores. */
import type { NodeId } from "../../base/ids.ts";
import type { Answer, Request } from "../../wire/messages.ts";
import type { Connect } from "../driver.ts";

type Options = { readonly timeoutMs: number; readonly signal: AbortSignal };
type Asked = { readonly peer: NodeId; settle(answer: Answer | null): void };

export class Asker {
  private readonly options: Options;
  private readonly transport: ReturnType<Connect<Answer, Request>>;
  private readonly asked = new Map<number, Asked>();
  private lastRequestId = 0;

  constructor(connect: Connect<Answer, Request>, options: Options) {
    this.options = options;
    this.transport = connect({
      message: (_from, requestId, body) => this.asked.get(requestId)?.settle(body),
      lost: (peer) => {
        for (const each of this.asked.values()) if (each.peer === peer) each.settle(null);
      },
    });
    options.signal.addEventListener("abort", this.giveUp);
  }

  /** Null if the link is lost, the time runs out or the signal aborts. */
  async ask(peer: NodeId, body: Request): Promise<Answer | null> {
    if (this.options.signal.aborted) return null;
    const requestId = ++this.lastRequestId;
    const { promise, resolve } = Promise.withResolvers<Answer | null>();
    const timer = setTimeout(resolve, this.options.timeoutMs, null);
    this.asked.set(requestId, { peer, settle: resolve });
    this.transport.send(peer, requestId, body);
    const answer = await promise;
    clearTimeout(timer);
    this.asked.delete(requestId);
    return answer;
  }

  close(): void {
    this.options.signal.removeEventListener("abort", this.giveUp);
    this.transport.close();
  }

  private readonly giveUp = (): void => {
    for (const each of this.asked.values()) each.settle(null);
  };
}
