/** All that the steps and the checks of one life share. */
import { AccessTable, type Credential, type Seen } from "./access-table.ts";
import type { Dice } from "./dice.ts";
import { emptyNotes, type Notes } from "./notes.ts";
import type { Key } from "./requests.ts";
import type { Ran, Shell } from "./shell.ts";
import { Site, type Style } from "./site.ts";

/** A command waits this long for a cluster on a busy machine. */
const TIMEOUT = "--timeout 40s";

export type PromiseName = "reads back" | "access" | "health is true" | "heals";

export type Failure = {
  readonly promise: PromiseName;
  /** The step after which it was seen, and its place among the steps that ran. */
  readonly step: string;
  readonly at: number;
  /** What went wrong, without any name, so that failures of one kind have the same. */
  readonly kind: string;
  readonly detail: string;
  /** The words by which lines name what it is about, such as a user and an object. */
  readonly names: readonly string[];
  /** How many lines of the script lead to it. */
  readonly lineCount: number;
};

export type Step = {
  readonly name: string;
  /** The commands that it tries. */
  readonly commands: readonly string[];
  /** How often it is drawn, against the other steps of its topic. The default is 1. */
  readonly weight?: number;
  /** It makes something that later steps need without naming it, such as a backup. */
  readonly prepares?: true;
  run(life: Life, dice: Dice): Promise<void>;
};

export type Backup = {
  readonly number: number;
  readonly notes: Notes;
  readonly seen: Seen;
  readonly hasWest: boolean;
  /** Whether it records that the cluster was sealed. */
  readonly isSealed: boolean;
};

export class Life {
  readonly shell: Shell;
  readonly east: Site;
  /** The second site, once the bucket `docs` is copied both ways. */
  west: Site | null = null;
  notes = emptyNotes();
  readonly access = new AccessTable(() => this.notes.ended);
  backups: Backup[] = [];
  readonly failures: Failure[] = [];
  step = { name: "found", at: 0 };
  /** The promise that missing data breaks: the third, while a loss that was called survivable lasts. */
  promiseOfData: PromiseName = "reads back";
  /** The step's closings take effect in the background. */
  closesLater = false;
  private readonly states = new Map<() => unknown, unknown>();

  constructor(shell: Shell, style: Style) {
    this.shell = shell;
    this.east = new Site(shell, "east", style);
  }

  /** Runs `cairn WORDS`. `rest` is a redirection. */
  cairn(words: string, rest = ""): Promise<Ran> {
    return this.shell.run(`cairn ${words} ${TIMEOUT} ${rest}`.trim());
  }

  async succeeds(words: string): Promise<boolean> {
    return (await this.cairn(words)).status === 0;
  }

  /** Whether the binary has this command, which an earlier release may lack. */
  async has(command: string): Promise<boolean> {
    return (await this.shell.ask(`cairn help ${command}`)).status === 0;
  }

  /** What the steps of one topic remember among themselves. */
  state<T>(initial: () => T): T {
    if (!this.states.has(initial)) this.states.set(initial, initial());
    return this.states.get(initial) as T;
  }

  /** Adds a credential to those that every later check tries, and returns its name. */
  addCredential(principal: string, secret: Key | string, word?: string): string {
    const text = typeof secret === "string" ? secret : `${secret.accessKey}:${secret.secretKey}`;
    const earlier = this.credentialsOf(principal);
    const name =
      earlier.length === 0 ? principal : `${principal} with secret ${earlier.length + 1}`;
    this.access.credentials.push({ name, principal, secret, word: word ?? text });
    return name;
  }

  credentialsOf(principal: string): Credential[] {
    return this.access.credentials.filter((each) => each.principal === principal);
  }

  /** A line has ended every secret that the principal has had so far. */
  endSecrets(principal: string): void {
    for (const { name } of this.credentialsOf(principal)) {
      this.notes.ended.add(name);
      this.access.close({ credential: name });
    }
  }

  /** Records a broken promise, with a line that shows it. The life goes on from what it has seen. */
  fail(
    promise: PromiseName,
    kind: string,
    detail: string,
    line?: string,
    names: readonly string[] = [],
  ): void {
    const { name: step, at } = this.step;
    if (this.failures.some((each) => each.at === at && each.kind === kind)) return;
    this.shell.note(`# BROKEN (${promise}): ${detail}`);
    if (line !== undefined) this.shell.note(line);
    this.failures.push({
      promise,
      step,
      at,
      kind,
      detail,
      names,
      lineCount: this.shell.script.length,
    });
  }
}
