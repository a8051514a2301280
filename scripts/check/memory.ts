/** What the short check remembers: for each job the inputs with which it passed, and the last commit that it checked. */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Counts } from "../tests/run-file.ts";

/** `npm ci` empties this, so no pass outlives the packages that it ran with. */
const FOLDER = "node_modules/.cache/cairn-check";
/** A few keys for each job, so that going back to another branch costs nothing. */
const KEYS_MAX = 8;
const COMMIT = "commit";

export class CheckMemory {
  private readonly folder: string;

  constructor(root: string) {
    this.folder = join(root, FOLDER);
  }

  hasPassed(job: string, key: string): boolean {
    return this.read(job).includes(key);
  }

  /** Only a run in which everything passed is kept. A failure also erases the job's earlier passes. */
  record(job: string, key: string, { failed, skipped }: Counts): void {
    if (failed > 0) this.write(job, []);
    else if (skipped === 0) this.write(job, [key, ...this.read(job)].slice(0, KEYS_MAX));
  }

  get checkedCommit(): string | undefined {
    return this.read(COMMIT)[0];
  }

  recordCommit(commit: string): void {
    this.write(COMMIT, [commit]);
  }

  private read(name: string): string[] {
    const path = join(this.folder, name);
    return existsSync(path) ? (readFileSync(path, "utf8").match(/\w+/g) ?? []) : [];
  }

  private write(name: string, words: readonly string[]): void {
    const path = join(this.folder, name);
    mkdirSync(dirname(path), { recursive: true });
    // A tree that was copied with hard links must not share its memory.
    rmSync(path, { force: true });
    writeFileSync(path, words.join("\n"));
  }
}
