/**
 * What help, completion and the table of commands know of a verb.
 */

export const SERVICES = ["kv", "log", "volume", "s3"] as const;
export type Service = (typeof SERVICES)[number];

/** A verb as help and completion see it. */
export type VerbInfo = {
  /** One word, or two: `merge queue`. A command may have three. */
  readonly name: string;
  /**
   * Each form without the verb's name: `[50ms] [until=COND]`. The allowed keys are parsed from
   * these.
   */
  readonly forms: readonly string[];
  readonly example: string;
  readonly summary: string;
  /** It changes nothing, and lets no time pass: `undo` does not count it. */
  readonly isReading?: true;
  /** Its group in `help`. By default, that of its area. */
  readonly service?: Service | undefined;
  /** It is a command (`commands.ts`), and this verb does its work. */
  readonly standsFor?: string;
};
