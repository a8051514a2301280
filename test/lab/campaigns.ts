/** The campaigns that run in a lab. They need root, a C compiler, iproute2 and openssl. */
import { runInLab } from "./run-in-lab.ts";

type Outcome = { readonly isOk: boolean; readonly says: readonly string[] };
type Campaign = { name: string; means: string; run(words: readonly string[]): Promise<Outcome> };

export function labCampaigns(
  outcomeOf: (run: Promise<readonly string[]>) => Promise<Outcome>,
): Campaign[] {
  return [
    {
      name: "lab",
      means:
        "a bash or TypeScript file of yours, beside three machines with TLS: [CAIRN=BINARY] lab SCRIPT [ARGUMENT…]",
      async run([script, ...words]) {
        if (script === undefined) return { isOk: false, says: ["name the script"] };
        return outcomeOf(runInLab(script, words, { binary: process.env["CAIRN"] }).then(() => []));
      },
    },
  ];
}
