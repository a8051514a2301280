/**
 * Occasional progress lines on stderr for slow work; none if it finishes within seconds.
 */
import { occasionally } from "../../engine/operations/waiting.ts";

export const longWork = (
  note: (text: string) => void,
  silentMs?: number,
): ((text: () => string) => void) =>
  occasionally({ upMs: () => performance.now(), terminal: { note } }, silentMs);
