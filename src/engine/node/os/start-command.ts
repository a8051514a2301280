/**
 * What a person types to start the node of a folder, as messages say it: to be pasted into a shell, also where the folder's name
 * has blanks or quotes in it. Never runs anything.
 */
export const startCommand = (dir: string): string => `cairn node run --dir ${shellWord(dir)}`;

/** One word of a shell (POSIX 2.2.2): as it is where nothing in it means anything to one. */
export const shellWord = (text: string): string =>
  /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
