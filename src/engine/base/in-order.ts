/**
 * Overlaps the work on a stream of items, with a bound on how many are under way.
 */

/** Keeps the order. At most `width` results are held or being made. Whenever it ends, no work is left running. */
export async function* inOrder<Item, Result>(
  items: Iterable<Item> | AsyncIterable<Item>,
  width: number,
  work: (item: Item) => Promise<Result>,
): AsyncGenerator<Result> {
  const running: Promise<Result>[] = [];
  try {
    for await (const item of items) {
      const result = work(item);
      result.catch(() => {}); // it is thrown in its turn
      if (running.push(result) >= width) yield await (running.shift() as Promise<Result>);
    }
    while (running.length > 0) yield await (running.shift() as Promise<Result>);
  } finally {
    await Promise.allSettled(running);
  }
}

/** For work whose order does not matter. After a failure it waits for the work in flight and starts no more. */
export async function inLanes<Item>(
  items: Iterable<Item> | AsyncIterable<Item>,
  width: number,
  work: (item: Item) => Promise<unknown>,
): Promise<void> {
  const shared = (async function* () {
    yield* items;
  })();
  const lane = async (): Promise<void> => {
    for await (const item of shared) await work(item); // leaving the loop ends the generator for all
  };
  for (const result of await Promise.allSettled(Array.from({ length: width }, lane)))
    if (result.status === "rejected") throw result.reason;
}
