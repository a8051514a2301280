/** The experiment `audit-speed`: what an audited bucket costs its writers, and how long proofs and audits take. */
import { median } from "../../../src/cmd/bench/statistics.ts";
import { fetchProof } from "../../../src/cmd/s3/audit/proof.ts";
import { S3Client } from "../../../src/engine/client/s3.ts";
import { eventually } from "../../cluster/eventually.ts";
import { randomBytes } from "../cluster.ts";
import { AuditedCluster } from "./cluster.ts";

const [CLIENT_COUNT, ROUND_COUNT, LOAD_MS] = [16, 5, 3_000];
const [PROOF_COUNT, CHANGE_COUNT, WAIT_MS] = [30, 100_000, 60_000];

async function timed(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await work();
  return Math.round(performance.now() - startMs);
}

export async function auditSpeed(): Promise<string[]> {
  const says: string[] = [];
  await using live = new AuditedCluster();
  const { nodes, s3 } = (await live.open()).ready;
  const clients = nodes.map((node) => new S3Client({ ...s3, url: node.s3 }, WAIT_MS));
  const clientAt = (at: number) => clients[at % clients.length]!;
  let serial = 0;
  /** Returns the PUTs a second, once their records are in the log. */
  async function load(bucket: string, bytes: number, goesOn: (count: number) => boolean) {
    const body = randomBytes(bytes);
    const put = { method: "PUT", body, payloadHash: Bun.SHA256.hash(body, "hex") };
    let count = 0;
    const write = async (_: unknown, at: number): Promise<void> => {
      while (goesOn(count)) {
        count++;
        await clientAt(at).headersOf({ ...put, path: `${bucket}/${serial++}` });
      }
    };
    const ms = await timed(() => Promise.all(Array.from({ length: CLIENT_COUNT }, write)));
    const status = async () => (await fetch(`${live.admin(0)}/s3/status`)).text();
    await eventually(status, (text) => JSON.parse(text).auditBacklog === 0, WAIT_MS);
    return Math.round((1_000 * count) / ms);
  }

  await live.json("s3", "bucket", "create", "plain");
  for (const name of ["audited", "large"])
    await live.json("s3", "bucket", "create", name, "--audit");
  const proofMs: number[] = [];
  for (let at = 0; at < PROOF_COUNT; at++) {
    await Bun.sleep(Math.random() * 500);
    await clientAt(at).headersOf({ method: "PUT", path: "audited/proved", body: "x" });
    proofMs.push(await timed(() => fetchProof(clientAt(at), "audited/proved", WAIT_MS)));
  }
  says.push(`PUT to proof: median ${median(proofMs)} ms, at most ${Math.max(...proofMs)} ms`);

  await load("large", 16, (count) => count < CHANGE_COUNT);
  says.push(`first audit of ${CHANGE_COUNT} PUTs: ${await timed(() => live.audit("large"))} ms`);
  await load("large", 16, (count) => count < 100);
  says.push(`next audit, after 100 more: ${await timed(() => live.audit("large"))} ms`);

  for (const bytes of [4_096, 2 ** 20]) {
    const rateOf = (bucket: string): Promise<number> => {
      const endMs = performance.now() + LOAD_MS;
      return load(bucket, bytes, () => performance.now() < endMs);
    };
    const rounds: [number, number][] = [];
    while (rounds.length < ROUND_COUNT)
      rounds.push([await rateOf("plain"), await rateOf("audited")]);
    const ratio = median(rounds.map(([plain, audited]) => audited / plain)).toFixed(2);
    says.push(
      `PUTs of ${bytes} bytes, plain/audited: ${rounds.map((each) => each.join("/")).join(" ")}; median ratio ${ratio}`,
    );
  }
  return says;
}
