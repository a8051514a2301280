/**
 * How the leader refuses an S3 command.
 */

/** Thrown to end a command without any change. `code` is S3's, or an internal one such as `SessionOver`. */
export class LeaderRefusal {
  readonly code: string;
  constructor(code: string) {
    this.code = code;
  }
}
