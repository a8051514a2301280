/** Whole clusters under `fixtures/formats`, as a release left them. Their keys protect nothing. */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";

/** Unpacks one into `data`, with free ports in place of its own. */
export async function unpackCluster(name: string, data: string, nodeCount = 1): Promise<void> {
  const fixture = join(import.meta.dir, "../../fixtures/formats", name);
  const [free, ports] = [await findFreePorts(6 * nodeCount), new Map<string, number | undefined>()];
  const moved = (address: string): string => {
    if (!ports.has(address)) ports.set(address, free.pop());
    return `127.0.0.1:${ports.get(address)}`;
  };
  for (const path of readdirSync(fixture, { recursive: true, encoding: "utf8" })) {
    if (!path.endsWith(".gz")) continue;
    const target = join(data, path.slice(0, -".gz".length));
    const bytes = Buffer.from(Bun.gunzipSync(new Uint8Array(readFileSync(join(fixture, path)))));
    const isText = /\.(toml|json)$/.test(target);
    mkdirSync(dirname(target), { recursive: true });
    writeFileSync(target, isText ? bytes.toString().replace(/127\.0\.0\.1:\d+/g, moved) : bytes, {
      mode: 0o600,
    });
  }
}
