/**
 * Tidy rules for documents: every reference to one must lead somewhere in the repository, and no page may grow too long.
 */
import { basename, dirname, join } from "node:path";
import type { Finding, Source } from "./source.ts";

const PAGE_BYTES_MAX = 25_000;
/** A Markdown file's name or path, with an optional heading. Names inside URLs are not matched. */
const DOCUMENT = /(?<![\w./:#-])((?:[\w.-]+\/)*[\w-]+\.md)(?![\w(])(?:#([\w-]+))?/g;
/** A relative Markdown link. */
const LINK = /\]\((?![a-z]+:)([\w./-]*)(?:#([\w-]+))?\)/g;
/** A path in backticks, from the repository's root. */
const PATH = /`((?:src|test|scripts|fixtures|docs|\.ci)\/[\w./-]+)`/g;
/** Design notes that were cited by number. */
const NUMBERED_NOTE = /\bseeds? `?00\d\b/g;
/** One plants dead references. The other holds links relative to the pages it writes, which are checked. */
const EXEMPT = ["test/tidy.test.ts", "scripts/docs/reference.ts"];

/** `paths` lists every file of the repository; `sources` has the text of those that are checked. */
export function documentRules(sources: readonly Source[], paths: readonly string[]): Finding[] {
  const known = new Set(paths.flatMap(withParents));
  const anchors = new Map(
    sources.filter(isPage).map(({ path, text }) => [path, anchorsOf(text)] as const),
  );
  const exists: Exists = (path, anchor) =>
    known.has(path.replace(/\/$/, "")) &&
    (anchor === undefined || anchors.get(path)?.has(anchor) === true);
  return sources
    .filter(({ path }) => !EXEMPT.includes(path))
    .flatMap((source) => [...deadReferences(source, exists), ...longPage(source)]);
}

type Exists = (path: string, anchor?: string) => boolean;

function deadReferences(source: Source, exists: Exists): Finding[] {
  const { path } = source;
  const relative = (target: string): string => (target === "" ? path : join(dirname(path), target));
  return source.text.split("\n").flatMap((line, index) => {
    const dead = (pattern: RegExp, text: string, isLive: Exists): string[] =>
      [...text.matchAll(pattern)]
        .filter(([, target = "", anchor]) => !isLive(target, anchor))
        .map(([found]) => found.replace(/^\]\(|\)$|`/g, ""));
    const prose = isPage(source) ? line.replace(LINK, "") : line;
    const found = [
      ...dead(DOCUMENT, prose, (to, anchor) => exists(to, anchor) || exists(relative(to), anchor)),
      ...dead(NUMBERED_NOTE, line, () => false),
      ...(isPage(source) ? dead(LINK, line, (to, anchor) => exists(relative(to), anchor)) : []),
      ...(isPage(source) ? dead(PATH, line, exists) : []),
    ];
    return [...new Set(found)].map((reference) => ({
      path,
      line: index + 1,
      what: `refers to ${reference}, which is not in the repository`,
      remedy:
        "cite the page under docs/ that holds the fact, by its full path, or state the fact here",
    }));
  });
}

function longPage(source: Source): Finding[] {
  const bytes = Buffer.byteLength(source.text);
  if (!isPage(source) || bytes <= PAGE_BYTES_MAX) return [];
  const what = `${basename(source.path)} has ${bytes} bytes, more than ${PAGE_BYTES_MAX}`;
  return [{ path: source.path, line: 1, what, remedy: "split it by topic" }];
}

const isPage = ({ path }: Source): boolean => path.endsWith(".md");

const withParents = (path: string): string[] =>
  path.split("/").map((_, index, parts) => parts.slice(0, index + 1).join("/"));

/** The anchors that GitHub gives to a page's headings. */
function anchorsOf(text: string): Set<string> {
  const headings = text.replace(/^ *```[\s\S]*?^ *```/gm, "").matchAll(/^#+ (.*)$/gm);
  return new Set(
    [...headings].map(([, title = ""]) =>
      title
        .toLowerCase()
        .replace(/[^\w -]/g, "")
        .replaceAll(" ", "-"),
    ),
  );
}
