/**
 * What a full backup finds when it compares the repository with the cluster (docs/backup.md).
 */
import { counted } from "../base/text.ts";

const NAMED_MAX = 10;

export class Recheck {
  /** The pieces for which the repository had other bytes than the cluster. */
  wrongCount = 0;
  private readonly names = new Set<string>();

  /** `name` says which data the piece is of. */
  foundWrong(name: string): void {
    this.wrongCount++;
    if (this.names.size < NAMED_MAX) this.names.add(name);
  }

  /** Null if all agreed. */
  warning(): string | null {
    if (this.wrongCount === 0) return null;
    const more = this.names.size === NAMED_MAX ? ", …" : "";
    return `warning: the repository had other bytes than the cluster for ${counted(this.wrongCount, "piece")} (${[...this.names].join(", ")}${more}). This backup has the cluster's bytes, but an earlier one may restore wrong ones`;
  }
}
