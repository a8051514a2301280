/**
 * Finds variables that are one letter away from those of `node run`. Any other is left alone, since
 * Kubernetes and Cairn's clients set variables with the same prefix.
 */

import { isOneEditAway } from "../../engine/base/nearest.ts";
import { envVariableOf } from "../../engine/base/option-variable.ts";
import type { OptionSpec } from "../cli/spec.ts";

/** Returns a warning for each such variable. */
export function mistypedVariables(
  variables: NodeJS.ProcessEnv,
  options: readonly OptionSpec[],
): string[] {
  const known = options
    .filter(({ hasVariable }) => hasVariable === true)
    .map(envVariableOf)
    .flatMap((name) => [name, name.replace(/_FILE$/, "")]);
  return Object.keys(variables).flatMap((name) => {
    const meant = known.includes(name)
      ? undefined
      : known.find((each) => isOneEditAway(name, each));
    return meant === undefined ? [] : `${name} has no effect; did you mean ${meant}?`;
  });
}
