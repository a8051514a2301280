/**
 * Requests to the members and their answers, on links of their own: the real `Host.call`.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { OpenCalls } from "../../host/calls.ts";
import { Future } from "../../host/task.ts";
import { FOR_REQUESTS, type LinkUse } from "../../wire/link-messages.ts";
import { type Answer, refused, type WireRequest } from "../../wire/messages.ts";
import { type Link, openLink } from "../link/link.ts";
import { addressLookup, type LinkConfig } from "../link/member-links.ts";
import { DATA_BACKOFF_MAX_MS, LinkPool } from "./link-pool.ts";

/** The limit on queued bytes. It exceeds what all transfers of an S3 gateway can have in flight. */
const QUEUE_BYTES_MAX = 256 * 1_024 * 1_024;

export class MemberCalls {
  private readonly links: LinkPool<Link>;
  private readonly calls = new OpenCalls<Answer>(0, (_, reason) => refused("UNAVAILABLE", reason));

  constructor(config: LinkConfig, use: LinkUse = FOR_REQUESTS) {
    const addressOf = addressLookup(config);
    this.links = new LinkPool({
      backoffMaxMs: DATA_BACKOFF_MAX_MS,
      open: (to, onLost) =>
        openLink({
          ...addressOf(to),
          use,
          limits: { queueBytesMax: QUEUE_BYTES_MAX },
          onAnswer: (id, answer) => this.calls.end(id, answer),
          onLost,
        }),
      lost: (to, { message }) => this.calls.abandon(to, message),
    });
  }

  call(to: NodeId, request: WireRequest): Future<Answer> {
    const answer = new Future<Answer>();
    const link = this.links.linkTo(to);
    if (link instanceof EngineError) return answer.resolve(refused("UNAVAILABLE", link.message));
    link.send(
      this.calls.add(to, (body) => answer.resolve(body)),
      request,
    );
    return answer;
  }

  /** Closes the links to these members, and fails the calls on them. */
  cut(members: readonly NodeId[]): void {
    for (const member of members)
      if (this.links.cut(member)) this.calls.abandon(member, `the link to ${member} was closed`);
  }

  /** Closes all links. Pending calls never complete. */
  close(): void {
    this.links.close();
  }
}
