/**
 * A cluster that tells the longest turn of its nodes' main threads, in CPU time, during a request.
 * The tests of this folder send each request at the limits of docs/limits.md.
 */
import { afterAll, beforeAll, expect, setDefaultTimeout } from "bun:test";
import { readFileSync, truncateSync } from "node:fs";
import { join } from "node:path";
import { PAXOS_TIMING } from "../../src/engine/paxos/config.ts";
import { Cluster } from "../cluster/cluster.ts";
import { COMPILED } from "../node/up-bench.ts";

/**
 * A leader that is busy for longer may renew its lease too late, which costs an election. The length of
 * a turn depends on the machine, so only the experiment `turns` asks for the far lower figure of the design.
 */
const TURN_MS_MAX = Number(
  process.env["TURN_MS_MAX"] ?? (PAXOS_TIMING.leaseMs - PAXOS_TIMING.renewMs) / 2,
);
const TEST_MS = 600_000;

export class ProbedCluster extends Cluster {
  private readonly tooLong: string[] = [];

  /** Three nodes for all tests of a file. Call it once, at the top. */
  constructor({ runsMerge }: { readonly runsMerge: boolean }) {
    super();
    this.runsMerge = runsMerge;
    setDefaultTimeout(TEST_MS);
    beforeAll(async () => {
      await this.open();
      // `cairn up` passes no options of the runtime on to its nodes.
      await this.stopUp();
      const probe = `BUN_OPTIONS=--preload ${join(import.meta.dir, "probe.ts")}`;
      for (const id of this.ids)
        this.launch(id, ["env", probe, `TURNS_FILE=${this.turnsFile(id)}`, ...COMPILED]);
      await this.serves(...this.ids);
    });
    afterAll(() => this[Symbol.asyncDispose]());
  }

  /** The request counts until every node has stored what it wrote. It prints the figure of each node. */
  async mustBeBrief<T>(name: string, request: () => Promise<T>): Promise<T> {
    const paths = this.ids.map((id) => this.turnsFile(id));
    await this.settled();
    for (const path of paths) truncateSync(path);
    const result = await request();
    await this.settled();
    const longestMs = paths.map((path) =>
      Math.round(Math.max(...readFileSync(path, "utf8").split("\n").map(Number))),
    );
    process.stdout.write(`${longestMs.map((ms) => `${ms}`.padStart(5)).join("")} ms  ${name}\n`);
    if (Math.max(...longestMs) > TURN_MS_MAX) this.tooLong.push(`${name}: ${longestMs} ms`);
    return result;
  }

  /** The last line of a test, so that one long turn does not hide the figures of later requests. */
  expectAllBrief(): void {
    expect(this.tooLong.splice(0)).toEqual([]);
  }

  private turnsFile(id: string): string {
    return join(this.bench.folder, `${id}.turns`);
  }
}

export const repeated = (count: number, textOf: (at: number) => string): string =>
  Array.from({ length: count }, (_, at) => textOf(at)).join("");

/** It sorts as the number does. */
export const numbered = (at: number): string => `${at}`.padStart(6, "0");
