/** What the live prompt refuses, remarks on, or takes as text. */
import { expect, test } from "bun:test";
import { shellSyntaxIn } from "../../src/repl/shell-syntax.ts";

const REFUSED = [
  "<new.txt",
  "> out",
  "v 2>err",
  "v | jq",
  "v && ls",
  "~",
  "~/a",
  "dir:~/a",
  "--to=~/a",
  "$HOME",
  '"$(date)"',
  "`date`",
  `"it's $HOME's"`,
];
const REMARKED = ["a>b", "http://host/?a=1&b=2", "1;kv"];
const PLAIN = [
  "'<b>$HOME</b>'",
  '"a | b"',
  "$5",
  "notes~",
  "~5",
  "it's",
  "v; kv get k",
  "v # a > b",
  "kv:shop/*:rw",
];

test.each([
  ["is refused", REFUSED, true],
  ["inside a word gets a remark", REMARKED, false],
  ["in quotes or comments is text", PLAIN, undefined],
])("shell syntax %s", (_, words, isCertain) => {
  expect(
    words.filter((word) => shellSyntaxIn(`kv put k ${word}`)?.isCertain !== isCertain),
  ).toEqual([]);
});
