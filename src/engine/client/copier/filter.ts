/**
 * The rules of `--exclude` and `--include`, as the aws CLI reads them. A pattern matches the whole path
 * below the source, `*` also matches slashes, and the last rule that matches decides.
 */
export type FilterRule = { readonly includes: boolean; readonly pattern: string };

export type NameFilter = {
  accepts(name: string): boolean;
  /** Whether no name below the folder can be accepted. The folder's name ends in a slash. */
  rejectsAllBelow(folder: string): boolean;
};

export function nameFilterOf(rules: readonly FilterRule[]): NameFilter {
  const compiled = rules.map((rule) => ({ ...rule, regExp: regExpOf(rule.pattern) }));
  const finalExcludes = compiled.slice(compiled.findLastIndex(({ includes }) => includes) + 1);
  return {
    accepts: (name) => compiled.findLast(({ regExp }) => regExp.test(name))?.includes ?? true,
    rejectsAllBelow: (folder) =>
      finalExcludes.some(({ pattern, regExp }) => pattern.endsWith("*") && regExp.test(folder)),
  };
}

function regExpOf(pattern: string): RegExp {
  const source = pattern.replace(/\*+|\[(!|(?!!))(.[^\]]*)\]|./gsu, (token, not, members) => {
    if (members !== undefined) return `[${not === "" ? "" : "^"}${rangesOf(members)}]`;
    return token.startsWith("*") ? ".*" : token === "?" ? "." : literal(token);
  });
  return new RegExp(`^${source}$`, "su");
}

const codeOf = (char: string): number => char.codePointAt(0) ?? 0;
const literal = (char: string): string => `\\u{${codeOf(char).toString(16)}}`;

/** Translates the inside of `[…]`. A range that runs backwards matches nothing. */
const rangesOf = (members: string): string =>
  members.replace(/(.)(?:-(.))?/gsu, (_, from: string, to: string = from) =>
    codeOf(from) > codeOf(to) ? "" : `${literal(from)}-${literal(to)}`,
  );
