/** Marks the test files that `npm test` runs at a low priority, in the time that the others spend waiting. */
import { setDefaultTimeout } from "bun:test";

/** Such a file may get no processor for as long as the others run, which in the campaign tier can be over an hour. */
export const HANG_MS = 120 * 60_000;

/**
 * Call it once, at the top, on a line of its own. Nothing in the file may depend on the real clock:
 * no server, no `eventually`, no timeout for one test.
 */
export const onlyComputes = (): void => setDefaultTimeout(HANG_MS);
