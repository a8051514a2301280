/**
 * `cairn man`, rendered by groff.
 */
import { expect, test } from "bun:test";
import { registry } from "../../src/cmd/registry.ts";
import { shell } from "../cli/run-cairn.ts";

const shown = registry.filter(({ hidden }) => hidden !== true);

test.skipIf(Bun.which("groff") === null)(
  "the manual page renders without warnings and has every command and option (needs groff)",
  async () => {
    const { stdout, stderr } = await shell("cairn man | groff -man -Tutf8 -ww -rLL=200n -P-cbou");
    expect(stderr).toBe("");
    for (const { name, options } of shown) {
      const section = stdout.split(/^ {3}cairn /m).find((part) => part.startsWith(name));
      expect(section).toBeDefined();
      for (const option of options) expect(section).toContain(`--${option.name}`);
    }
  },
);
