/** The last release, with which the release check and the choice of deliberate bugs compare this tree. */

/** The commit of 0.7.0. */
export const LAST_RELEASE = "e92c9489d2ff81bede16e4d6d205b1b72c8e1205";
