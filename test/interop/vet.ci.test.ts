/**
 * Lints the Go helpers with `go vet` and `gofmt`.
 */
import { expect, test } from "bun:test";
import { dirname, join } from "node:path";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const lacksGo = Bun.which("go") === null;

async function complaints(cwd: string, ...command: string[]): Promise<string> {
  const child = Bun.spawn(command, { cwd, stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  const status = await child.exited;
  return status === 0 ? stdout : `${stdout}${stderr}exit ${status}`;
}

for (const manifest of new Bun.Glob("**/go.mod").scanSync(import.meta.dir))
  test.skipIf(lacksGo)(`go vet passes for ${manifest} (needs Go)`, async () =>
    expect(await complaints(join(import.meta.dir, dirname(manifest)), "go", "vet", "./...")).toBe(
      "",
    ),
  );

test.skipIf(lacksGo)("the Go files are formatted (needs Go)", async () =>
  expect(await complaints(import.meta.dir, "gofmt", "-l", ".")).toBe(""),
);
