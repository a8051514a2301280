/**
 * The phases of store sync and their allowed transitions, for a requester, a provider's transfer
 * and a leader's hold (docs/design/store-sync.md). Any other transition fails an invariant. `help
 * states` prints these tables.
 */
export type RequesterPhase =
  "probing" | "requested" | "clearing" | "copying" | "replaying" | "verifying" | "joined";
export const requesterTransitions: Record<RequesterPhase, readonly RequesterPhase[]> = {
  probing: ["requested", "joined"],
  requested: ["clearing", "probing"],
  clearing: ["copying", "probing"],
  copying: ["replaying", "verifying", "probing"],
  replaying: ["verifying", "probing"],
  verifying: ["probing"],
  joined: ["probing"],
};

/** The requester's steps after which an operator can pause it, with their numbers in the design. */
export const PAUSE_STEPS = {
  probe: 2,
  clear: 4,
  ack: 11,
  "last-chunk": 12,
  consistent: 13,
} as const;
export type PauseStep = keyof typeof PAUSE_STEPS;

export type ProviderPhase = "holding" | "streaming" | "draining" | "closed";
export const providerTransitions: Record<ProviderPhase, readonly ProviderPhase[]> = {
  holding: ["streaming", "closed"],
  streaming: ["draining", "closed"],
  draining: ["closed"],
  closed: [],
};

export type HoldPhase = "active" | "grace" | "released" | "expired";
export const holdTransitions: Record<HoldPhase, readonly HoldPhase[]> = {
  active: ["grace", "released", "expired"],
  grace: ["released", "expired"],
  released: [],
  expired: [],
};
