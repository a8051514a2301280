/** The end of a turn: a piece of long work lets what the kernel is about to end go first, and is not kept back for good by anybody. */
import { expect, spyOn, test } from "bun:test";
import { asPiece, atTurnsEnd, pollInTurns, waitInTurns } from "../../src/engine/node/os/turn.ts";

/** What was done, in order, beside a wait that ends at its n-th call; each call takes so long and then does `meanwhile`. */
async function played(
  callsMax: number,
  callMs: number,
  meanwhile: (wait: () => boolean) => void = () => {},
): Promise<string> {
  const done: string[] = [];
  let [nowMs, calls] = [0, 0];
  using _clock = spyOn(performance, "now").mockImplementation(() => nowMs);
  const waited = Promise.withResolvers<void>();
  const wait = (): boolean => {
    done.push("wait");
    nowMs += callMs;
    if (++calls < callsMax) meanwhile(wait);
    else waited.resolve();
    return calls < callsMax;
  };
  waitInTurns(wait);
  atTurnsEnd(() => done.push("work"));
  for (const name of ["first", "second"])
    await new Promise<void>((resolve) => asPiece(() => resolve(void done.push(name))));
  await waited.promise;
  return done.join(" ");
}

test("a piece stands back for a wait that ends soon, other work does not", async () => {
  expect(await played(3, 0.25)).toBe("work wait wait wait first second");
});

test("pieces go on beside a wait that does not end soon, and stand back for it once", async () => {
  expect(await played(5, 0.5)).toBe("work wait wait first wait second wait wait");
});

test("pieces go on where one wait follows the other", async () => {
  expect(await played(7, 0.5, waitInTurns)).toBe(
    "work wait wait first wait wait wait second wait wait",
  );
});

test("polling keeps back neither work nor a piece, and a wait sleeps only once it is over", async () => {
  using _clock = spyOn(performance, "now").mockImplementation(() => 0);
  const done: string[] = [];
  const ended = Promise.withResolvers<void>();
  let polls = 0;
  pollInTurns(() => done.push("poll") > 0 && ++polls < 2);
  await new Promise<void>((resolve) => asPiece(() => resolve(void done.push("piece"))));
  waitInTurns((forMs) => {
    done.push(`wait ${forMs}`);
    if (forMs > 0) ended.resolve();
    return forMs === 0;
  });
  atTurnsEnd(() => done.push("work"));
  await ended.promise;
  expect(done).toEqual(["piece", "work", "wait 0", "poll", "wait 0", "poll", "wait 1"]);
});
