/**
 * What help, completion and the table of commands know of a verb.
 */

export const SERVICES = ["kv", "log", "volume", "s3"] as const;
export type VerbService = (typeof SERVICES)[number];

/** A verb as help and completion see it. */
export type VerbInfo = {
  /** The verb's name: one word, or two as in `merge queue`. A command may have three. */
  readonly name: string;
  /** The verb's usage lines, without its name: `[50ms] [until=COND]`. The allowed keys are parsed from these. */
  readonly usages: readonly string[];
  readonly example: string;
  readonly summary: string;
  /** The verb changes nothing and lets no time pass, so `undo` does not count it. */
  readonly isReading?: true;
  /** The verb explains the present state, so the faults that have changed its answer are named first. */
  readonly isExplaining?: true;
  /** The verb's group in `help`. It defaults to that of its area. */
  readonly service?: VerbService | undefined;
  /** For a command (`commands.ts`), the name of the verb that implements it. */
  readonly standsFor?: string;
};
