/**
 * What a verb leaves out of its real command in the world of a real cluster. The verb says so after its
 * answer, and a rehearsal lists it as not checked.
 */
import { historyIn } from "../../store/versions.ts";
import type { Verb } from "../story/area.ts";
import type { Words } from "../story/words.ts";
import type { RealScene } from "./scene.ts";

/** Null if this call leaves nothing out. It is asked before the verb runs, and consumes no word. */
type Caveat = (scene: RealScene, words: Pick<Words, "peek" | "hasOption">) => string | null;

const readsStandIns =
  (what: string): Caveat =>
  ({ isMasked }) =>
    isMasked ? `a capture has stand-ins for the ${what}, so the real ones may be damaged` : null;

const discardsStore: Caveat = ({ paxos }, words) => {
  const id = paxos.nodeIds.find((each) => each === words.peek("node"));
  if (id === undefined || historyIn(paxos.snapOf(id)).last === 0) return null;
  return `the real command refuses an intact store: first move the directory of ${id} aside`;
};

/** By the verb's name. */
const CAVEATS: Readonly<Record<string, Caveat>> = {
  "log scrub": readsStandIns("log's entries"),
  scrub: readsStandIns("objects' chunks"),
  verify: readsStandIns("volumes' blocks"),
  "node replace": discardsStore,
  "node remove": (_, words) =>
    words.hasOption("cancel")
      ? null
      : "disks are large here, so the real members may lack room for the data",
  recover: (_, words) =>
    words.hasOption("accept-loss")
      ? null
      : "the real command needs --accept-loss, which is assumed here",
};

export function withCaveats(verb: Verb<RealScene>): Verb<RealScene> {
  const caveatOf = CAVEATS[verb.name];
  if (caveatOf === undefined) return verb;
  return {
    ...verb,
    run(scene, words) {
      const caveat = caveatOf(scene, words);
      const lines = verb.run(scene, words);
      if (lines === null || caveat === null) return lines;
      scene.trial.gaps.push(caveat);
      return [...lines, caveat];
    },
  };
}
