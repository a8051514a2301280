/**
 * The experiment `volume-speed`: fio against this build in an answer mode, against another binary in
 * the mode `window`, and against qemu's quorum over three files. Linux only.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { median } from "../../src/cmd/bench/statistics.ts";
import { COMPILED } from "../node/up-bench.ts";
import { MIB } from "./raw-nbd.ts";
import { tool, VolumeCluster } from "./volume-cluster.ts";

const SIZE_BYTES = 256 * MIB;
const TIMED = "--time_based --runtime=2";

type Server = AsyncDisposable & { uri: string; folder: string; pids: number[] };
type Figures = Record<string, number>;
/** `main` leaves out the unflushed loads at depth 1 and the uncached reads. */
type Scope = "all" | "main";

async function startCairn(program: readonly string[], answer: string): Promise<Server> {
  const cluster = await VolumeCluster.open(3, [...program]);
  const { owner } = await cluster.create("speed", SIZE_BYTES, "abc", { answer });
  return {
    uri: cluster.uri(owner, "speed"),
    folder: cluster.bench.data,
    pids: cluster.ids.map((id) => cluster.process(id).pid),
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

async function startPeer(): Promise<Server> {
  const script = join(import.meta.dir, "../interop/quorum-peer.sh");
  const child = Bun.spawn([script, "sh", "-c", 'echo "$PEER_URI $PEER_DIR"; cat'], {
    env: { ...process.env, BENCH_BYTES: `${SIZE_BYTES}` },
    stdin: "pipe",
  });
  const { value } = await child.stdout.getReader().read();
  const [uri = "", folder = ""] = new TextDecoder().decode(value).trim().split(" ");
  const stop = async (): Promise<void> => {
    await child.stdin.end();
    await child.exited;
  };
  return { uri, folder, pids: [], [Symbol.asyncDispose]: stop };
}

const fieldOf = (pid: number, file: string, name: string): number =>
  Number(
    new RegExp(`^${name}:\\s*(\\d+)`, "m").exec(readFileSync(`/proc/${pid}/${file}`, "utf8"))?.[1],
  );

async function measure({ uri, folder, pids }: Server, scope: Scope): Promise<Figures> {
  const fio = async (job: string) => {
    const fixed = ["--name=speed", "--ioengine=nbd", `--uri=${uri}`, `--size=${SIZE_BYTES}`];
    const text = await tool("fio", ...fixed, "--output-format=json", ...job.split(" "));
    const { read, write } = JSON.parse(text.slice(text.indexOf("{"))).jobs[0];
    const { iops, bw_bytes, io_bytes } = job.includes("read") ? read : write;
    return { iops: Math.round(iops), mib: Math.round(bw_bytes / MIB), bytes: io_bytes as number };
  };
  const writtenBytes = (): number[] => pids.map((pid) => fieldOf(pid, "io", "write_bytes"));
  const sequential = "--rw=write --bs=128k --iodepth=8";
  const random = (rw: string, depth: number) => `--rw=rand${rw} --bs=4k --iodepth=${depth}`;
  const figures: Figures = {};
  const depths = scope === "all" ? [1, 32] : [32];
  for (const depth of depths) {
    await fio(`${sequential} --end_fsync=1`);
    const writes = await fio(`${random("write", depth)} ${TIMED}`);
    figures[`4 KiB writes at depth ${depth}, after a fill`] = writes.iops;
  }
  figures["4 KiB writes, each flushed"] = (
    await fio(`${random("write", 1)} ${TIMED} --fsync=1`)
  ).iops;
  for (const depth of depths)
    figures[`4 KiB reads at depth ${depth}`] = (
      await fio(`${random("read", depth)} ${TIMED}`)
    ).iops;
  await fio(`${sequential} --end_fsync=1`);
  const before = writtenBytes();
  const overwrites = await fio(`${sequential} --loops=2 --fsync=256 --end_fsync=1`);
  figures["MiB/s of overwrites, flushed every 32 MiB"] = overwrites.mib;
  const amounts = writtenBytes().map((bytes, at) => (bytes - before[at]!) / overwrites.bytes);
  figures["MiB/s of 128 KiB reads"] = (await fio(`--rw=read --bs=128k --iodepth=8 ${TIMED}`)).mib;
  if (scope === "main") return figures;
  const uncache = ["dd", "if={}", "iflag=nocache", "count=0", "status=none", ";"];
  await tool("sync", "--file-system", folder);
  await tool("find", folder, "-type", "f", "-size", "+1M", "-exec", ...uncache);
  figures["uncached 4 KiB reads at depth 32"] = (
    await fio(`${random("read", 32)} --io_size=64M`)
  ).iops;
  if (pids.length === 0) return figures;
  return {
    ...figures,
    "bytes on a mirror's disk for each byte overwritten":
      Math.round(100 * Math.max(...amounts)) / 100,
    "peak MiB of a node": Math.round(
      Math.max(...pids.map((pid) => fieldOf(pid, "status", "VmHWM"))) / 1_024,
    ),
  };
}

/** A subject is `peer`, an answer mode of this build, or the path of another binary. Returns medians. */
export async function runVolumeSpeed(
  rounds: number,
  chosen: readonly string[],
  print: (row: object) => void,
  scope: Scope = "all",
): Promise<string[]> {
  const subjects = chosen.length > 0 ? chosen : ["window", "applied", "peer"];
  const results = subjects.map((): Figures[] => []);
  const start = (subject: string): Promise<Server> => {
    if (subject === "peer") return startPeer();
    return subject.includes("/") ? startCairn([subject], "window") : startCairn(COMPILED, subject);
  };
  for (let round = 1; round <= rounds; round++)
    for (const [at, subject] of subjects.entries()) {
      await using server = await start(subject);
      const figures = await measure(server, scope);
      results[at]!.push(figures);
      print({ round, subject, ...figures });
    }
  const names = new Set(results.flat().flatMap(Object.keys));
  return [...names].map((name) => {
    const cells = results.flatMap((figures, at) =>
      name in figures[0]! ? `${subjects[at]} ${median(figures.map((each) => each[name]!))}` : [],
    );
    return `${name}: ${cells.join(", ")}`;
  });
}
