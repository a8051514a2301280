/** The Compose files as Compose itself reads them, which needs no engine. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { $ } from "bun";

type Project = {
  readonly services: Record<string, { readonly volumes: object[]; readonly ulimits?: object }>;
  readonly volumes: Record<string, { readonly name: string }>;
};

const FOLDER = join(import.meta.dir, "../../scripts/containers");
const VARIABLES = { PATH: process.env["PATH"], CAIRN_SECRET: "s", CAIRN_S3_SECRET_KEY: "k" };

// These are the released names of the volumes. Under another name, a node would start empty.
for (const [file, volumes] of Object.entries({
  "compose.yaml": { a: "cairn_a", b: "cairn_b", c: "cairn_c" },
  "compose.single.yaml": { data: "cairn-single_data" },
}))
  test.skipIf(Bun.which("docker-compose") === null)(
    `each node of ${file} has its own volume at /data, and demands no limit (docker-compose)`,
    async () => {
      const project: Project = await $`docker-compose -f ${join(FOLDER, file)} config --format json`
        .env(VARIABLES)
        .json();
      const services = Object.values(project.services);
      expect(services.map((service) => service.volumes)).toMatchObject(
        Object.keys(volumes).map((source) => [{ type: "volume", source, target: "/data" }]),
      );
      expect(Object.values(project.volumes).map(({ name }) => name)).toEqual(
        Object.values(volumes),
      );
      expect(services.flatMap(({ ulimits }) => ulimits ?? [])).toEqual([]);
    },
  );
