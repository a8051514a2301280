/**
 * The completion scripts in real shells: Tab completes, however the program was typed, and never runs a typed word.
 */

import { expect, test } from "bun:test";
import { readdir, symlink } from "node:fs/promises";
import { dirname, join } from "node:path";
import { BINARY, cairn, emptyFolder } from "../cli/run-cairn.ts";
import { until } from "../cluster/eventually.ts";

/** By default Tab in zsh first expands the word itself, `$(…)` included, for any program. This binds it to completion alone. */
const ZSH_SETUP =
  "PS1='> '; bindkey -e; bindkey '^I' complete-word; autoload -U compinit; compinit -u -D";
/** `files` are written into the home directory, given the shell's completion script. */
const shells: readonly {
  readonly title: string;
  readonly command: readonly [string, ...string[]];
  files(script: string): Record<string, string>;
}[] = [
  {
    title: "bash",
    command: ["bash", "--noprofile", "--rcfile", ".bashrc", "-i"],
    files: (script) => ({ ".bashrc": `PS1='> '\nbind 'set bell-style none'\n${script}` }),
  },
  {
    title: "zsh, sourced",
    command: ["zsh", "-d", "-i"],
    files: (script) => ({ script, ".zshrc": `${ZSH_SETUP}; source ~/script` }),
  },
  {
    title: "zsh, from fpath",
    command: ["zsh", "-d", "-i"],
    files: (script) => ({ "f/_cairn": script, ".zshrc": `fpath=(~/f $fpath); ${ZSH_SETUP}` }),
  },
];
const HOSTILE = [
  "$(touch x)",
  "`touch x`",
  "'$(touch x)'",
  '"$(touch x)',
  "a;touch x",
  "--cluster=$(touch x)",
  "$(touch x)/cairn",
];
const PROGRAMS = ["cairn", "./bin/cairn", "~/bin/cairn"];

/** A home directory with `bin/cairn`. */
async function homeWith(
  folder: string,
  files: Record<string, string>,
): Promise<Record<string, string>> {
  for (const [path, text] of Object.entries(files)) await Bun.write(join(folder, path), text);
  await symlink(dirname(BINARY), join(folder, "bin"));
  return { PATH: `${folder}/bin:/usr/bin:/bin`, HOME: folder, TERM: "dumb", HISTFILE: "/dev/null" };
}

for (const { title, command, files } of shells)
  test.skipIf(Bun.which(command[0]) === null)(
    `Tab completes and never runs a typed word (needs ${title})`,
    async () => {
      await using folder = await emptyFolder();
      const env = await homeWith(
        folder.path,
        files((await cairn(["completion", command[0]])).stdout),
      );
      const pieces: Uint8Array[] = [];
      const screen = (): string => Buffer.concat(pieces).toString();
      await using shell = Bun.spawn([...command], {
        cwd: folder.path,
        env,
        killSignal: "SIGKILL",
        terminal: { cols: 200, rows: 200, data: (_, bytes) => void pieces.push(bytes.slice()) },
      });
      let count = 1_000;
      /** Types the keys, clears the line with Ctrl-U, and waits for a number that only the shell can compute. */
      const typed = async (keys: string): Promise<string> => {
        const from = screen().length;
        shell.terminal?.write(`${keys}\u0015echo done$((${count++} + 1))\r`);
        await until(() => screen().includes(`done${count}`, from));
        return screen().slice(from);
      };
      await until(() => screen().includes("> "));
      for (const program of PROGRAMS) {
        // Ctrl-A and `printf` print the completed line, whatever the shell does to redraw it.
        const shown = await typed(`${program} expl\tSTORE_FU\t\u0001printf '[%s]' \r`);
        expect(shown).toContain("[explain][STORE_FULL]");
      }
      for (const word of HOSTILE) {
        await typed(`cairn ${word} \t\t`);
        await typed(`cairn explain ${word}\t\t`);
      }
      await typed("$(touch x)/cairn \t\t");
      expect(await readdir(folder.path)).not.toContain("x");
      shell.terminal?.close();
      await shell.exited;
    },
  );

test.skipIf(Bun.which("fish") === null)(
  "fish completes and never runs a typed word (needs fish)",
  async () => {
    await using folder = await emptyFolder();
    const script = (await cairn(["completion", "fish"])).stdout;
    const env = await homeWith(folder.path, { script, "entry.txt": "" });
    const offered = async (line: string): Promise<string[]> => {
      const code = "source script; complete -C $argv[1]";
      const child = Bun.spawn(["fish", "--no-config", "-c", code, line], { cwd: folder.path, env });
      return (await child.stdout.text()).split("\n").flatMap((row) => row.split("\t")[0] || []);
    };
    for (const program of PROGRAMS) expect(await offered(`${program} expl`)).toEqual(["explain"]);
    expect(await offered("cairn log add ent")).toEqual(["entry.txt"]);
    expect(await offered("cairn explain ent")).toEqual([]);
    for (const word of [...HOSTILE, "(touch x)"]) {
      await offered(`cairn ${word} `);
      await offered(`cairn explain ${word}`);
    }
    expect(await readdir(folder.path)).not.toContain("x");
  },
);
