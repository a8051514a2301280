/**
 * Formats the shell command that starts a node, for use in messages. The directory is quoted, so
 * the command can be pasted even if the path has spaces or quotes. Never runs anything.
 */
export const startCommand = (dir: string): string => `cairn node run --dir ${shellWord(dir)}`;

/** Quotes text as one shell word (POSIX 2.2.2), unless it has no special characters. */
export const shellWord = (text: string): string =>
  /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
