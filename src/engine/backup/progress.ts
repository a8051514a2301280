/**
 * How a backup or a restore reports its progress, and learns that it must stop.
 */
/** Called with the bytes that were just done, and those of them that were read. Throws if the command was told to stop. */
export type Advance = (bytes: number, readBytes?: number) => void;
/** Begins a part of the work. */
export type Progress = (part: string, totalBytes?: number) => Advance;
