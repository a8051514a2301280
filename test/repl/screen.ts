/** The compiled binary on a pseudo-terminal, in an empty directory: keys go in, and the text that it shows is awaited. */

import { inheritedSettings } from "../../scripts/tests/runtime.ts";
import { BINARY, emptyFolder } from "../cli/run-cairn.ts";
import { until } from "../cluster/eventually.ts";

export type Screen = AsyncDisposable & {
  readonly folder: string;
  /** Types the keys and waits for each text in turn, after all that was awaited before. Returns what was shown. */
  type(keys: string, ...wanted: readonly string[]): Promise<string>;
  kill(signal: NodeJS.Signals): void;
  readonly exited: Promise<number>;
};

type Options = { readonly program?: string; readonly home?: string; readonly columns?: number };

export async function openScreen(
  words: readonly string[],
  { program = BINARY, home, columns = 120 }: Options = {},
): Promise<Screen> {
  const folder = await emptyFolder();
  const decoder = new TextDecoder();
  let raw = "";
  let seen = 0;
  const text = (): string => Bun.stripANSI(raw).replaceAll("\r", "");
  const child = Bun.spawn([program, ...words], {
    cwd: folder.path,
    env: { ...inheritedSettings(), HOME: home ?? folder.path, TERM: "xterm" },
    terminal: {
      cols: columns,
      rows: 30,
      data: (_terminal, bytes) => {
        raw += decoder.decode(bytes, { stream: true });
      },
    },
  });
  return {
    folder: folder.path,
    kill: (signal) => child.kill(signal),
    exited: child.exited,
    async type(keys, ...wanted) {
      const from = seen;
      child.terminal?.write(keys);
      for (const each of wanted) {
        await until(
          () => text().includes(each, seen),
          () => `${JSON.stringify(each)} in ${JSON.stringify(text().slice(from))}`,
        );
        seen = text().indexOf(each, seen) + each.length;
      }
      return text().slice(from, seen);
    },
    async [Symbol.asyncDispose]() {
      child.kill(program === BINARY ? "SIGTERM" : "SIGHUP"); // a shell ignores SIGTERM
      await child.exited;
      child.terminal?.close();
      await folder[Symbol.asyncDispose]();
    },
  };
}
