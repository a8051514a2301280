/** Deliberate bugs in `s3 sync --watch`. */
import type { Edit, Mutant } from "../mutant.ts";

const bug = (name: string, title: string, edit: Edit): Mutant => ({
  name: `watch.${name}`,
  test: ["s3/watch/guards", title],
  edits: [edit],
});

export const watchMutants: readonly Mutant[] = [
  bug("cursor-passes-failure", "a refused key", [
    "const { position } = «since» ?? this.reached;",
    "null",
  ]),
  bug("start-is-no-gap", "a first comparison", [
    "(«event === START_EVENT» && key === subscriber.name)",
    "false",
  ]),
  bug("absence-unconfirmed", "nothing is deleted", [
    "«(await firstKeyOf(source, name)) === source.prefix + name»",
    "false",
  ]),
  bug("empty-source-deletes", "nothing is deleted", ["if («found > 0») for", "true"]),
  bug("echo-followed", "a late echo", ["«!this.pair.isEcho(name, via)»", "true"]),
  bug("echo-compared", "a comparison spares", ["«each.key === key» && !each.via", "false"]),
  bug("unsent-deleted", "a comparison spares", ["if («this.isUnsent(has)») throw", "false"]),
  bug("earlier-write-wins", "two concurrent writes", ["«!isLater(wants, has)»", "false"]),
  bug("no-condition", "during a copy", [
    "if («this.plan.target.identity === null») return {};",
    "true",
  ]),
];
