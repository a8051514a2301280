/**
 * The runtime's settings for tests, and for the commands and nodes that they start. Most of these
 * processes live for seconds, and its defaults suit one that lives for days. The drills and the
 * campaign tier run their nodes without them, as users do.
 */

const COMMON_SETTINGS: Readonly<Record<string, string>> = {
  // The compiler's top tier and its inlining cost more than they gain in so short a run.
  BUN_JSC_useFTLJIT: "0",
  BUN_JSC_maximumInliningDepth: "1",
  // The collector's helper threads find no free core.
  BUN_JSC_numberOfGCMarkers: "1",
  BUN_JSC_useWarmUpMarkedBlocks: "0",
};

/** These are for the files that only compute. They allocate gigabytes, and no pause harms them. */
export const COMPUTING_SETTINGS: Readonly<Record<string, string>> = {
  ...COMMON_SETTINGS,
  BUN_JSC_useConcurrentGC: "0",
  // Freed memory is kept, in huge pages, which saves most page faults. The delay is in ms.
  BUN_JSC_decommitUnusedMarkedBlockPages: "0",
  MIMALLOC_ALLOW_THP: "1",
  MIMALLOC_PURGE_DELAY: "10000",
  MIMALLOC_PURGE_HOLES: "0",
};

/** These are for all other files. */
export const SHORT_RUN_SETTINGS: Readonly<Record<string, string>> = {
  ...COMMON_SETTINGS,
  // A function is compiled after ten times as many calls.
  BUN_JSC_startupJITDeferralScale: "10",
  // Each thread otherwise collects once a second, however little it has allocated. This is in ms.
  BUN_GC_TIMER_INTERVAL: "10000",
};

/** The settings of this process, for a test that gives a child an environment of its own. */
export const inheritedSettings = (): Record<string, string | undefined> =>
  Object.fromEntries(Object.entries(process.env).filter(([name]) => name in SHORT_RUN_SETTINGS));
