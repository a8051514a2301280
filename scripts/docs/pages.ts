/**
 * Finds the Markdown pages of the manual and the fenced examples in them.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";

export const ROOT = join(import.meta.dir, "..", "..");

export type Page = { readonly path: string; readonly text: string };

export function readPages(): Page[] {
  return ["*.md", "docs/**/*.md"]
    .flatMap((pattern) => [...new Bun.Glob(pattern).scanSync(ROOT)].sort())
    .map((path) => ({ path, text: readFileSync(join(ROOT, path), "utf8") }));
}

/** The contents of the blocks fenced as `language`, without the indentation of a list item. */
export function fencedBlocks(text: string, language: string): string[] {
  const fence = new RegExp(`^( *)\`\`\`${language}\\n([\\s\\S]*?)^ *\`\`\`$`, "gm");
  return [...text.matchAll(fence)].map(([, indent = "", block = ""]) =>
    block.replace(new RegExp(`^${indent}`, "gm"), ""),
  );
}

/** The REPL scenarios of a page. */
export const scenariosIn = (text: string): string[] =>
  fencedBlocks(text, "text").filter((block) => /^----$/m.test(block));
