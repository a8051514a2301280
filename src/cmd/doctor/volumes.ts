/**
 * What `cairn doctor` says about the settings of volumes.
 */
import { WINDOW_RISK } from "../volume/settings.ts";
import type { Found } from "./machines.ts";
import type { Survey } from "./survey.ts";

export const answerModes = ({ volumes }: Survey): Found[] =>
  (volumes ?? [])
    .filter(({ answer }) => answer === "window")
    .map(({ name }) => ({
      node: null,
      problem: `volume ${name}: ${WINDOW_RISK}`,
      fix: `run \`cairn volume set ${name} --answer applied\``,
    }));
