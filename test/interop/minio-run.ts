/**
 * Publishes a growing log to a MinIO of its own on loopback, and has Go verify each copy over HTTP.
 * Needs Go, curl, and `minio` on the PATH.
 */

import { shell } from "../cli/run-cairn.ts";
import { eventually } from "../cluster/eventually.ts";
import { COMPILED, UpBench } from "../node/up-bench.ts";
import { buildLogcheck } from "./logcheck.ts";
import { PASSWORD, startMinio, USER } from "./minio.ts";

const SIZES = [200, 1_000, 70_000];
const PUBLIC_READ = JSON.stringify({
  Version: "2012-10-17",
  Statement: [
    { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: "arn:aws:s3:::logs/*" },
  ],
});

export async function runMinio(): Promise<{ isOk: boolean; says: string[] }> {
  await using bench = await UpBench.open(COMPILED);
  const judge = buildLogcheck(bench.folder);
  await using minio = await startMinio(bench.folder);
  const { endpoint } = minio;
  const { ready } = await bench.up();
  const env = { ...minio.env, CAIRN_CLUSTER: bench.data };
  const run = async (line: string): Promise<string> => {
    const { status, stdout, stderr } = await shell(line, { folder: bench.folder, env });
    if (status !== 0) throw new Error(`${line}: ${stderr}`);
    return stdout.trim();
  };
  const put = `curl -sSf -X PUT -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --aws-sigv4 aws:amz:us-east-1:s3 --user ${USER}:${PASSWORD}`;
  await run(`${put} ${endpoint}/logs && ${put} --data '${PUBLIC_READ}' '${endpoint}/logs?policy='`);
  const says: string[] = [];
  let isOk = true;
  for (const [at, size] of SIZES.entries()) {
    const first = (SIZES[at - 1] ?? 0) + 1;
    await run(`seq ${first} ${size - 1} | cairn log add --lines - --timeout 2m > /dev/null`);
    await run(`echo ${size} | cairn log add --lines - --wait signed --timeout 2m`);
    await eventually(
      () => run("cairn log checkpoint"),
      (note) => note.includes(`\n${size}\n`),
    );
    const published = await run("cairn log publish s3:logs/main");
    const verdict = await judge(`${endpoint}/logs/main`, ready.log.vkey);
    says.push(`${published}; ${verdict}`);
    isOk &&= verdict === `ok size ${size}`;
  }
  const { status } = await fetch(`${endpoint}/logs/main/tile/0/000.p/${SIZES[0]}`);
  says.push(`a partial tile that was completed: HTTP ${status}`);
  return { isOk: isOk && status === 404, says };
}
