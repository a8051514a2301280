/**
 * Lets one CSI call at a time work on a volume or snapshot. A call goes on after its client has given
 * up, so the client's next try must not run beside it.
 */
import { CsiError } from "./errors.ts";

export class CallTurns {
  private readonly running = new Map<string, Promise<unknown>>();
  private isClosed = false;

  /** Runs `work`. Throws ABORTED if another call has this name. */
  async take<T>(name: string, work: () => Promise<T>): Promise<T> {
    if (this.isClosed) throw new CsiError("UNAVAILABLE", "the plugin is stopping");
    if (this.running.has(name))
      throw new CsiError("ABORTED", `an earlier call for ${name} is still at work`);
    const result = work();
    this.running.set(name, result);
    return await result.finally(() => this.running.delete(name));
  }

  /** Refuses further calls, and waits for those that run. */
  async close(): Promise<void> {
    this.isClosed = true;
    await Promise.allSettled(this.running.values());
  }
}
