/** Runs podman with storage of its own, and builds the shipped Containerfile without a registry. */
import { join } from "node:path";
import { $ } from "bun";

const ROOT = join(import.meta.dir, "../..");
const LIBSTDCXX = "/usr/lib/x86_64-linux-gnu/libstdc++.so.6";
const PROGRAMS = ["install", "ln", "chmod", "env", "grep", "mkdir", "mv", "sleep", "curl"];

export const canRunContainers: boolean =
  process.getuid?.() === 0 && ["podman", "runc", "catatonit"].every((tool) => Bun.which(tool));

export const podmanIn = (folder: string): string[] => [
  "podman",
  ...[`--root=${folder}/storage`, `--runroot=${folder}/run`, "--storage-driver=vfs"],
  ...["--runtime=runc", "--cgroup-manager=cgroupfs", "--events-backend=none"],
];

/** Builds `cairn` on `localhost/base`, which is made of this machine's own programs and libraries. `mc` is a program to add. */
export async function buildImage(folder: string, mc?: string): Promise<void> {
  const podman = podmanIn(folder);
  const base = join(folder, "base.tar");
  const programs = [
    "/bin/sh",
    "/bin/bash",
    LIBSTDCXX,
    ...PROGRAMS.map((name) => `/usr/bin/${name}`),
  ];
  const needed = await $`ldd ${programs} ${ROOT}/dist/cairn`.text();
  const libraries = [...needed.matchAll(/\s(\/\S+) \(0x/g)].map(([, path]) => path);
  const files = new Set([...programs, ...libraries, "/tmp"]);
  await $`tar -chf ${base} --hard-dereference --no-recursion ${[...files]}`.quiet();
  await $`${podman} import --change ENV=PATH=/usr/local/bin:/usr/bin:/bin ${base} localhost/base`.quiet();
  const file = join(ROOT, "scripts/containers/Containerfile");
  const context = mc === undefined ? `${ROOT}/dist` : join(folder, "context");
  if (mc !== undefined)
    await $`mkdir -p ${context} && cp ${ROOT}/dist/cairn ${context} && cp --no-preserve=mode ${mc} ${context}/mc`;
  const more = mc === undefined ? [] : ["--build-arg", "MC=mc"];
  await $`${podman} build --format docker --isolation chroot --pull-never --layers=false --build-arg BASE=localhost/base ${more} -t cairn -f ${file} ${context}`.quiet();
}
