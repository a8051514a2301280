/** The objects of the Helm chart, as `helm` renders them without a cluster. */
import { test } from "bun:test";
import { $, YAML } from "bun";
import { CHART } from "../../scripts/containers/write-manifest.ts";

// biome-ignore lint/suspicious/noExplicitAny: the tests pick single fields from Kubernetes's objects
export type Resource = Record<string, any>;

export const helmTest = test.skipIf(Bun.which("helm") === null);

export const parse = (text: string): Resource[] => (YAML.parse(text) as Resource[]).filter(Boolean);
export const render = async (
  values: string,
  release = "cairn",
  ...more: string[]
): Promise<Resource[]> =>
  parse(await $`helm template ${release} ${CHART} -n shop --set ${values} ${more}`.text());
export const ofKind = (all: Resource[], kind: string): Resource =>
  all.find((each) => each["kind"] === kind)!;
