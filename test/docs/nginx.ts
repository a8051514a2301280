/** A real nginx before one node, with the configuration of docs/reference/installing.md#proxies. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fencedBlocks, MANUAL_ROOT } from "../../scripts/docs/pages.ts";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../cluster/eventually.ts";
import type { ReadyNode } from "../node/up-bench.ts";

/** Returns the addresses on which it listens. Disposing the result stops it. */
export async function startNginx(folder: string, node: ReadyNode, websitePort = 7108) {
  const [admin, s3, console, website] = (await findFreePorts(4)).map((port) => `127.0.0.1:${port}`);
  // The manual of 0.8.0 has the configuration on the second page.
  const [servers] = ["docs/reference/installing.md", "docs/deployment.md"].flatMap((page) =>
    fencedBlocks(readFileSync(join(MANUAL_ROOT, page), "utf8"), "nginx"),
  );
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
  writeFileSync(
    join(folder, "nginx.conf"),
    `daemon off; master_process off; pid pid; events {}
      http { access_log off; ${temporary.map((name) => `${name}_temp_path ${name};`).join(" ")}
      ${servers!
        .replace("listen 8102", `listen ${admin}`)
        .replace("listen 8105", `listen ${s3}`)
        .replace("listen 8107", `listen ${console}`)
        .replace("listen 8108", `listen ${website}`)
        .replace("http://127.0.0.1:7107", node.console ?? "$&")
        .replace("127.0.0.1:7108", `127.0.0.1:${websitePort}`)
        .replace("http://127.0.0.1:7102", node.admin)
        .replace("http://127.0.0.1:7105", node.s3)} }`,
  );
  const nginx = Bun.spawn(["nginx", "-p", folder, "-c", "nginx.conf"]);
  await eventually(
    () =>
      fetch(`http://${admin}/health`).then(
        ({ ok }) => ok,
        () => false,
      ),
    Boolean,
  );

  return { admin, s3, console, website, [Symbol.asyncDispose]: () => nginx[Symbol.asyncDispose]() };
}
