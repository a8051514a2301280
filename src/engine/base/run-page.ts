/**
 * The data in the page of a simulated run, which the simulator writes and `page/run` draws.
 */

/** One line of what `show` prints, and the lines that belong under it. */
export type Detail = {
  readonly text: string;
  /** The `name=value` pairs that follow the text. */
  readonly fields?: readonly string[];
  readonly items?: readonly Detail[];
  /** Whether the items are alike, so that the first few can stand for all. */
  readonly isList?: true;
  /** The key of a row, by which a folded list still names it. */
  readonly key?: string;
};

export type PageEvent = {
  readonly number: number;
  readonly atMs: number;
  /** A `minor` event is a timer that takes no step of a design and changes no data. A `partial` one is a message that has lost a transaction. */
  readonly kind: "arrived" | "partial" | "missed" | "note" | "minor" | "command";
  /** The lanes of the sender and the receiver. Both are -1 for an event outside the nodes. */
  readonly from: number;
  readonly to: number;
  readonly label: string;
  /** The steps of designs that begin at this event, as in `sync step 7, 8`. */
  readonly steps: readonly string[];
  /** Where the designs stand, in sentences. */
  readonly design: readonly string[];
  readonly cause: number;
  readonly details: readonly Detail[];
};

export type RunPage = {
  readonly title: string;
  /** Which events the page has. */
  readonly summary: string;
  /** Which kinds of event it leaves out, as a sentence. */
  readonly leftOut: string;
  readonly lanes: readonly string[];
  readonly events: readonly PageEvent[];
};
