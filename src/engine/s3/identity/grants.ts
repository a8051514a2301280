/**
 * Refuses a new grant that would open nothing, which is a slip of whoever typed it.
 */
import { EngineError } from "../../base/errors.ts";
import { type Grant, parseGrant } from "../policy/keys.ts";
import { oddityOf } from "../policy/place.ts";

function faultOf({ prefix, rights }: Grant): string | null {
  if (prefix === null) return null;
  return (
    oddityOf(prefix) ?? (/^a+$/.test(rights) ? "the right a works only for a whole bucket" : null)
  );
}

/** Throws USAGE unless each grant is valid, and can match something or is among those that the key `has`. */
export function checkGrants(grants: readonly string[], has: readonly string[] = []): void {
  for (const text of grants) {
    const fault = faultOf(parseGrant(text));
    if (fault !== null && !has.includes(text))
      throw new EngineError(
        "USAGE",
        `the grant ${JSON.stringify(text)} would open nothing: ${fault}`,
      );
  }
}
