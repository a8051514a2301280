/**
 * The verb `audit` of whole nodes, which follows a bucket's changes into the log.
 */
import { EngineError } from "../../base/errors.ts";
import { auditHash, parseRecord, verifyAuditLeaf } from "../../s3/metadata/audit/record.ts";
import type { SimulatedAudit } from "../../sim/s3/audit.ts";
import type { S3Sim } from "../../sim/s3/simulation.ts";
import { awaitOutcomes, bucketNamed } from "../s3/requests.ts";
import type { Simulation, Verb } from "../verbs/area.ts";

type AuditSim = Simulation & { readonly s3: S3Sim; readonly audit: SimulatedAudit };

const short = (hash: string): string => `${hash.slice(0, 8)}…`;

function recordLines({ s3: { cluster }, audit }: AuditSim, bucket: string): string[] {
  const rows = cluster.rowsAt(cluster.newest());
  const lines = (rows === null ? [] : audit.records(rows, bucket)).flatMap((text) => {
    const record = parseRecord(text);
    if (record === null) return [];
    const { seq, op, key, sha256, prev } = record;
    const what = [op, key, sha256 && `sha256=${short(sha256)}`].filter(Boolean).join(" ");
    return `record ${seq}: ${what}; after ${short(prev)}, hash ${short(auditHash(text))}`;
  });
  return [
    ...lines,
    `the relay has seen ${audit.state(bucket)?.logged} of ${lines.length} published`,
  ];
}

function leafLines({ s3: { cluster }, audit }: AuditSim): string[] {
  const node = cluster.newest();
  const lines = audit.entries(node, cluster.snapOf(node)).flatMap((entry, index) => {
    const leaf = verifyAuditLeaf(entry);
    return leaf === null
      ? []
      : `entry ${index}: audit ${short(leaf.id)}, record ${leaf.seq}, hash ${short(leaf.hash)}`;
  });
  return lines.length === 0 ? [`${node} has published no leaf`] : lines;
}

export const auditVerb: Verb<AuditSim> = {
  name: "audit",
  service: "s3",
  usages: ["on|records|leaves|check [start] [bucket=docs]"],
  example: "audit on",
  summary:
    "make a bucket audited, show its records or their leaves in the log, or check one against the other",
  run(sim, words) {
    const { s3, audit } = sim;
    const step = words.text("step");
    const bucket = bucketNamed(s3, words.key("bucket"));
    const isStarted = words.endsWithStart();
    if (!["on", "records", "leaves", "check"].includes(step))
      throw words.refuse(`${step}: expected on, records, leaves or check`);
    if (step !== "on" && audit.state(bucket) === null)
      throw new EngineError(
        "NOT_FOUND",
        `${bucket} is not audited; try \`s3 bucket audit ${bucket}\``,
      );
    if (step === "records") return recordLines(sim, bucket);
    if (step === "leaves") return leafLines(sim);
    const request = audit[step === "on" ? "begin" : "check"](s3.cluster.newest(), bucket);
    const [line = ""] = awaitOutcomes(s3, [request], isStarted);
    if (typeof request.outcome === "string" || !request.outcome?.isLagging) return [line];
    return [`${line}; \`run 2s\` sends the leaves, and \`round\` puts them in the log`];
  },
};
