/**
 * Ctrl-R: searches the history backwards while the user types, as a shell does.
 */
import { isControl, type Keystroke } from "./keyboard.ts";

export class HistorySearch {
  private readonly newestFirst: readonly string[];
  private readonly typedBefore: string;
  private query = "";
  /** The index of the line that is shown, or -1 before the first match. */
  private at = -1;
  private hasFailed = false;

  constructor(newestFirst: readonly string[], typedBefore: string) {
    this.newestFirst = newestFirst;
    this.typedBefore = typedBefore;
  }

  get prompt(): string {
    return `(${this.hasFailed ? "failed " : ""}reverse-i-search)'${this.query}': `;
  }

  get line(): string {
    return this.newestFirst[this.at] ?? this.typedBefore;
  }

  /** Handles a key, and returns false if it ends the search. Ctrl-G also restores what was typed before. */
  take(stroke: Keystroke): boolean {
    const { text = "", key } = stroke;
    if (isControl(stroke, "r")) this.find(this.query, this.at + 1);
    else if (key.name === "backspace") this.find(this.query.replace(/.$/u, ""), 0);
    else if (/^\P{Cc}+$/u.test(text)) this.find(this.query + text, this.at);
    else {
      if (isControl(stroke, "g")) this.at = -1;
      return false;
    }
    return true;
  }

  private find(query: string, from: number): void {
    const found = this.newestFirst.findIndex((line, at) => at >= from && line.includes(query));
    this.query = query;
    this.hasFailed = found < 0;
    if (found >= 0) this.at = found;
  }
}
