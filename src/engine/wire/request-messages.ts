/**
 * The messages by which a node searches or follows the other members' requests (docs/design/requests.md).
 * They carry JSON, as the record does, whose schemas are in `engine/requests`.
 */
import { text } from "./codec.ts";

const question = { json: text(64 * 1_024) };

export const recordRequests = {
  "requests.search": [248, question],
  "requests.follow": [249, question],
} as const;

export const recordAnswers = {
  "requests.told": [249, { json: text(12 * 1_024 * 1_024) }],
} as const;
