/**
 * The area `feed` of scenarios and seed runs: the S3 service, with subscribers to its bucket's changes.
 */
import { pluralized } from "../../base/text.ts";
import { DEFAULT_SETTINGS } from "../../s3/chunks/deps.ts";
import { subscriberLags } from "../../s3/metadata/feed/read.ts";
import { runFeedSeed } from "../../sim/s3/feed-seed.ts";
import { arrivalText, FeedSim, WEBHOOK_NAMES } from "../../sim/s3/subscribers.ts";
import { MEMBERS_COUNT_MAX } from "../../wire/paxos-messages.ts";
import type { VerbArgs } from "../grammar/words.ts";
import { type Area, defineArea, type Verb } from "../verbs/area.ts";
import { BLOCK_BYTES, s3AreaSpec } from "./area.ts";
import { request } from "./requests.ts";

const SHOWN_COUNT_MAX = 12;

function makeWorld(words: VerbArgs): FeedSim {
  const nodeCount = words.count("nodes", 3, MEMBERS_COUNT_MAX);
  const changesKept = words.count("kept", DEFAULT_SETTINGS.changesKept);
  if (nodeCount === 0 || changesKept === 0) throw words.refuse("nodes and kept must be at least 1");
  const settings = { blockBytes: BLOCK_BYTES, changesKept };
  const sim = new FeedSim({ seed: words.count("seed", 1), nodeCount, settings });
  sim.begin();
  sim.world.trace.recording = true;
  return sim;
}

function subscriberLines({ cluster, subscribers }: FeedSim): string[] {
  const rows = cluster.rowsAt(cluster.newest());
  const lags = rows === null ? [] : subscriberLags(rows);
  return Array.from(subscribers, ([name, { arrivals }]) => {
    const got = arrivals.slice(-SHOWN_COUNT_MAX).map(arrivalText).join(", ") || "nothing";
    const lag = lags.find((each) => each.name === name);
    if (lag === undefined) return `${name} got ${got}`;
    const missed = lag.missed > 0 ? `, ${lag.missed} missed` : "";
    const why = lag.failure === null ? "" : `: ${lag.failure}`;
    return `${lag.type} ${name} got ${got}; ${pluralized(lag.backlog, "change")} behind${missed}${why}`;
  });
}

const feedVerbs: readonly Verb<FeedSim>[] = [
  {
    name: "subscribers",
    usages: [""],
    example: "subscribers",
    summary:
      "show the last events that each subscriber got, and how far its stored cursor is behind",
    isReading: true,
    run: subscriberLines,
  },
  {
    name: "webhook",
    usages: ["one|two up|down|deaf"],
    example: "webhook two down",
    summary: "make a webhook work, be unreachable, or take events without answering",
    run({ subscribers }, words) {
      const [name, given] = [words.text("name"), words.text("state")];
      const subscriber = WEBHOOK_NAMES.some((each) => each === name) && subscribers.get(name);
      const state = (["up", "down", "deaf"] as const).find((each) => each === given);
      if (!subscriber || state === undefined)
        throw words.refuse(`${name} ${given}: expected one or two, and up, down or deaf`);
      words.done();
      subscriber.state = state;
      return [`webhook ${name} is ${state}`];
    },
  },
  {
    name: "pull",
    usages: ["[start] [via=b]"],
    example: "pull",
    summary: "read the changes of the subscription `copy`, and acknowledge them",
    run: (sim, words) => request(sim, words, (via) => sim.pull(via)),
  },
];

export const feedArea: Area = defineArea<FeedSim>({
  ...s3AreaSpec,
  name: "feed",
  summary: "the S3 service, with two webhooks and a subscription that follow its bucket's changes",
  example: "world feed kept=3",
  usages: [`[nodes=3] [seed=1] [kept=${DEFAULT_SETTINGS.changesKept}]`],
  makeWorld,
  verbs: [...s3AreaSpec.verbs, ...feedVerbs],
  runSeed: runFeedSeed,
});
