/**
 * Completes a release's files, after `npm run build -- --target all`. It needs `helm`:
 *   bun scripts/build-binary/release-files.ts DIR URL IMAGE SIDECARS
 * DIR gets the install script, which downloads from URL, and the chart, which pulls IMAGE, and the CSI
 * sidecars from the registry SIDECARS. The checkout names none of them, since they depend on where a
 * release is published.
 */
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { $ } from "bun";
import { shellQuote } from "../../src/engine/base/text.ts";

const SCRIPTS = join(import.meta.dir, "..");

function withLine(path: string, pattern: RegExp, line: string): string {
  const text = readFileSync(path, "utf8");
  if (!pattern.test(text)) throw new Error(`${path} has no line ${pattern}`);
  return text.replace(pattern, () => line);
}

export async function writeReleaseFiles(
  dir: string,
  url: string,
  image: string,
  sidecars: string,
): Promise<void> {
  const script = join(SCRIPTS, "install/install.sh");
  const located = withLine(script, /^release_url=$/m, `release_url=${shellQuote(url)}`);
  writeFileSync(join(dir, "install.sh"), located, { mode: 0o755 });
  const chart = mkdtempSync(join(tmpdir(), "cairn-chart-"));
  try {
    cpSync(join(SCRIPTS, "chart"), chart, { recursive: true });
    const values = join(chart, "values.yaml");
    writeFileSync(values, withLine(values, /^image: cairn$/m, `image: ${JSON.stringify(image)}`));
    const registry = `    registry: ${JSON.stringify(sidecars)}`;
    writeFileSync(values, withLine(values, /^ {4}registry: ""$/m, registry));
    await $`helm package ${chart} --destination ${dir}`.quiet();
  } finally {
    rmSync(chart, { recursive: true });
  }
  const names = readdirSync(dir).filter((name) => /^(cairn-|install\.sh$)/.test(name));
  writeFileSync(join(dir, "SHA256SUMS"), await $`sha256sum ${names.sort()}`.cwd(dir).text());
}

if (import.meta.main) {
  const [dir, url, image, sidecars] = process.argv.slice(2);
  if (!dir || !url || !image || !sidecars)
    throw new Error("usage: release-files.ts DIR URL IMAGE SIDECARS");
  await writeReleaseFiles(dir, url, image, sidecars);
}
