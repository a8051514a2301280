/** When `volume attach` gives up its device. The experiment `volume-units` shows it under systemd. */
import { expect, test } from "bun:test";
import { type DeviceHealth, Watchdog } from "../../src/engine/client/attach/watchdog.ts";

const HOUR = 3_600;
const NEVER = Number.POSITIVE_INFINITY;

/** Returns the second in which it gives up. */
async function endOf(
  shutdownAt: number,
  stateAt: (second: number) => Partial<DeviceHealth>,
  unmount = async (): Promise<void> => {},
): Promise<number> {
  let second = 0;
  const watchdog = new Watchdog({ isShuttingDown: async () => second > shutdownAt, unmount });
  try {
    for (; second < HOUR; second++)
      await watchdog.check({
        failure: null,
        oldestId: undefined,
        awaitsUnmount: false,
        ...stateAt(second),
      });
    return NEVER;
  } catch (error) {
    expect(error).toMatchObject({ code: "VOLUME_WRITES_LOST" });
    return second;
  }
}

test("a dead device ends the process at once", async () => {
  expect(await endOf(NEVER, (second) => ({ failure: second < 7 ? null : "deleted" }))).toBe(7);
});

test("only a shutdown limits the wait for the cluster or the unmount", async () => {
  expect(await endOf(NEVER, () => ({ oldestId: 1, awaitsUnmount: true }))).toBe(NEVER);
  expect(await endOf(0, () => ({ oldestId: 1 }))).toBe(90);
  expect(await endOf(500, () => ({ oldestId: 1 }))).toBe(501);
  expect(await endOf(500, () => ({ awaitsUnmount: true }))).toBe(620);
});

test("a long shutdown keeps a volume that is idle or slow", async () => {
  expect(await endOf(0, () => ({}))).toBe(NEVER);
  for (let gap = 1; gap <= 90; gap++)
    expect(await endOf(0, (second) => ({ oldestId: Math.floor(second / gap) }))).toBe(NEVER);
});

test("a failed unmount is repeated, and one that hangs is not waited for", async () => {
  let count = 0;
  const unmount = async (): Promise<void> => {
    if (++count === 3) await new Promise(() => {});
  };
  expect([await endOf(0, () => ({ awaitsUnmount: true }), unmount), count]).toEqual([120, 3]);
});
