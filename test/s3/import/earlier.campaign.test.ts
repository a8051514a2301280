/**
 * `cairn s3 import` from a real MinIO after a run that left no record, as those of 0.9.0 did.
 * Emptying the records gives that state. The tests build on each other.
 */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { requestCluster } from "../../../src/engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../../src/engine/client/cluster.ts";
import { PASSWORD, startMinio, USER } from "../../interop/minio.ts";
import { type Ready, UpBench } from "../../node/up-bench.ts";
import { clientOf, startS3 } from "./stores.ts";

setDefaultTimeout(120_000);
const lacksTools = ["minio", "mc"].some((tool) => !Bun.which(tool));
const closers = new AsyncDisposableStack();
const USERS = ["deleted", "rekeyed", "detached", "untouched"];
let bench: UpBench;
let ready: Ready;
let minio: Awaited<ReturnType<typeof startMinio>>;

async function shell(script: string): Promise<void> {
  const env = {
    ...bench.env,
    PATH: process.env["PATH"],
    CAIRN_CLUSTER: bench.data,
    MC_CONFIG_DIR: `${bench.folder}/mc`,
    MC_HOST_old: minio.endpoint.replace("//", `//${USER}:${PASSWORD}@`),
  };
  const whole = `cairn() { ${bench.program.map(Bun.$.escape).join(" ")} "$@"; }
    user() { mc admin user add old $1 $1-secret; mc admin policy attach old readwrite --user $1; }
    bucket() { mc mb old/$1; mc anonymous set download old/$1; echo text | mc pipe old/$1/k; }
    ${script}`;
  const child = Bun.spawn(["bash", "-ec", whole], { env, cwd: bench.folder, stderr: "pipe" });
  expect(await child.exited, await child.stderr.text()).toBe(0);
}

/** Empties each record that an import has written. */
async function forget(): Promise<void> {
  const { stdout } = await bench.run("requests", "--json", "--cluster", bench.data);
  const lines = Bun.JSONL.parse(stdout) as { operation?: string; object: string }[];
  const written = lines.filter(({ operation }) => operation === "POST /store/record");
  expect(written).not.toBeEmpty();
  const cluster = await resolveCluster(bench.data);
  for (const { object: name } of written)
    await requestCluster(cluster, "POST /store/record", 60_000, { body: { name, value: "" } });
}

/** Returns the subjects of the differences. */
async function runImport(...words: string[]): Promise<string[]> {
  const line = ["import", minio.endpoint, "--json", ...words];
  const { status, stdout, stderr } = await startS3(bench, minio.env, ...line);
  const rows = Bun.JSONL.parse(stdout) as { kind: string; subject: string }[];
  const subjects = rows.filter(({ kind }) => kind === "difference").map(({ subject }) => subject);
  expect(status, stdout + stderr).toBe(subjects.length > 0 ? 8 : 0);
  return subjects.sort();
}

/** Those of the users who can read in a bucket with MinIO's secret, after `anyone` if that takes no key. */
async function readersOf(Bucket: string, users = USERS): Promise<string[]> {
  const { s3 } = ready.nodes[0]!;
  const tries = await Promise.allSettled(
    users.map((name) => clientOf(s3, name, `${name}-secret`).listObjectsV2({ Bucket })),
  );
  const isPublic = (await fetch(`${s3}/${Bucket}/k`, { method: "HEAD" })).ok;
  const readers = users.filter((_, at) => tries[at]!.status === "fulfilled");
  return isPublic ? ["anyone", ...readers] : readers;
}

beforeAll(async () => {
  if (lacksTools) return;
  bench = closers.use(await UpBench.open());
  minio = closers.use(await startMinio(bench.folder));
  ({ ready } = await bench.up("--nodes", "1", "--no-merge"));
  await shell(`for name in ${USERS.join(" ")} former; do user $name; done
    mc admin user disable old former; bucket closed; bucket dropped; bucket open`);
});
afterAll(() => closers.disposeAsync());

test.skipIf(lacksTools)(
  "a first import beside Cairn's own buckets and users is complete (needs minio and mc)",
  async () => {
    await shell("cairn s3 bucket create own; cairn s3 user create ours");
    expect(await runImport()).toEqual([]);
    expect(await readersOf("closed")).toEqual(["anyone", ...USERS]);
    await shell("cairn s3 bucket delete own --yes; cairn s3 user delete ours --yes");
    expect(await runImport()).toEqual([]);
  },
);

test.skipIf(lacksTools)(
  "without a record, what was closed stays closed, and what is new arrives (needs minio and mc)",
  async () => {
    await forget();
    await shell(`cairn s3 bucket policy closed --delete
      cairn s3 rm s3://dropped/k; cairn s3 bucket delete dropped --yes
      cairn s3 user delete deleted --yes; cairn s3 user update rekeyed --secret-key another-secret
      cairn s3 policy detach readwrite --user detached; cairn s3 bucket create own`);
    const listed = ["closed", "dropped", "user deleted", "user detached", "user rekeyed"];
    expect(await runImport("--dry-run")).toEqual(listed);
    expect(await runImport()).toEqual(listed);
    expect(await readersOf("own", ["untouched"])).toEqual([]);
    await shell("user late; bucket later; mc admin user enable old former");
    // The secret of a key that was disabled is checked only once the key works.
    expect(await runImport()).toEqual(listed);
    for (const bucket of ["closed", "dropped"])
      expect(await readersOf(bucket)).toEqual(["untouched"]);
    expect(await readersOf("open", [])).toEqual(["anyone"]);
    expect(await readersOf("later", [])).toEqual(["anyone"]);
    expect(await readersOf("closed", ["late", "former"])).toEqual(["late", "former"]);
    await shell("mc admin user add old untouched a-new-secret");
    expect(await runImport()).toEqual(listed);
    expect(await readersOf("closed")).toEqual([]);
    await shell("mc admin user add old untouched untouched-secret");
    expect([await runImport("--overwrite"), await runImport()]).toEqual([[], []]);
    expect(await readersOf("dropped")).toEqual(["anyone", ...USERS]);
  },
);

test.skipIf(lacksTools)(
  "the marks on objects keep every deleted user out, also after a run for one bucket (needs minio and mc)",
  async () => {
    const all = [...USERS, "former", "late"];
    await forget();
    await shell(`for name in ${all.join(" ")}; do cairn s3 user delete $name --yes; done`);
    expect(await runImport("closed", "dropped", "open", "later")).toEqual([]);
    expect(await runImport()).toEqual(expect.arrayContaining(all.map((name) => `user ${name}`)));
    expect(await readersOf("closed", all)).toEqual(["anyone"]);
  },
);
