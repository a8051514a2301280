/**
 * What lets a script that creates things run twice: `--ignore-existing`, and `--output` for a secret
 * that is shown only once.
 */
import { statSync } from "node:fs";
import { EngineError, errorTable } from "../../engine/base/errors.ts";
import { shellQuote } from "../../engine/base/text.ts";
import { checkPrivateFile, writePrivateFile } from "../../engine/os/write-file.ts";
import { type CommandWords, Refusal } from "./refusal.ts";
import { type AnyContext, type CommandSpec, contextWith } from "./spec.ts";

export const ignoreExistingOption = {
  name: "ignore-existing",
  type: "flag",
  description: "succeed if it exists, and leave it as it is",
} as const;

const outputOption = {
  name: "output",
  short: "o",
  type: "string",
  value: "FILE",
  description: "write the secret to this private file; --ignore-existing needs it",
} as const;

/** Returns the name of the thing that a line would create, if that exists. */
export type FindExisting = (ctx: AnyContext) => Promise<string | null>;

/** What differs between the commands that create a credential. */
type Credential = {
  readonly findExisting: FindExisting;
  /** Whether this line makes a secret, and does not take over one that the user has. */
  makesSecret(ctx: AnyContext): boolean;
  /** The words that would give it a name, or none if this line does. */
  missingName(ctx: AnyContext): CommandWords;
  /** The step that replaces a lost secret, and saves the new one in the file. Both words are quoted for a shell. */
  renewal(name: string, file: string): string;
};

const isConflict = (error: unknown): error is EngineError =>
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
      await ctx.answer({ name, created: false }, `${name} exists, and stays as it is`);
    }
  },
});

/** Adds both options to a command whose answer has a secret, and names it in `accessKey` or `name`. */
export function credentialCreator(spec: CommandSpec, credential: Credential): CommandSpec {
  const saving: CommandSpec = {
    ...spec,
    options: [...spec.options, outputOption],
    async run(ctx) {
      const file = checkedOutput(ctx, credential);
      if (file === undefined) return spec.run(ctx);
      await checkPrivateFile(file);
      await spec.run(contextWith(ctx, { answer: answerInto(file, ctx, credential) }));
    },
  };
  return ignoringExisting(saving, async (ctx) => {
    const [name, file] = [await credential.findExisting(ctx), ctx.options["output"]];
    if (name === null || typeof file !== "string") return name;
    if ((statSync(file, { throwIfNoEntry: false })?.size ?? 0) > 0) return name;
    throw new EngineError("NOT_FOUND", `${name} exists, but ${file} does not have its secret`, {
      hint: `a secret is not shown again, so copy the file from where it was first written, or ${credential.renewal(shellQuote(name), shellQuote(file))}`,
    });
  });
}

/**
 * Returns the line's file, if any. A line that may run twice needs a name, or each run would make
 * another credential. It also needs the file, since a shell's `>` would empty that on the second run.
 */
function checkedOutput(ctx: AnyContext, credential: Credential): string | undefined {
  const [file, makesSecret] = [ctx.options["output"]?.toString(), credential.makesSecret(ctx)];
  if (file !== undefined && !makesSecret)
    throw new EngineError("USAGE", "this line makes no secret that --output could save");
  if (ctx.options["ignore-existing"] !== true) return file;
  const name = credential.missingName(ctx);
  const output = makesSecret && file === undefined ? ["--output", "FILE"] : [];
  if (name.length + output.length === 0) return file;
  const needs = [
    ...(name.length > 0 ? ["a name, by which a second run finds what the first has made"] : []),
    ...(output.length > 0 ? ["--output, since a second run has no secret to print"] : []),
  ];
  const end = ctx.words.includes("--") ? ctx.words.indexOf("--") : ctx.words.length;
  throw new Refusal("USAGE", `--ignore-existing needs ${needs.join(", and ")}`, [
    ctx.words.toSpliced(end, 0, ...name, ...output),
  ]);
}

const answerInto =
  (file: string, ctx: AnyContext, { renewal }: Credential): AnyContext["answer"] =>
  async (value: { readonly accessKey?: string; readonly name?: string }, text) => {
    const name = value.accessKey ?? value.name ?? "";
    const content = `${(ctx.json ? JSON.stringify(value) : text).trimEnd()}\n`;
    await writePrivateFile(file, content).catch((cause: EngineError) => {
      const message = `${name} was created, but its secret could not be saved: ${cause.message}`;
      const hint = `make the file writable, and ${renewal(shellQuote(name), shellQuote(file))}`;
      throw new EngineError(cause.code, message, { cause, hint });
    });
    await ctx.answer({ name, created: true, file }, `created ${name}, with its secret in ${file}`);
  };
