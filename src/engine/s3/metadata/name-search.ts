/**
 * Which keys a search in a folder finds. The node filters a listing with it, and the console checks what arrives.
 */

/** The query parameter of a listing that holds the text to find. */
export const SEARCH_PARAM = "cairn-search";

/** macOS stores accents as separate characters, and keyboards type them composed. */
const folded = (text: string): string => text.toLowerCase().normalize("NFC");

/** Whether a key has the text anywhere below the prefix's folder, in any case. */
export function nameSearch(prefix: string, text: string): (key: string) => boolean {
  const [folderLength, wanted] = [prefix.lastIndexOf("/") + 1, folded(text)];
  return (key) => folded(key.slice(folderLength)).includes(wanted);
}
