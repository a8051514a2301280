/**
 * How the leader refuses an S3 command.
 */

/** Ends a command without any change. `code` is an S3 error code, or `SessionOver`. */
export class LeaderRefusal {
  readonly code: string;
  constructor(code: string) {
    this.code = code;
  }
}
