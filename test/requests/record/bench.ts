/** Services of requests in this process, on folders in memory and a clock that a test moves. */
import { RequestService } from "../../../src/engine/requests/service.ts";
import { refused } from "../../../src/engine/wire/messages.ts";

export const MIB = 1_024 * 1_024;
export const turn = (): Promise<void> => new Promise(setImmediate);

/** A folder in memory. `fault` runs before each change, and may throw or hang. */
export class MemoryFolder {
  readonly files = new Map<string, Buffer>();
  isRoomy = true;
  fault = async (_call: string, _name: string, _bytes?: Uint8Array): Promise<void> => {};

  constructor(private readonly nowMs: () => number) {}

  get bytes(): number {
    return this.files.values().reduce((sum, { length }) => sum + length, 0);
  }

  async list() {
    const modifiedMs = this.nowMs();
    return [...this.files].map(([name, { length }]) => ({ name, bytes: length, modifiedMs }));
  }

  async read(name: string): Promise<Buffer> {
    const bytes = this.files.get(name);
    if (bytes === undefined) throw new Error(`no file ${name}`);
    return bytes;
  }

  add(name: string, bytes: Uint8Array): void {
    this.files.set(name, Buffer.concat([this.files.get(name) ?? Buffer.alloc(0), bytes]));
  }

  async append(name: string, bytes: Uint8Array): Promise<void> {
    await this.fault("append", name, bytes);
    this.add(name, bytes);
  }

  async replace(name: string, bytes: Uint8Array): Promise<void> {
    await this.fault("replace", name);
    this.files.set(name, Buffer.from(bytes));
  }

  async remove(name: string): Promise<void> {
    await this.fault("remove", name);
    this.files.delete(name);
  }

  async hasRoom(): Promise<boolean> {
    return this.isRoomy;
  }
}

export class Members {
  timeMs = 1_800_000_000_000;
  /** How far each reading of the monotonic clock is after the last. A large step makes every search late. */
  stepMs = 0;
  readonly skewsMs = new Map<string, number>();
  readonly folders = new Map<string, MemoryFolder>();
  readonly services = new Map<string, RequestService>();
  readonly down = new Set<string>();
  private monotonicMs = 0;
  private readonly timers = new Set<() => void>();

  constructor(
    readonly names: string[],
    private readonly settings = { bytesMax: MIB, reads: false },
    private readonly webhooks = [],
  ) {
    for (const name of names) this.start(name);
  }

  /** Starts a node again. Its earlier run, if that was not closed, has crashed. */
  start(name: string): RequestService {
    const files = new MemoryFolder(() => this.timeMs);
    for (const [file, bytes] of this.folders.get(name)?.files ?? []) files.files.set(file, bytes);
    this.folders.get(name)?.files.clear();
    this.folders.set(name, files);
    const service = new RequestService({
      ...{ self: name, settings: this.settings, files, webhooks: this.webhooks },
      clock: {
        timeMs: () => this.timeMs + (this.skewsMs.get(name) ?? 0),
        monotonicMs: () => this.pass(this.stepMs),
        sleep: (ms: number) => new Promise((done) => setTimeout(done, Math.min(ms, 1)).unref()),
        timer: (_ms, _name, work) => {
          this.timers.add(work);
          return () => this.timers.delete(work);
        },
      },
      links: {
        members: () => this.names,
        call: async (to, request) =>
          this.down.has(to) ? refused("UNAVAILABLE", "no link") : this.of(to).answer(request),
      },
    });
    this.services.set(name, service);
    service.open();
    return service;
  }

  pass(ms: number): number {
    this.monotonicMs += ms;
    return this.monotonicMs;
  }

  /** Waits for work that only a timeout can end, and lets the oldest timer fire until it has. */
  async timingOut<T>(work: Promise<T>, pick: "first" | "last"): Promise<T> {
    const ended = work.then(() => true);
    do [...this.timers].at(pick === "first" ? 0 : -1)?.();
    while (!(await Promise.race([ended, turn()])));
    return work;
  }

  of(name: string): RequestService {
    return this.services.get(name);
  }

  add(name: string, fields: object): void {
    this.timeMs++;
    this.of(name).add({
      kind: "write",
      service: "s3",
      operation: "PutObject",
      status: 200,
      ...fields,
    });
  }

  /** Reads all pages of a search. `nodes` is what the last of them says. */
  async search(filter = {}, limit = 1_000) {
    const lines = [];
    for (let cursor = null, pageCount = 1; ; pageCount++) {
      const page = await this.of(this.names[0]).search({ filter, limit, cursor });
      lines.push(...page.lines);
      if (page.next === null) return { lines, nodes: page.nodes, pageCount };
      cursor = page.next;
    }
  }

  async objects(filter = {}): Promise<string[]> {
    return (await this.search(filter)).lines.map(({ object }) => object);
  }
}
