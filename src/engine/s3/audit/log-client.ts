/**
 * How S3 reaches the cluster's own log. The node need not have a role in it: it asks a storage node
 * to add entries, and a frontend what it has published.
 */

import { joinBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Hash, NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { type Host, waitAtMost } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { encodeBundle } from "../../log/format/entry.ts";
import { type Answer, type AnswerOf, refusalError, type WireRequest } from "../../wire/messages.ts";

const ANSWER_MS = 2_000;

export type LogRoles = {
  readonly storages: readonly NodeId[];
  readonly frontends: readonly NodeId[];
};

export class LogClient {
  private readonly host: Host;
  private readonly roles: () => LogRoles;
  private turn = 0;

  constructor(host: Host, roles: () => LogRoles) {
    this.host = host;
    this.roles = roles;
  }

  /** Moves on to the log's next storage node and frontend. A node may reply and yet be cut off from the rest. */
  rotateNodes(): void {
    this.turn++;
  }

  *add(entries: readonly Uint8Array[]): Task {
    yield* this.request(
      "storages",
      { kind: "chunk.log-add", bundle: encodeBundle(entries) },
      "chunk.ack",
    );
  }

  /** Asks how many of `leaves`, from the first on, are published. `proves` also fetches the first one's proof. */
  *find(leaves: readonly Hash[], proves = false): Task<AnswerOf<"chunk.log-has">> {
    const request = { kind: "chunk.log-find", hashes: joinBytes(leaves), proves } as const;
    return yield* this.request("frontends", request, "chunk.log-has");
  }

  /** Sends a request to each of the log's nodes with that role until one answers, starting at the last that did. */
  private *request<Kind extends Answer["kind"]>(
    role: keyof LogRoles,
    request: WireRequest,
    kind: Kind,
  ): Task<AnswerOf<Kind>> {
    const { host } = this;
    const nodes = this.roles()[role];
    const from = Math.max(0, nodes.indexOf(host.self)) + this.turn;
    let failure = new EngineError("UNAVAILABLE", `none of the log's ${role} answers`);
    for (let at = 0; at < nodes.length; at++) {
      const node = nodes[(from + at) % nodes.length];
      invariant(node !== undefined, "audit: the turn names one of the log's nodes");
      const call = host.call(node, request);
      const answer = (yield* waitAtMost(host, ANSWER_MS, call)) ? call.result() : null;
      if (answer?.kind === kind) {
        this.turn += at;
        return answer as AnswerOf<Kind>;
      }
      if (answer?.kind === "refused") failure = refusalError(answer);
    }
    throw failure;
  }
}
