/**
 * What an audit has found wrong. Each finding has a fingerprint, the hash of its evidence. The state
 * file keeps the accepted fingerprints (`marks`), so a difference that changes is reported again.
 */
import { EngineError, type ErrorCode } from "../../base/errors.ts";
import { auditHash } from "../metadata/audit/record.ts";

/** The kinds of audit finding. `gone`, `different`, `new` and `lock` concern one object version. */
export type FindingKind = "gone" | "different" | "new" | "lock" | "records" | "restart" | "log";

export type AuditFinding = {
  readonly kind: FindingKind;
  readonly message: string;
  readonly code: ErrorCode;
  readonly key?: string | undefined;
  readonly versionId?: string | undefined;
};

type About = { readonly key?: string | undefined; readonly version?: string | undefined };
type More = About & {
  /** The text that identifies the finding, if its message is not suitable for that. */
  readonly evidence?: string;
  readonly code?: ErrorCode;
};

const MARK_LENGTH = 32;

export const versionName = ({ key = "", version = "null" }: About): string =>
  JSON.stringify(key) + (version === "null" ? "" : ` version ${JSON.stringify(version)}`);

export class AuditFindings {
  private readonly accepted: ReadonlySet<string>;
  private readonly found = new Map<string, AuditFinding>();
  private readonly foundAgain = new Set<string>();

  constructor(accepted: readonly string[] = []) {
    this.accepted = new Set(accepted);
  }

  add(kind: FindingKind, message: string, more: More = {}): void {
    const { key, version: versionId, evidence = message, code = "S3_AUDIT" } = more;
    const mark = auditHash(JSON.stringify([kind, key, versionId, evidence])).slice(0, MARK_LENGTH);
    if (this.accepted.has(mark)) this.foundAgain.add(mark);
    else if (!this.found.has(mark)) this.found.set(mark, { kind, message, code, key, versionId });
  }

  /** The findings that were not accepted before, in the order in which they were found. */
  all(): AuditFinding[] {
    return [...this.found.values()];
  }

  /** How many findings that were accepted before still hold. */
  get acceptedCount(): number {
    return this.foundAgain.size;
  }

  /** Returns the code by which the user accepts exactly the current findings, and no later ones. */
  acceptCode(): string {
    return auditHash([...this.found.keys()].sort().join()).slice(0, MARK_LENGTH);
  }

  /** Returns the fingerprints of the earlier accepted findings and of the new ones. */
  marks(): string[] {
    return [...this.accepted, ...this.found.keys()];
  }

  throwFirst(): void {
    for (const { code, message } of this.found.values()) throw new EngineError(code, message);
  }
}
