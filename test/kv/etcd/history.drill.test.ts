/** One round of the experiment `etcd-history`. */
import { expect, test } from "bun:test";
import { runHistory } from "./history-run.ts";

test.skipIf(Bun.which("go") === null)(
  "transactions are linearizable, watches complete and fencing numbers unique through four faults (needs Go)",
  async () => expect((await runHistory(4))[0]).toContain("are linearizable"),
  400_000,
);
