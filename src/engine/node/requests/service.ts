/**
 * Binds the service of requests to a running node: its folder, its links, its webhooks and its log.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { REAL_CLOCK } from "../../calls/task-deps.ts";
import type { NodeConfig } from "../../config/config.ts";
import { recordSettingsOf } from "../../config/requests-config.ts";
import { variableWebhooksOf, type WebhookConfig } from "../../config/webhook-config.ts";
import { toPromise } from "../../host/task.ts";
import { lineOfAccess } from "../../requests/access-lines.ts";
import type { RecordLinks } from "../../requests/deps.ts";
import { RequestService } from "../../requests/service.ts";
import type { LineWebhookOptions } from "../../requests/webhook.ts";
import { spaceOf } from "../../store/os/file-system.ts";
import type { EventLog } from "../events/event-log.ts";
import { openWebhook } from "../s3/webhooks.ts";
import { recordFilesIn } from "./files.ts";

const BATCH_COUNT = 1_000;

function webhooksOf(node: NodeConfig, events: EventLog): LineWebhookOptions[] {
  const { webhook, reads } = node.requests;
  const postingTo = (
    config: WebhookConfig,
  ): Pick<LineWebhookOptions, "name" | "post" | "onState"> => {
    const [{ name }, post] = [config, openWebhook(config)];
    return {
      name,
      post: (body) => toPromise(post(body)),
      onState: (reason) =>
        reason === null
          ? events.info("webhook takes the requests again", { webhook: name })
          : events.warn("webhook does not take the requests", { webhook: name, reason }),
    };
  };
  const webhooks = variableWebhooksOf(node, "AUDIT").map(
    (each): LineWebhookOptions => ({
      ...postingTo(each),
      format: "minio",
      takesReads: true,
      batchCount: each.batchCount,
    }),
  );
  if (webhook !== null)
    webhooks.push({
      ...postingTo(webhook),
      format: "cairn",
      takesReads: reads,
      batchCount: BATCH_COUNT,
    });
  return webhooks;
}

export const takeRequestSettings = (
  service: RequestService,
  node: NodeConfig,
  events: EventLog,
): void => service.configure(node.requests.reads, webhooksOf(node, events));

/** Makes the service, which takes the log's lines about access too. Throws BAD_OPTION for MinIO's variables. */
export function requestServiceOf(
  node: NodeConfig,
  events: EventLog,
  links: RecordLinks,
): RequestService {
  const service = new RequestService({
    self: node.self.name,
    settings: recordSettingsOf(node.requests, spaceOf(node.dir).totalBytes),
    files: recordFilesIn(node.dir),
    clock: { ...REAL_CLOCK, sleep: (ms) => sleep(ms, undefined, { ref: false }) },
    links,
    webhooks: webhooksOf(node, events),
  });
  events.access.onLine = (message, fields) => {
    const line = lineOfAccess(message, fields);
    if (line !== null) service.add(line);
  };
  return service;
}
