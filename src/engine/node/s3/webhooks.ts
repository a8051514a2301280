/**
 * Posts events to the webhooks of the settings. A failure is reported without the URL, which may
 * hold a secret.
 */

import { Semaphore } from "../../base/semaphore.ts";
import { boundedBody } from "../../calls/http-answer.ts";
import type { WebhookConfig } from "../../config/webhook-config.ts";
import { futureOf } from "../../host/task.ts";
import type { Webhook } from "../../s3/chunks/deps.ts";
import { WEBHOOK_WIDTH } from "../../s3/feed/delivery.ts";

const ANSWER_MS = 30_000;
const ANSWER_BYTES_MAX = 64 * 1_024;

export function openWebhook({ endpoint, authToken }: WebhookConfig): Webhook {
  const headers: Record<string, string> = { "content-type": "application/json" };
  if (authToken !== null)
    headers["authorization"] = authToken.includes(" ") ? authToken : `Bearer ${authToken}`;
  // All buckets share these slots, so that a webhook that hangs cannot take the connections of others.
  const slots = new Semaphore(WEBHOOK_WIDTH);
  const post = async (body: string): Promise<string | null> => {
    await slots.take();
    const stop = new AbortController();
    const timer = setTimeout(() => stop.abort(), ANSWER_MS).unref();
    try {
      const { signal } = stop;
      const answer = await fetch(endpoint, {
        method: "POST",
        headers,
        body,
        signal,
        redirect: "manual",
      });
      // Only the status counts, but a connection is used again only if its answer was read.
      await boundedBody(answer, "a webhook", ANSWER_BYTES_MAX).catch(() => {});
      return answer.ok ? null : `it answers with status ${answer.status}`;
    } catch (error) {
      if (stop.signal.aborted) return `it does not answer within ${ANSWER_MS / 1_000} s`;
      return `it cannot be reached (${(error as NodeJS.ErrnoException).code ?? "no error code"})`;
    } finally {
      clearTimeout(timer);
      slots.release();
    }
  };
  return (body) => futureOf(post(body));
}
