/**
 * How far a restore has come, in a file, so that the same command can go on from there
 * (docs/design/backup.md). An entry is written only once the work that it stands for is durable.
 */
import { rm } from "node:fs/promises";
import { dirname } from "node:path";
import { readText } from "../node/os/read-whole.ts";
import { replaceFile } from "../node/os/replace-file.ts";
import { syncFolder } from "../store/os/file-system.ts";

const JOURNAL_LIMIT = { of: "a restore's journal", bytesMax: 16 * 1_024 * 1_024 };

/** What one part of a restore has done, and how it records more. */
export type Step<Position> = {
  /** Undefined if the part has not begun. */
  readonly position: Position | undefined;
  save(position: Position): Promise<void>;
};

export class RestoreJournal<Entries extends object> {
  private readonly path: string;
  private readonly purpose: string;
  private entries: Partial<Entries>;

  private constructor(path: string, purpose: string, entries: Partial<Entries>) {
    this.path = path;
    this.purpose = purpose;
    this.entries = entries;
  }

  /** `what` says what is restored, and where to. The journal of anything else counts as empty, and so does a damaged one. */
  static async open<Entries extends object>(
    path: string,
    what: object,
  ): Promise<RestoreJournal<Entries>> {
    const purpose = Bun.SHA256.hash(JSON.stringify(what), "hex");
    const [sum, json = ""] = (await readText(path, JOURNAL_LIMIT).catch(() => "")).split("\n");
    return new RestoreJournal(path, purpose, sum === sumOf(purpose, json) ? JSON.parse(json) : {});
  }

  get isEmpty(): boolean {
    return Object.keys(this.entries).length === 0;
  }

  step<Name extends keyof Entries>(name: Name): Step<Entries[Name]> {
    return {
      position: this.entries[name],
      save: async (position) => {
        this.entries = { ...this.entries, [name]: position };
        const json = JSON.stringify(this.entries);
        await replaceFile(this.path, `${sumOf(this.purpose, json)}\n${json}\n`, 0o600);
      },
    };
  }

  /** Until the next entry is saved, an interrupted restore begins again. */
  async withdraw(): Promise<void> {
    await rm(this.path, { force: true });
    await syncFolder(dirname(this.path));
  }
}

const sumOf = (purpose: string, json: string): string =>
  Bun.SHA256.hash(`${purpose}\n${json}`, "hex");
