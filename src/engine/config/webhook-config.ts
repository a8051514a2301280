/**
 * The webhooks that buckets may send events to: `[[webhook]]` in `config.toml`, and MinIO's
 * variables `MINIO_NOTIFY_WEBHOOK_*` (docs/reference/events.md). MinIO names those for requests alike.
 */
import { EngineError } from "../base/errors.ts";
import { WEBHOOKS_MAX } from "../s3/metadata/feed/schema.ts";
import { type TomlSchema, textSchema } from "./toml-section.ts";

export type WebhookConfig = {
  readonly name: string;
  readonly endpoint: string;
  readonly authToken: string | null;
};

/** The variables that have an effect. The feed takes the place of MinIO's queue. */
export const WEBHOOK_VARIABLES =
  /^MINIO_((NOTIFY|AUDIT)_WEBHOOK_(ENABLE|ENDPOINT|AUTH_TOKEN)|AUDIT_WEBHOOK_BATCH_SIZE)(_|$)/;

export const webhookNameSchema = textSchema("1 to 64 letters, digits, _, . or -", /^[\w.-]{1,64}$/);
export const webhookUrlSchema: TomlSchema<string> = {
  what: "an http:// or https:// URL without credentials",
  parse: (value) =>
    typeof value === "string" &&
    /^https?:\/\/[^@/?#\s]+([/?]\S*)?$/.test(value) &&
    URL.canParse(value)
      ? value
      : null,
};
export const webhookTokenSchema = textSchema(
  "a token, or a scheme and a token",
  /^([!-~]{1,64} )?[!-~]{1,4096}$/,
);

/** The webhooks that MinIO's variables enable. One without a suffix has the name `_`. Throws BAD_OPTION. */
export function webhooksFromVariables(
  env: Readonly<Record<string, string | undefined>>,
  purpose: "NOTIFY" | "AUDIT" = "NOTIFY",
): (WebhookConfig & { readonly batchCount: number })[] {
  const start = `MINIO_${purpose}_WEBHOOK_`;
  const checked = (variable: string, schema: TomlSchema<string>, value = env[variable]): string => {
    const parsed = schema.parse(value);
    if (parsed !== null) return parsed;
    throw new EngineError("BAD_OPTION", `${variable} is not valid: expected ${schema.what}`);
  };
  const webhooks = Object.keys(env).flatMap((variable) => {
    const [, suffix] = new RegExp(`^${start}ENABLE(_.+|)$`).exec(variable) ?? [];
    if (suffix === undefined || /^(|0|f|false|off|no|disabled)$/i.test(env[variable] ?? ""))
      return [];
    checked(variable, textSchema("on or off", /^(1|t|true|on|enabled)$/i));
    const [token, batch] = [`${start}AUTH_TOKEN${suffix}`, `${start}BATCH_SIZE${suffix}`];
    return {
      name: checked(variable, webhookNameSchema, suffix.slice(1) || "_"),
      endpoint: checked(`${start}ENDPOINT${suffix}`, webhookUrlSchema),
      authToken: env[token] ? checked(token, webhookTokenSchema) : null,
      batchCount: env[batch] ? Number(checked(batch, textSchema("a count", /^[1-9]\d*$/))) : 1,
    };
  });
  if (webhooks.length <= WEBHOOKS_MAX) return webhooks;
  throw new EngineError(
    "BAD_OPTION",
    `${webhooks.length} webhooks are enabled: at most ${WEBHOOKS_MAX}`,
  );
}

/** The webhooks of this process's variables. A trial has none, since its shell may be that of its source. */
export const variableWebhooksOf = (
  { isTrial }: { readonly isTrial: boolean },
  purpose?: "NOTIFY" | "AUDIT",
): ReturnType<typeof webhooksFromVariables> =>
  isTrial ? [] : webhooksFromVariables(process.env, purpose);
