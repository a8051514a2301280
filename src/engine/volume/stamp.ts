/**
 * Stamps. A stamp `epoch.seq` is the id of a transaction. Every block keeps the stamp of the
 * transaction that last wrote it, and a mirror's prefix is a stamp too.
 */
export type Stamp = { readonly epoch: number; readonly seq: number };

/** The lowest transaction ID, which a block has until it is first written. */
export const NO_STAMP: Stamp = { epoch: 0, seq: 0 };
export const LAST_STAMP: Stamp = { epoch: 0xffff_ffff, seq: 0 };

export const compareStamps = (a: Stamp, b: Stamp): number => a.epoch - b.epoch || a.seq - b.seq;
export const laterStamp = (a: Stamp, b: Stamp): Stamp => (compareStamps(a, b) >= 0 ? a : b);
export const earlierStamp = (a: Stamp, b: Stamp): Stamp => (compareStamps(a, b) <= 0 ? a : b);
export const stampText = ({ epoch, seq }: Stamp): string => `${epoch}.${seq}`;
