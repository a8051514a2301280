/**
 * Overlaps the work on a stream of items, with a bound on how many are under way.
 */

/**
 * Maps items concurrently and yields the results in input order. At most `width` results are buffered
 * or in flight. No work is left running when it ends.
 */
export async function* mapInOrder<Item, Result>(
  items: Iterable<Item> | AsyncIterable<Item>,
  width: number,
  work: (item: Item) => Promise<Result>,
): AsyncGenerator<Result> {
  const running: Promise<Result>[] = [];
  try {
    for await (const item of items) {
      const result = work(item);
      result.catch(() => {}); // the error is thrown when this result is awaited
      if (running.push(result) >= width) yield await (running.shift() as Promise<Result>);
    }
    while (running.length > 0) yield await (running.shift() as Promise<Result>);
  } finally {
    await Promise.allSettled(running);
  }
}

/** Runs `work` on `width` items at a time. After a failure it awaits the work in flight and starts no more. */
export async function forEachConcurrent<Item>(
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
