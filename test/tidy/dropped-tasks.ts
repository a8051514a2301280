/**
 * Finds a forgotten `yield*`. Calling a task only makes a generator, so a call whose result is dropped
 * or awaited does nothing, and neither the compiler nor the linter objects.
 */
import { codeOnly } from "./code-only.ts";
import type { Finding, Source } from "./source.ts";

/** A name before an opening parenthesis: a call, or a declaration of a function, method or arrow. */
const OPENING = /(\*\s*)?(\w+)(?: = )?(?:<[^()\n]*>)?\(/g;
/** What precedes the name in a statement that is only a call, or in an `await`. */
const DROPPED =
  /(?:(?:[;{}]|\belse|\n\s*(?:if|for|while) \(.*\))\s+(?:void )?|\bawait )((?:\w+\??\.)*)$/;

type Use = {
  readonly name: string;
  readonly at: number;
  /** Null for a call. */
  readonly declares: "task" | "other" | null;
  readonly endsStatement: boolean;
};

const textBefore = (code: string, at: number): string => code.slice(Math.max(0, at - 200), at);

function closingOf(code: string, opening: number): number {
  for (let at = opening, depth = 0; at < code.length; at++) {
    if (code[at] === "(") depth++;
    if (code[at] === ")" && --depth === 0) return at;
  }
  return code.length;
}

function usesIn(code: string): Use[] {
  return Array.from(code.matchAll(OPENING), ({ 0: whole, 1: star, 2: name = "", index: at }) => {
    const end = closingOf(code, at + whole.length - 1) + 1;
    const after = code.slice(end, end + 8);
    const isGenerator =
      star !== undefined && /(?:function|private|\n\s*) ?$/.test(textBefore(code, at));
    const returnsTask = isGenerator || /^: Task\b/.test(after);
    return {
      name,
      at,
      declares: returnsTask ? "task" : after.startsWith(": ") ? "other" : null,
      endsStatement: after.startsWith(";") && star === undefined && !whole.includes(" = "),
    };
  });
}

const isTask = ({ declares }: Use): boolean => declares === "task";

/** A name counts as a task if all of its declarations are: in the same file, or else in all of `src`. */
export function droppedTasks(sources: readonly Source[]): Finding[] {
  const files = sources
    .filter(({ path }) => path.startsWith("src/"))
    .map(({ path, text }) => {
      const code = codeOnly(text);
      return { path, code, uses: usesIn(code) };
    });
  const declarationsIn = (uses: readonly Use[]): Map<string, Use[]> =>
    Map.groupBy(
      uses.filter(({ declares }) => declares !== null),
      ({ name }) => name,
    );
  const everywhere = declarationsIn(files.flatMap(({ uses }) => uses));
  return files.flatMap(({ path, code, uses }) => {
    const own = declarationsIn(uses);
    const imported = code.match(/^import [^;]*/gm)?.join() ?? "";
    return uses.flatMap(({ name, at, endsStatement }) => {
      if (!endsStatement || !everywhere.get(name)?.some(isTask)) return [];
      const receiver = DROPPED.exec(textBefore(code, at))?.[1];
      // The runtime has its own `sleep`, also under that name in an import.
      if (receiver === undefined || receiver === "Bun." || imported.includes(` as ${name}`))
        return [];
      const isOwn = receiver === "this." || (receiver === "" && !imported.includes(name));
      const declarations = (isOwn ? own : everywhere).get(name);
      if (declarations?.every(isTask) !== true) return [];
      return {
        path,
        line: code.slice(0, at).split("\n").length,
        what: `drops the task ${name}, which therefore never runs`,
        remedy: "write `yield*` before it, or pass it to `spawn` or `promised`",
      };
    });
  });
}
