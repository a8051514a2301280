/**
 * Finds out whether a client is still there. NBD has no request from the server, and a client's
 * close arrives behind everything that it has sent, so the socket is read ahead until it is quiet.
 */
import type { VolumeHost } from "../host.ts";
import type { NbdInput } from "./input.ts";

/** The read-ahead limit. It exceeds Linux's default socket buffers, so only a live client sends this much. */
export const READ_AHEAD_BYTES = 12 * 1_024 * 1_024;
const STEP_MS = 4;
/** The socket must be quiet for this many steps, because a timer may fire before the sockets are polled. */
const QUIET_STEPS = 3;
/** A client that keeps sending for this many steps is alive. */
const STEPS_MAX = 50;

/** Calls back once the socket has been drained far enough to reveal a close. The caller must keep reading it. */
export function confirmClient(
  host: Pick<VolumeHost, "timer">,
  input: NbdInput,
  done: () => void,
): void {
  let [arrivedBytes, quietSteps, steps] = [input.arrivedBytes, 0, 0];
  const step = (): void => {
    quietSteps = input.arrivedBytes === arrivedBytes ? quietSteps + 1 : 0;
    ({ arrivedBytes } = input);
    if (quietSteps >= QUIET_STEPS || ++steps >= STEPS_MAX) done();
    else host.timer(STEP_MS, "confirm", step);
  };
  host.timer(STEP_MS, "confirm", step);
}
