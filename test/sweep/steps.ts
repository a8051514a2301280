/** What a suite of the sweep looks like: shell lines that run in order, on Cairn and on a peer. */

export type Step = {
  /** A step without a title only prepares the next ones. */
  readonly title: string | null;
  readonly ours: string;
  /** Null if no peer does this job. */
  readonly theirs: string | null;
  /** False if both sides use the same client, whose cost would hide that of the servers. */
  readonly countsClient: boolean;
};

export type Peer = "etcd" | "minio" | "nbdkit" | "restic";

export type Suite = {
  readonly name: string;
  readonly peer: Peer | null;
  /** The usual size, which the lines know as `$N`. */
  readonly size: number;
  readonly unit: string;
  readonly steps: readonly Step[];
};

export const prepare = (ours: string, theirs: string | null = ours): Step => ({
  title: null,
  ours,
  theirs,
  countsClient: false,
});

/** One client against each server. */
export const api = (title: string, ours: string, theirs: string | null = ours): Step => ({
  title,
  ours,
  theirs,
  countsClient: false,
});

/** Cairn's command against Cairn, and the peer's own tool against the peer. */
export const command = (title: string, ours: string, theirs: string | null = null): Step => ({
  title,
  ours,
  theirs,
  countsClient: true,
});
