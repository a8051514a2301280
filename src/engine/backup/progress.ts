/**
 * How a backup or a restore reports its progress, and learns that it must stop.
 */
/** Reports bytes that were processed, and how many of them were read. Throws if the command was interrupted. */
export type Advance = (bytes: number, readBytes?: number) => void;
/** Begins a phase of the work, and returns the callback for its progress. */
export type Progress = (part: string, totalBytes?: number) => Advance;
