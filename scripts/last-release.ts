/** The last release, with which the release check and the choice of deliberate bugs compare this tree. */

/** The commit of 0.10.0. */
export const LAST_RELEASE = "c4c8359762259b75a500bf14f521e10933b68d70";

/** The commit of every release, oldest first. The one before the last is the newest that the floor refuses. */
export const RELEASES: readonly (readonly [version: string, commit: string])[] = [
  ["0.1.0", "f6f1294"],
  ["0.2.0", "7a0335a9"],
  ["0.3.0", "d90d4fdb"],
  ["0.4.0", "f1a14b89"],
  ["0.5.0", "217e55bb"],
  ["0.6.0", "4e1f874c"],
  ["0.7.0", "e92c9489"],
  ["0.8.0", "07b47328"],
  ["0.9.0", "c4b33619"],
  ["0.10.0", LAST_RELEASE],
];
