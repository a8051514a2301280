/** Calls `work` with each number below `count`, some at a time. */
export async function times<T>(
  count: number,
  work: (at: number) => Promise<T>,
  width = 32,
): Promise<T[]> {
  const results: T[] = [];
  let next = 0;
  const client = async (): Promise<void> => {
    for (let at = next++; at < count; at = next++) results[at] = await work(at);
  };
  await Promise.all(Array.from({ length: width }, client));
  return results;
}
