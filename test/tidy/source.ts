/**
 * What a tidy rule reads, and what it reports.
 */
export type Source = { readonly path: string; readonly text: string };
export type Finding = {
  readonly path: string;
  readonly line: number;
  readonly what: string;
  readonly remedy: string;
};
