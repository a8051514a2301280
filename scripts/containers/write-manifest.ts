/**
 * Generates kubernetes.yaml from the chart. It needs `helm`:
 *   bun scripts/containers/write-manifest.ts
 */
import { join } from "node:path";
import { $ } from "bun";

export const CHART = join(import.meta.dir, "../chart");
export const MANIFEST = join(import.meta.dir, "kubernetes.yaml");

/** A released Secret has only the key `secret`. */
const VALUES = "plainManifest=true,secretName=cairn,tokens.read=false,tokens.log=false";
const HEADER = `# Three nodes on Kubernetes (docs/deployment.md). Set the image and the size of the disks, and then:
#   kubectl create secret generic cairn --from-literal=secret="$(openssl rand -hex 32)"
#   kubectl apply -f scripts/containers/kubernetes.yaml
# write-manifest.ts generates this file from the Helm chart in scripts/chart, which has more options.
`;

export async function plainManifest(): Promise<string> {
  const rendered = await $`helm template cairn ${CHART} --no-hooks --set ${VALUES}`.text();
  // The chart's own keys would overwrite what an operator has set in a released node's config.
  const withoutConfig = rendered.replace(/(cairn\/config: )\|\n( {10}.*\n)+/, '$1""\n');
  return HEADER + withoutConfig.replace(/^(# Source: .*)?\n/gm, "");
}

if (import.meta.main) await Bun.write(MANIFEST, await plainManifest());
