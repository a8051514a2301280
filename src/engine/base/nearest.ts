/**
 * Finds the known word nearest to a typo, for "did you mean". A unique prefix match wins, however
 * short. Otherwise the smallest Damerau-Levenshtein distance (optimal string alignment) wins: a
 * swapped pair of letters counts once, and a distance above a third of the word is no match.
 */
const WORD_LENGTH_MAX = 64; // names are shorter; a pasted page is not worth comparing

export function nearestWord(word: string, known: readonly string[]): string | null {
  if (word.length > WORD_LENGTH_MAX) return null;
  const begun = [...new Set(known)].filter((each) => each.startsWith(word));
  if (begun.length === 1) return begun[0] ?? null;
  let best: string | null = null;
  let bestDistance = Math.max(1, Math.floor(word.length / 3)) + 1;
  for (const each of known) {
    const found = distance(word, each);
    if (found < bestDistance) [best, bestDistance] = [each, found];
  }
  return best;
}

/** Whether one letter is added, missing or wrong, or one pair is swapped. */
export const isOneEditAway = (word: string, known: string): boolean => distance(word, known) === 1;

function distance(a: string, b: string): number {
  let beforeLast: number[] = [];
  let last = Array.from({ length: b.length + 1 }, (_, column) => column);
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    for (let j = 1; j <= b.length; j++) {
      const same = a[i - 1] === b[j - 1];
      let best = Math.min(
        (last[j] ?? 0) + 1,
        (row[j - 1] ?? 0) + 1,
        (last[j - 1] ?? 0) + (same ? 0 : 1),
      );
      if (i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1])
        best = Math.min(best, (beforeLast[j - 2] ?? 0) + 1);
      row.push(best);
    }
    [beforeLast, last] = [last, row];
  }
  return last[b.length] ?? 0;
}
