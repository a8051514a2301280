/**
 * The least number of which any two sets have one in common. By itself, so that a command which only tells of majorities
 * counts as those that decide do, and loads nothing of theirs.
 */
export const majorityAmong = (count: number): number => Math.floor(count / 2) + 1;
