/** The lines for Docker, Helm and kubectl that the manual, the shipped files and Helm's notes print. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fencedBlocks } from "../../scripts/docs/pages.ts";

const ROOT = join(import.meta.dir, "../..");
const PROGRAM = /\b(docker|helm|kubectl) /;

/** The `sh` blocks that `engines.campaign.test.ts` and `csi.campaign.test.ts` run, each by words that only it has. */
export const BLOCKS = {
  build: "docker build",
  compose: "docker compose up",
  oneContainer: "docker run",
  install: "helm install cairn scripts/chart --set image=registry.example.com/cairn:1 --wait",
  oneMachine: "nodes=1",
  secret: "--from-literal=read-token",
  shrink: "removedNodes",
  waits: "cairn doctor",
  backup: "backup.enabled=true",
  restore: "restore.enabled=true",
  pods: "s3.kubernetesAudience",
  driver: "--set csi.enabled=true --wait",
  driverAlone: "csi.external.addresses",
  database: "POSTGRES_PASSWORD",
  snapshot: "kubectl wait volumesnapshot",
  restoredClaim: "kind: VolumeSnapshot, name: monday",
  deadMachine: "out-of-service",
  drill: "metadata: {name: production}",
  drillEnd: "pvc/production",
  transfer: "cairn csi transfer --from",
  foundVolume: "claimRef: {namespace: $NAMESPACE",
} as const;

const read = (path: string): string => readFileSync(join(ROOT, path), "utf8");

export const containerBlocks = (): string[] =>
  ["README.md", ...new Bun.Glob("docs/**/*.md").scanSync(ROOT)]
    .flatMap((page) => fencedBlocks(read(page), "sh"))
    .filter((block) => PROGRAM.test(block));

function only(found: readonly string[], words: string): string {
  if (found.length !== 1) throw new Error(`the manual has ${words} ${found.length} times`);
  return found[0]!;
}

export const manualBlock = (name: keyof typeof BLOCKS): string =>
  only(
    containerBlocks().filter((block) => block.includes(BLOCKS[name])),
    BLOCKS[name],
  );

/** The file in the manual's example of a pod that signs in, by words that only it has. */
export const podExample = (language: string, words: string): string =>
  only(
    fencedBlocks(read("docs/sign-in.md"), language).filter((block) => block.includes(words)),
    words,
  );

export const scheduledSnapshotObjects = (): string =>
  only(fencedBlocks(read("docs/reference/csi.md"), "yaml"), "a block of YAML");

/** The command in a sentence of the chart's reference that begins with these words. */
export const inlineCommand = (words: string): string =>
  only(
    [...read("docs/reference/chart.md").matchAll(/`([^`\n]+)`/g)]
      .map(([, code = ""]) => code)
      .filter((code) => code.startsWith(words)),
    words,
  );

/** The indented commands in the first comment of a file in `scripts/containers`. */
export const headerLines = (file: string): string =>
  [...read(`scripts/containers/${file}`).matchAll(/^# {3}(.*)$/gm)]
    .map(([, line]) => line)
    .join("\n");

/** The commands in the output of `helm get notes`. */
export const notesLines = (notes: string): string[] =>
  notes.split("\n").filter((line) => line.startsWith("  "));
