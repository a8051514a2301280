/** The last release, with which the release check and the choice of deliberate bugs compare this tree. */

/** The commit of 0.6.0. */
export const LAST_RELEASE = "4e1f874c217dff32fa7cab475b77e036c5b7a250";
