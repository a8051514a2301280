/** Every transcript of `fixtures/scenarios/cli/`, typed at the compiled binary: most start a cluster. REWRITE=1 writes what it says now into the files. */
import { describe, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { emptyFolder } from "./cli/run-cairn.ts";
import { playTranscript } from "./cli/transcript.ts";

const stories = join(import.meta.dir, "../fixtures/scenarios/cli");

describe("transcripts", () => {
  for (const name of [...new Bun.Glob("*.txt").scanSync(stories)].sort()) {
    const text = readFileSync(join(stories, name), "utf8");
    test(`${name}: ${text.split("\n", 1)[0]?.replace(/^# /, "")}`, async () => {
      await using folder = await emptyFolder();
      const played = await playTranscript(text, folder.path);
      if (process.env["REWRITE"] === "1") writeFileSync(join(stories, name), played);
      else expect(played).toBe(text);
    });
  }
});
