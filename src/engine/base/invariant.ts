/**
 * Assertions about the program's own state. They stay enabled in the shipped binary. A failed one
 * stops the node and is never caught and retried. Bad input from a peer, a disk or a user is an
 * EngineError, never a failed invariant.
 */
export class BrokenInvariant extends Error {
  override readonly name = "BrokenInvariant";
}

export function invariant(holds: boolean, what: string): asserts holds {
  if (!holds) throw new BrokenInvariant(`broken invariant: ${what}`);
}

/** Throws for an unhandled case of a switch, and makes the compiler check that there is none. */
export function unreachable(value: never): never {
  throw new BrokenInvariant(`broken invariant: unexpected ${JSON.stringify(value)}`);
}
