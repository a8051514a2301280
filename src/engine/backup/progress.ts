/**
 * How a backup or a restore reports its progress, and learns that it must stop.
 */
/** Reports bytes that were processed, and how many of them were read. Throws if the command was interrupted. */
export type ReportBytes = (bytes: number, readBytes?: number) => void;
/** Begins a phase of the work, and returns the callback for its progress. */
export type BackupProgress = (part: string, totalBytes?: number) => ReportBytes;
