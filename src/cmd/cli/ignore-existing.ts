/**
 * `--ignore-existing`, which every command that creates a named thing takes, so that a script can run twice.
 */
import { EngineError, errorTable } from "../../engine/base/errors.ts";
import type { AnyContext, CommandSpec } from "./spec.ts";

export const ignoreExistingOption = {
  name: "ignore-existing",
  type: "flag",
  description: "succeed if it exists, and leave it as it is",
} as const;

const NO_SECRET =
  "its secret is not shown again, so a script saves it with >>, since > empties the file";

/** Returns the name of the thing that a line would create, if that exists. */
export type FindExisting = (ctx: AnyContext) => Promise<string | null>;

const isConflict = (error: unknown): boolean =>
  error instanceof EngineError && error.row.exit === errorTable.S3_CONFLICT.exit;

/** Adds the option to a command. A conflict may have other causes, so `findExisting` has the last word. */
export const ignoringExisting = (spec: CommandSpec, findExisting: FindExisting): CommandSpec => ({
  ...spec,
  options: [...spec.options, ignoreExistingOption],
  async run(ctx) {
    try {
      await spec.run(ctx);
    } catch (error) {
      const mayExist = ctx.options["ignore-existing"] === true && isConflict(error);
      const name = mayExist ? await findExisting(ctx) : null;
      if (name === null) throw error;
      const text = `${name} exists, and stays as it is`;
      // A script takes the output of such a command for the secret.
      if (spec.printsSecret && !ctx.json) ctx.logLine(`${text}; ${NO_SECRET}`);
      else await ctx.answer({ name, created: false }, text);
    }
  },
});
