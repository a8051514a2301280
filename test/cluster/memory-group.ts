/** A cgroup with a limit on memory, for the nodes of one test file. It needs root. */
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const ownV1 = /:memory:(.*)/.exec(readFileSync("/proc/self/cgroup", "utf8"))?.[1];

export class MemoryGroup {
  private readonly path = join(
    "/sys/fs/cgroup",
    ownV1 ? `memory/${ownV1}` : "",
    `cairn-${process.pid}`,
  );

  constructor(private readonly limitBytes: number) {}

  /** Makes the group, and returns a command that runs `program` in it. */
  around(program: readonly string[]): string[] {
    mkdirSync(this.path, { recursive: true });
    writeFileSync(
      join(this.path, ownV1 ? "memory.limit_in_bytes" : "memory.max"),
      String(this.limitBytes),
    );
    return ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', this.path, ...program];
  }

  remove(): void {
    if (existsSync(this.path)) rmdirSync(this.path);
  }
}
