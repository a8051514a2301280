/**
 * Rejects a write that has an unsupported condition, range or encoding. Ignoring such an option would
 * store data that the client did not intend.
 */
import { EngineError } from "../base/errors.ts";
import { type HttpRequest, splitTarget } from "./types.ts";

const NEVER = ["content-range", "range", "if-range", "if-unmodified-since"];
const CONDITIONS = ["if-match", "if-none-match"];

export type WriteRoute = {
  /** The query parameters that the route implements. */
  readonly query?: readonly string[];
  /** Whether the route evaluates If-Match and If-None-Match. */
  readonly isConditional?: boolean;
};

/** Throws USAGE if the request has a parameter, condition, range or encoding that the route does not support. */
export function rejectUnsupported(
  request: Pick<HttpRequest, "target" | "header">,
  { query: parameters = [], isConditional }: WriteRoute,
): void {
  const { query } = splitTarget(request.target);
  for (const name of query.keys()) {
    if (!parameters.includes(name))
      throw refusal(
        `unknown query parameter ${JSON.stringify(name)} (this write takes ${parameters.join(", ") || "none"})`,
      );
    if (query.getAll(name).length > 1) throw refusal(`the query parameter ${name} is repeated`);
  }
  for (const name of isConditional ? NEVER : [...NEVER, ...CONDITIONS])
    if (request.header(name) !== undefined)
      throw refusal(`the header ${name} is not supported on this write`);
  const encoding = request.header("content-encoding");
  if (encoding !== undefined && !/^(?:identity)?$/i.test(encoding))
    throw refusal(
      `content-encoding ${JSON.stringify(encoding)} is not supported: send the body unencoded`,
    );
}

/** Throws USAGE if the request body sets any of `fields`, which do not apply to the operation `what`. */
export function rejectFields<Body>(
  body: Body,
  fields: (keyof Body & string)[],
  what: string,
): void {
  const given = fields.find((field) => body[field] !== undefined);
  if (given !== undefined) throw refusal(`"${given}" does not apply to ${what}`);
}

const refusal = (why: string): EngineError =>
  new EngineError("USAGE", `${why}; nothing was written`);
