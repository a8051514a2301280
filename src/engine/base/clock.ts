/**
 * Which of the system's clocks is behind every `monotonicMs`, in both drivers. Neither clock ever goes
 * back. While a machine is suspended, CLOCK_MONOTONIC and all timers stand still, and CLOCK_BOOTTIME
 * goes on.
 */

export type SystemClock = "CLOCK_MONOTONIC" | "CLOCK_BOOTTIME";

/** A lease ends for the other nodes while its holder is suspended, so the holder must count that time too. */
export const leaseClock = (): SystemClock => "CLOCK_BOOTTIME";
