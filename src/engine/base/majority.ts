/**
 * The size of a majority: the smallest count at which any two subsets overlap. It has its own file
 * so that commands can count as Paxos does without loading Paxos.
 */
export const majorityAmong = (count: number): number => Math.floor(count / 2) + 1;
