/**
 * What a full backup finds when it compares the repository with the cluster (docs/backup.md).
 */
import { pluralized } from "../base/text.ts";

const NAMED_MAX = 10;

export class FullBackupCheck {
  /** The number of pieces that differ between the repository and the cluster. */
  wrongCount = 0;
  private readonly names = new Set<string>();

  /** Records a piece that differs. `name` identifies the data that it belongs to. */
  foundWrong(name: string): void {
    this.wrongCount++;
    if (this.names.size < NAMED_MAX) this.names.add(name);
  }

  /** A warning about the differences, or null if there were none. */
  warning(): string | null {
    if (this.wrongCount === 0) return null;
    const more = this.names.size === NAMED_MAX ? ", …" : "";
    return `warning: the repository had other bytes than the cluster for ${pluralized(this.wrongCount, "piece")} (${[...this.names].join(", ")}${more}). This backup has the cluster's bytes, but an earlier one may restore wrong ones`;
  }
}
