/**
 * How long the demo waits for any one thing. It runs on whatever machine is at hand, also a very
 * busy one, and Ctrl-C ends it at any time.
 */
export const PATIENCE_MS = 300_000;
