/** A release's files as a user gets them: the install script against a loopback server, and the chart. */
import { expect, test } from "bun:test";
import {
  chmodSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { $ } from "bun";
import { version } from "../../package.json";
import { writeReleaseFiles } from "../../scripts/build-binary/release-files.ts";
import { hostTarget, TARGETS } from "../../scripts/build-binary/targets.ts";
import { BINARY, emptyFolder, shell } from "../cli/run-cairn.ts";

const IMAGE = `registry.test/team/cairn:${version}`;
const canRun = Bun.which("helm") !== null && Bun.spawnSync(["unshare", "--mount", "true"]).success;
const releaseTest = test.skipIf(!canRun);
const V2 = "flags : fpu pni ssse3 cx16 sse4_1 sse4_2 popcnt lahf_lm";

/** Serves a release. Each binary is a script that prints its name, unless `hasReal` asks for this platform's. */
async function servedRelease(hasReal = false) {
  const folder = await emptyFolder();
  const path = (name: string): string => join(folder.path, name);
  for (const name of ["dist", "tools"]) mkdirSync(path(name));
  for (const target of TARGETS)
    if (hasReal && target === hostTarget()) symlinkSync(BINARY, path(`dist/cairn-${target}`));
    else writeFileSync(path(`dist/cairn-${target}`), `#!/bin/sh\necho ${target}\n`);
  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    async fetch({ url }) {
      const file = Bun.file(path(`dist${new URL(url).pathname}`));
      return (await file.exists()) ? new Response(file) : new Response(null, { status: 404 });
    },
  });
  await writeReleaseFiles(path("dist"), server.url.origin, IMAGE, "registry.test/sidecars");
  const run = (line: string) =>
    shell(line, { folder: folder.path, env: { CAIRN_INSTALL_DIR: path("my bin") } });
  return {
    path,
    run,
    url: server.url.origin,
    /** Runs the script as on a machine with this `uname -sm`, C library and processor. */
    installOn(machine: string, libc = "GNU libc", cpu = V2) {
      for (const [tool, says] of Object.entries({ uname: machine, ldd: libc })) {
        writeFileSync(path(`tools/${tool}`), `#!/bin/sh\necho ${says}\n`);
        chmodSync(path(`tools/${tool}`), 0o755);
      }
      writeFileSync(path("cpuinfo"), `${cpu}\n`);
      return run(
        "PATH=$PWD/tools:$PATH unshare --mount sh -c 'mount --bind cpuinfo /proc/cpuinfo && sh dist/install.sh'",
      );
    },
    async [Symbol.asyncDispose]() {
      await server.stop(true);
      await folder[Symbol.asyncDispose]();
    },
  };
}

releaseTest(
  "the script installs a binary that runs, and the chart pulls the release's image (helm, root)",
  async () => {
    await using release = await servedRelease(true);
    const { stdout, status } = await release.run(
      `curl -fsS ${release.url}/install.sh | sh && 'my bin/cairn' --version`,
    );
    expect([status, stdout.trim().split("\n").at(-1)]).toEqual([
      0,
      expect.stringContaining(version),
    ]);
    expect(readdirSync(release.path("my bin"))).toEqual(["cairn"]);
    const sums = await release.run("cd dist && sha256sum --check SHA256SUMS");
    expect(sums.stdout.match(/: OK$/gm)).toHaveLength(TARGETS.length + 2);
    const rendered =
      await $`helm template cairn ${release.path(`dist/cairn-${version}.tgz`)}`.text();
    expect(new Set(rendered.match(/image: .*/g))).toEqual(new Set([`image: "${IMAGE}"`]));
    expect(
      await $`helm template cairn ${release.path(`dist/cairn-${version}.tgz`)} --set csi.enabled=true`.text(),
    ).toContain('image: "registry.test/sidecars/csi-provisioner:');
  },
  60_000,
);

releaseTest(
  "the script picks the machine's build (helm, root)",
  async () => {
    await using release = await servedRelease();
    for (const [machine, libc, target] of [
      ["Linux x86_64", "GNU libc", "linux-x64"],
      ["Linux x86_64", "musl libc", "linux-x64-musl"],
      ["Linux aarch64", "GNU libc", "linux-arm64"],
      ["Darwin arm64", "", "darwin-arm64"],
    ] as const)
      expect((await release.installOn(machine, libc)).stdout).toContain(`is now ${target}\n`);
  },
  60_000,
);

releaseTest(
  "a script that refuses leaves the installed binary as it is (helm, root)",
  async () => {
    await using release = await servedRelease();
    await release.installOn("Linux aarch64");
    const mustRefuse = async (ended: ReturnType<typeof shell>, why: string): Promise<void> => {
      expect(await ended).toMatchObject({ status: 1, stderr: expect.stringContaining(why) });
      expect(readdirSync(release.path("my bin"))).toEqual(["cairn"]);
      expect(readFileSync(release.path("my bin/cairn"), "utf8")).toContain("linux-arm64");
    };
    await mustRefuse(release.installOn("Linux riscv64"), "no build for Linux riscv64");
    await mustRefuse(
      release.installOn("Linux x86_64", "", "flags : fpu pni cx16 lahf_lm"),
      "x86-64-v2 processor, and this one lacks popcnt",
    );
    await mustRefuse(release.run(`sh dist/install.sh ${release.url}/other`), "cannot download");
    writeFileSync(release.path("dist/cairn-linux-x64"), "#!/bin/sh\nexit 1\n");
    await mustRefuse(release.installOn("Linux x86_64"), "has the checksum");
    await release.run("cd dist && sha256sum cairn-linux-x64 > SHA256SUMS");
    await mustRefuse(release.installOn("Linux x86_64"), "does not run on this machine");
    await mustRefuse(release.installOn("Linux x86_64", "musl"), "SHA256SUMS has none");
  },
  60_000,
);
