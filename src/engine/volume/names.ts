/**
 * Retired export names. NBD gives a client no way to tell one volume from another of the same name,
 * and some clients reconnect by themselves for ever. So a name that such a client may still hold is
 * not given to another volume.
 */
import type { Answer } from "../wire/messages.ts";
import type { VolumeHost } from "./host.ts";
import { type Task, until } from "./task.ts";

const ASK_MS = 500;

/** Without a Paxos quorum it goes by this node's replica. True if even that cannot be read. */
export function* isRetired({ host }: { readonly host: VolumeHost }, name: string): Task<boolean> {
  for (const local of [false, true]) {
    const answer = yield* until<Answer>((done) =>
      host.ask({ kind: "volume.name-req", local, name }, ASK_MS, done),
    );
    if (answer.kind === "volume.name") return answer.isRetired;
  }
  return true;
}
