/**
 * What a mark says. A mark that becomes an event of a volume has fields, from which both the event and
 * the trace's line are made.
 */

export type VolumeMark = {
  readonly volume: string;
  readonly detail: string;
  /** The mirrors that a takeover has left stale. */
  readonly stale?: readonly string[];
};

export type MarkText = string | VolumeMark;

export const markLine = (text: MarkText): string =>
  typeof text === "string" ? text : `${text.volume}: ${text.detail}`;
