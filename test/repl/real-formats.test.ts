/** The REPL opens and runs the one-node clusters that earlier releases left. */
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { unpackCluster } from "../cluster/stored.ts";
import { RealSession } from "./troubled-cluster.ts";

test.each(["kv-v1-cluster", "kv-v2-cluster", "s3-v1-cluster", "s3-v3-audit", "s3-v4"])(
  "%s opens, and takes a key and an entry",
  async (name) => {
    const dir = mkdtempSync(join(tmpdir(), "cairn-from-"));
    using _ = { [Symbol.dispose]: () => rmSync(dir, { recursive: true }) };
    await unpackCluster(name, dir);
    const session = new RealSession(dir);
    expect(session.greeting).toMatch(/^a down at [1-9]/);
    session.must("start a; run 2s; kv put motd hello; merge run; log add text=x; merge run; scrub");
    expect(session.must("kv get motd")).toContain("hello");
    expect(session.must("status")).not.toContain("problem");
  },
);
